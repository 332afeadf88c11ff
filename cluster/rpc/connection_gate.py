"""Lets new connections into `cluster.rpc.server` no faster than it takes their calls.

Thousands of nodes that were let in at once would all time out, and so would Raft. The newest
connection goes first: in a long queue, the client of the oldest is about to give up.
`cluster.rpc.connection_limit` limits for how long they wait.
"""

import asyncio
import select
import socket
from collections.abc import Awaitable, Callable
from typing import Final

AT_ONCE: Final = 8
"""How many connections may await `behind_calls` at the same time."""

MAX_WAITING: Final = 512
"""Half of the connections that one address may have; the rest is for heartbeats and managers."""


class ConnectionGate:
    """The connections that wait for their handshake."""

    def __init__(self) -> None:
        self._waiting: dict[asyncio.Event, None] = {}
        self._entering: set[asyncio.Event] = set()

    async def enter(
        self, connection: socket.socket, behind_calls: Callable[[], Awaitable[None]]
    ) -> bool:
        """Wait for this connection's turn, then await `behind_calls`.

        `behind_calls` returns when the server has taken the calls that were queued before.

        Return False if the connection is to be closed: its client has hung up, or it was the oldest
        of too many.
        """
        turn = asyncio.Event()
        self._waiting[turn] = None
        self._admit_newest()
        if len(self._waiting) > MAX_WAITING:
            oldest = next(iter(self._waiting))
            del self._waiting[oldest]
            oldest.set()
        try:
            await turn.wait()
            if turn not in self._entering or _has_hung_up(connection):
                return False
            await behind_calls()
            return not _has_hung_up(connection)
        finally:
            turn.set()
            self._waiting.pop(turn, None)
            self._entering.discard(turn)
            self._admit_newest()

    async def catch_up(self) -> None:
        """Return when the connections that wait now have had their turn, or have ended."""
        for turn in tuple(self._waiting):
            await turn.wait()

    def _admit_newest(self) -> None:
        if self._waiting and len(self._entering) < AT_ONCE:
            turn, _ = self._waiting.popitem()
            self._entering.add(turn)
            turn.set()


def _has_hung_up(connection: socket.socket) -> bool:
    hangup = select.poll()
    hangup.register(connection, select.POLLRDHUP)
    return bool(hangup.poll(0))
