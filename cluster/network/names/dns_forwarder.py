"""Forwards queries for external names to the resolvers of the host, from the host's network.

`dns_server` forwards the names that are not of the cluster, and `dns_cache` keeps the responses.
Each query has a new random port and a random identifier, so a forged response must guess both.
"""

import asyncio
import contextlib
import functools
import ipaddress
import random
import socket
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final
from weakref import WeakValueDictionary

from cluster.network.names.dns_cache import ResponseCache
from cluster.network.names.dns_message import (
    CODE_MASK,
    HEADER_BYTES,
    NOERROR,
    QUESTION_FIELDS_BYTES,
)
from cluster.network.shares import Shares

PORT: Final = 53
RESPONSE_TIMEOUT_S: Final = 2.0
MAX_DATAGRAM_BYTES: Final = 65535
BOOT_CLOCK_S: Final = functools.partial(time.clock_gettime, time.CLOCK_BOOTTIME)
RESOLV_CONF: Final = Path("/etc/resolv.conf")

MAX_PENDING: Final = 1024
"""Queries in progress and in the queue. More are refused at once, since the client would give up
before they are sent."""
MAX_PENDING_OF_CLIENT: Final = 256
MAX_SENT_OF_CLIENT: Final = 64


class Forwarder:
    """Forwards queries; the host's resolvers are tried in order, each with its cached responses."""

    def __init__(
        self,
        rng: random.Random,
        resolv_conf: Path = RESOLV_CONF,
        clock_s: Callable[[], float] = BOOT_CLOCK_S,
    ) -> None:
        self._rng = rng
        self._resolv_conf = resolv_conf
        self._clock_s = clock_s
        self._cache = ResponseCache()
        self._read_at = 0
        self._servers: list[str] = []
        self._pending = Shares()
        self._quotas: WeakValueDictionary[tuple[str, str], _Quota] = WeakValueDictionary()

    async def forward(
        self, stack: str, client: str, query: bytes, *, over_tcp: bool = False
    ) -> bytes | None:
        """Return the response to a query, None if no resolver responds or too many queries wait."""
        servers = self.servers()
        cached = self._cached(servers[0], query) if servers and not over_tcp else None
        if cached:
            return cached
        own = self._quotas.setdefault((stack, client), _Quota())
        with contextlib.suppress(OSError):
            async with (
                own.pending.place(stack, MAX_PENDING_OF_CLIENT),
                self._pending.place(stack, MAX_PENDING),
                own.sending,
            ):
                return await self._ask_in_order(query, over_tcp=over_tcp)
        return None

    def servers(self) -> list[str]:
        """Return the host's resolvers; a changed file is read again."""
        try:
            changed_at = self._resolv_conf.stat().st_mtime_ns
            if changed_at != self._read_at:
                self._servers = parse_resolv_conf(self._resolv_conf.read_text(errors="replace"))
                self._read_at = changed_at
        except OSError:
            self._servers = []
            self._read_at = 0
        return self._servers

    async def _ask_in_order(self, query: bytes, *, over_tcp: bool) -> bytes | None:
        ask = _over_tcp if over_tcp else _over_udp
        for server in self.servers():
            cached = None if over_tcp else self._cached(server, query)
            if cached:
                return cached
            with contextlib.suppress(OSError, asyncio.IncompleteReadError):
                async with asyncio.timeout(RESPONSE_TIMEOUT_S):
                    response = await ask(server, self._rng.randbytes(2) + query[2:])
                if not over_tcp:  # a response over TCP may be too long for a client over UDP
                    self._cache.put(server, query[2:], response[2:], self._clock_s())
                return query[:2] + response[2:]
        return None

    def _cached(self, server: str, query: bytes) -> bytes | None:
        response = self._cache.get(server, query[2:], self._clock_s())
        return None if response is None else query[:2] + response


class _Quota:
    """The queries of one container: all that have no response yet, and those that are sent."""

    def __init__(self) -> None:
        self.pending = Shares()
        self.sending = asyncio.Semaphore(MAX_SENT_OF_CLIENT)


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


def connected_socket(server: str) -> socket.socket:
    """Return a non-blocking UDP socket that is connected with a resolver.

    Raises:
        OSError: the resolver cannot be reached, or no descriptor is free.
    """
    # `connect` alone would ignore the interface in an address such as fe80::1%eth0.
    found = socket.getaddrinfo(server, PORT, type=socket.SOCK_DGRAM, flags=socket.AI_NUMERICHOST)
    family, _, _, _, address = found[0]
    connected = socket.socket(family, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
    try:
        connected.connect(address)
    except OSError:
        connected.close()
        raise
    return connected


async def _over_udp(server: str, query: bytes) -> bytes:
    loop = asyncio.get_running_loop()
    with connected_socket(server) as connected:
        connected.send(query)
        while True:
            response = await loop.sock_recv(connected, MAX_DATAGRAM_BYTES)
            if _is_response_to(query, response):
                return response
            await asyncio.sleep(0)  # `sock_recv` does not yield while datagrams keep coming


def _is_response_to(query: bytes, response: bytes) -> bool:
    """Whether a response has a query's identifier, and its question or an error without any."""
    if len(response) < HEADER_BYTES or response[:2] != query[:2]:
        return False
    end = query.find(0, HEADER_BYTES) + 1 + QUESTION_FIELDS_BYTES  # of the question
    if response[HEADER_BYTES:end].lower() == query[HEADER_BYTES:end].lower():
        return True
    has_no_question = response[4:6] == b"\0\0"
    code = response[3] & CODE_MASK  # in the second byte of the flags
    return has_no_question and code != NOERROR


async def _over_tcp(server: str, query: bytes) -> bytes:
    reader, writer = await asyncio.open_connection(server, PORT)
    with contextlib.closing(writer):
        writer.write(len(query).to_bytes(2, "big") + query)
        return await reader.readexactly(int.from_bytes(await reader.readexactly(2), "big"))
