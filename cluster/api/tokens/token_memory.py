"""Limits how much of a manager's memory the requests with deploy tokens take at the same time.

A token's holder could send large bodies and hold back their last bytes, or ask for long lists and
not read them. So each token has a budget of memory, and all tokens share another one. A request
first reserves room for its body in both. If there is none it waits, and is refused after some time.

Requests of administrators are not counted. `token_quota` limits what stays in the state.
"""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final
from weakref import WeakSet

from cluster.errors import InvalidArgument
from cluster.model.ids import TokenId
from cluster.model.token import DeployToken
from cluster.runtime.task_group import unavailable_after
from stack.engine_api.wording import BINARY, format_size

OF_ONE_TOKEN: Final = 40 << 20
OF_ALL_TOKENS: Final = 48 << 20

MOST_OF_A_REQUEST: Final = 36 << 20
"""Enough for the largest upload of project files. A request that needs more reserves this much."""

OF_ONE_REQUEST: Final = 256 << 10
"""What each request takes at least: its connection reads that much ahead."""

OF_ONE_LOG: Final = 1 << 20
"""What a log takes whose client does not read it."""

WAIT_S: Final = 10.0
"""How long a request waits for room."""

MOST_WAITING: Final = 64
"""Any more are refused at once."""

JSON_COPIES: Final = 3
"""How many copies of a body are in memory once it is decoded."""

VALUE_BYTES: Final = 300
"""What each value of a decoded body takes at least, for example an empty list."""

_LEAST_S: Final = 20.0
_LEAST_BYTES_PER_S: Final = 64 << 10

MOST_CONNECTIONS: Final = 250
"""Of one token, with idle ones; each takes some 35 KiB."""


class TokenMemory:
    """What the requests of each token take; lives in the event loop."""

    def __init__(self) -> None:
        self._connections: defaultdict[TokenId, WeakSet[asyncio.Transport]] = defaultdict(WeakSet)
        self._taken: Counter[TokenId] = Counter()
        self._waiting: dict[asyncio.Future[None], tuple[TokenId, int]] = {}  # the oldest first

    def may_connect(self, token: DeployToken, transport: asyncio.Transport) -> bool:
        """Count a connection, unless its token has too many."""
        own = self._connections[token.id]
        if transport not in own and len(own) >= MOST_CONNECTIONS:
            own.difference_update([one for one in own if one.is_closing()])
            if len(own) >= MOST_CONNECTIONS:
                return False
        own.add(transport)
        return True

    @contextmanager
    def request(self, token: DeployToken) -> Iterator[RequestMemory]:
        """Yield the memory of one request, which ends with the context."""
        memory = RequestMemory(self, token)
        try:
            yield memory
        finally:
            self._taken[token.id] -= memory.taken_bytes
            if not self._taken[token.id]:
                del self._taken[token.id]
            self._wake()

    @property
    def may_wait(self) -> bool:
        """Whether one more request may wait."""
        return len(self._waiting) < MOST_WAITING

    def take(self, token: TokenId, size: int) -> bool:
        """Take memory if there is room."""
        has_room = (
            self._taken[token] + size <= OF_ONE_TOKEN
            and self._taken.total() + size <= OF_ALL_TOKENS
        )
        if has_room:
            self._taken[token] += size
        return has_room

    async def wait(self, token: TokenId, size: int) -> None:
        """Wait until there is room, and take the memory; the caller sets the time limit."""
        granted: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting[granted] = token, size
        try:
            await granted
        except asyncio.CancelledError:
            if granted.done() and not granted.cancelled():
                self._taken[token] -= size
                self._wake()
            raise
        finally:
            self._waiting.pop(granted, None)

    def _wake(self) -> None:
        for granted, (token, size) in list(self._waiting.items()):
            if not granted.done() and self.take(token, size):
                granted.set_result(None)


@dataclass
class RequestMemory:
    """What one request takes."""

    _memory: TokenMemory
    _token: DeployToken
    taken_bytes: int = 0

    async def take(self, size: int) -> None:
        """Take memory, up to what a request may have.

        Raises:
            Unavailable: other requests hold the memory for longer than `WAIT_S`.
        """
        size = min(size, MOST_OF_A_REQUEST - self.taken_bytes)
        if not self._memory.take(self._token.id, size):
            late = (
                f"requests with deploy tokens, among them {self._token.name}, take too much"
                " memory at the moment: try again when others have ended"
            )
            async with unavailable_after(WAIT_S if self._memory.may_wait else 0, late):
                await self._memory.wait(self._token.id, size)
        self.taken_bytes += size

    def take_now(self, size: int) -> bool:
        """Take memory if there is room."""
        size = min(size, MOST_OF_A_REQUEST - self.taken_bytes)
        has_room = self._memory.take(self._token.id, size)
        self.taken_bytes += size if has_room else 0
        return has_room

    async def take_for_values(self, body: bytes) -> None:
        """Take what the values of a JSON body need beyond its length.

        Raises:
            InvalidArgument: more than the token may have.
            Unavailable: as `take` does.
        """
        count = sum(map(body.count, (b",", b"{", b"[")))
        size = count * VALUE_BYTES
        if self.taken_bytes + size > MOST_OF_A_REQUEST:
            excess = f"{count} values, which is too many"
            if len(body) * JSON_COPIES > size:
                excess = f"{format_size(len(body), BINARY)}, which is too much"
            raise InvalidArgument(
                f"the request has {excess} for deploy token {self._token.name}, whose requests may"
                f" take {MOST_OF_A_REQUEST >> 20} MiB of memory, at {JSON_COPIES} times their"
                f" length and {VALUE_BYTES} bytes for each value: send less at once, or ask an"
                " administrator to send it"
            )
        await self.take(size)


def slow_after_s(size: int) -> float:
    """Return how long a body or a response of this size may take, in seconds."""
    return _LEAST_S + size / _LEAST_BYTES_PER_S
