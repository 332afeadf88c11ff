"""Forwards queries for external names to the resolvers of the host, from the host's network.

`dns_server` forwards the names that are not of the cluster. Over UDP they are sent in batches
(`dns_batch`).
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import ipaddress
import os
import random
import time
from collections import deque
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from cluster.network.names.dns_batch import (
    PORT,
    RESPONSE_TIMEOUT_S,
    Batch,
    Batches,
    Query,
    Respond,
)
from cluster.network.names.dns_cache import ResponseCache

CHECK_INTERVAL_S: Final = 0.01
"""How long many queries for external names share the answer to whether the file has changed."""

BOOT_CLOCK_S: Final = functools.partial(time.clock_gettime, time.CLOCK_BOOTTIME)
RESOLV_CONF: Final = Path("/etc/resolv.conf")
MAX_CONCURRENT: Final = 256

MAX_PENDING: Final = 1024
"""Queries in progress and in the queue. More are refused at once, since the client would give up
before they are sent."""

MAX_IDLE_CLIENTS: Final = 64
"""Containers that have their quota ready although none of their queries is pending."""

SHARES: Final = 4
"""One container gets at most this fraction of both limits, so that it cannot block the others."""


class Forwarder:
    """Forwards queries; the host's resolvers are tried in order, each with its cached responses."""

    def __init__(
        self,
        rng: random.Random,
        resolv_conf: Path = RESOLV_CONF,
        clock_s: Callable[[], float] = BOOT_CLOCK_S,
    ) -> None:
        self._resolv_conf = resolv_conf
        self._clock_s = clock_s
        self._cache = ResponseCache()
        self._batches = Batches(rng, self._cache, clock_s)
        self.queries = self._batches.queries
        self._read_at = 0
        self._check_at = 0.0
        self._servers: list[str] = []
        self._all = _Quota(1)
        self._per_client: dict[str, _Quota] = {}

    def cached(self, queries: Sequence[Query]) -> Sequence[bytes | None]:
        """Return the first resolver's cached response to each query, without identifiers."""
        now = self._clock_s()
        if now >= self._check_at:
            self.servers()
            self._check_at = now + CHECK_INTERVAL_S
        if not self._servers:
            return [None] * len(queries)
        server, get = self._servers[0], self._cache.get
        return [get(server, rest, now) for _, rest, _ in queries]

    def submit(self, client: str, queries: Sequence[Query], respond: Respond) -> None:
        """Forward queries over UDP, after `cached` has returned None for each.

        `respond` gets each response, or None if no resolver responds or too many queries wait.
        """
        own, everybody = self._quota_of(client), self._all
        count = min(len(queries), own.room, everybody.room)
        for query in queries[count:]:
            respond(query, None)
        if not count:
            return
        self._enter(client, own, count)

        def leave(query: Query, response: bytes | None) -> None:
            self._leave(client, own)
            respond(query, response)

        at_once = min(count, own.free, everybody.free)
        if at_once:
            own.free -= at_once
            everybody.free -= at_once
            Batch(self._batches, self._servers, leave).open(queries[:at_once], are_new=True)
        for query in queries[at_once:count]:
            self._when_free(own, functools.partial(self._send_late, query, leave))

    def _send_late(self, query: Query, respond: Respond) -> None:
        Batch(self._batches, self.servers(), respond).open([query])

    async def forward_over_tcp(self, client: str, query: bytes) -> bytes | None:
        """Return the first response of a resolver to a complete query, None if none responds."""
        own = self._quota_of(client)
        if not min(own.room, self._all.room):
            return None
        self._enter(client, own, 1)
        may_send: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._when_free(own, functools.partial(may_send.set_result, None))
        try:
            await asyncio.shield(may_send)
            sent = self._batches.new_identifier() + query[2:]
            for server in self.servers():
                with contextlib.suppress(OSError, TimeoutError, asyncio.IncompleteReadError):
                    async with asyncio.timeout(RESPONSE_TIMEOUT_S):
                        return query[:2] + (await _over_tcp(server, sent))[2:]
            return None
        finally:  # a query that is cancelled while it waits gives its turn back when it gets it
            may_send.add_done_callback(lambda _: self._leave(client, own))

    def close(self) -> None:
        """Forget all queries, and close the sockets."""
        self._batches.close()

    def _quota_of(self, client: str) -> _Quota:
        return self._per_client.get(client) or _Quota(SHARES)

    def _when_free(self, own: _Quota, send: Callable[[], None]) -> None:
        own.take(functools.partial(self._all.take, send))

    def _enter(self, client: str, own: _Quota, count: int) -> None:
        self._per_client[client] = own
        own.pending += count
        self._all.pending += count

    def _leave(self, client: str, own: _Quota) -> None:
        own.release()
        self._all.release()
        if not own.pending and len(self._per_client) > MAX_IDLE_CLIENTS:
            del self._per_client[client]

    def servers(self) -> list[str]:
        """Return the host's resolvers; a changed file is read again."""
        try:
            changed_at = os.stat(self._resolv_conf).st_mtime_ns  # noqa: PTH116 - in every query
            if changed_at != self._read_at:
                self._servers = parse_resolv_conf(self._resolv_conf.read_text(errors="replace"))
                self._read_at = changed_at
        except OSError:
            self._servers, self._read_at = [], 0
        return self._servers


class _Quota:
    """The limits for all clients or for one of them: queries that are sent, and those that wait."""

    __slots__ = ("_max_pending", "_waiting", "free", "pending")

    def __init__(self, shares: int) -> None:
        self.free = MAX_CONCURRENT // shares
        self.pending = 0
        self._max_pending = MAX_PENDING // shares
        self._waiting: deque[Callable[[], None]] = deque()

    @property
    def room(self) -> int:
        """How many more queries may wait."""
        return self._max_pending - self.pending

    def take(self, act: Callable[[], None]) -> None:
        """Call `act` as soon as a query may be sent."""
        if self.free:
            self.free -= 1
            act()
        else:
            self._waiting.append(act)

    def release(self) -> None:
        """End a query, and let the one be sent that has waited longest."""
        self.pending -= 1
        if self._waiting:
            asyncio.get_running_loop().call_soon(self._waiting.popleft())
        else:
            self.free += 1


def parse_resolv_conf(text: str) -> list[str]:
    """Return the addresses in the ``nameserver`` lines."""
    found = []
    for line in text.splitlines():
        words = line.split()
        if len(words) >= 2 and words[0] == "nameserver":
            with contextlib.suppress(ValueError):
                ipaddress.ip_address(words[1].partition("%")[0])
                found.append(words[1])
    return found


async def _over_tcp(server: str, query: bytes) -> bytes:
    reader, writer = await asyncio.open_connection(server, PORT)
    try:
        writer.write(len(query).to_bytes(2, "big") + query)
        return await reader.readexactly(int.from_bytes(await reader.readexactly(2), "big"))
    finally:
        writer.close()
