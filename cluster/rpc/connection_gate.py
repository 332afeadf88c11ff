"""Lets new connections into `cluster.rpc.server` one by one, and the open ones work in between.

Thousands of nodes that were let in at once would all time out, and so would Raft. The newest
connection goes first: in a long queue, the client of the oldest is about to give up.
`cluster.rpc.connection_limit` limits how many wait, and for how long.
"""

from __future__ import annotations

import asyncio
import select
import socket
from typing import Final

_TURNS_BETWEEN: Final = 24
"""Turns of the event loop: about as many as gRPC needs for the first calls of a node."""


class ConnectionGate:
    """The connections that wait for their handshake."""

    def __init__(self) -> None:
        self._waiting: dict[asyncio.Event, None] = {}
        self._is_open = True

    async def enter(self, connection: socket.socket) -> bool:
        """Wait for a connection's turn; return False if its client has hung up meanwhile."""
        turn = asyncio.Event()
        self._waiting[turn] = None
        if self._is_open:
            self._admit_newest()
        try:
            await turn.wait()
        finally:
            self._waiting.pop(turn, None)
            turn.set()
        hangup = select.poll()
        hangup.register(connection, select.POLLRDHUP)
        return not hangup.poll(0)

    async def catch_up(self) -> None:
        """Return when the connections that wait now have entered or ended."""
        for turn in tuple(self._waiting):
            await turn.wait()

    def _admit_newest(self) -> None:
        self._is_open = not self._waiting
        if self._waiting:
            self._waiting.popitem()[0].set()
            self._pause(_TURNS_BETWEEN)

    def _pause(self, turns: int) -> None:
        if turns:
            asyncio.get_running_loop().call_soon(self._pause, turns - 1)
        else:
            self._admit_newest()
