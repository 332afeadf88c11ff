"""Finds out, before a silent node is marked down, whether its containers probably still work.

They do if its host responds, unless the node has said that its engine has ended. `leader_term` has
the hosts of overdue nodes asked, so that the answer delays no replacement.
"""

import asyncio
from collections.abc import Sequence
from typing import Final, NoReturn

from cluster.dispatcher.heartbeats import MANY_AT_ONCE
from cluster.dispatcher.restarts import HostResponds
from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.runtime.clock import Clock
from cluster.runtime.task_group import TaskGroup

_RECENT_S: Final = 2.5
"""A host is asked every second, and a response counts for so long."""


class LiveHosts:
    """What one term of leadership knows about the hosts of silent nodes."""

    def __init__(self, responds: HostResponds, clock: Clock) -> None:
        self._responds = responds
        self._clock = clock
        self._due: asyncio.Queue[Node] = asyncio.Queue()
        self._responded_s: dict[NodeId, float] = {}
        self._engine_hangs: dict[NodeId, bool] = {}  # False if it has ended

    def ask(self, nodes: Sequence[Node]) -> None:
        """Ask the hosts of overdue nodes, unless so many suggest that this manager is the cause."""
        for node in nodes if len(nodes) < MANY_AT_ONCE else ():
            if node.address:
                self._due.put_nowait(node)

    def note_outage(self, node_id: NodeId, *, is_hanging: bool) -> None:
        """Record that a node's engine hangs, or else has ended."""
        self._engine_hangs[node_id] = is_hanging

    def forget(self, node_id: NodeId) -> None:
        """Drop what is known of a node that has registered, or was removed."""
        self._responded_s.pop(node_id, None)
        self._engine_hangs.pop(node_id, None)

    def may_serve(self, node_id: NodeId) -> bool:
        """Whether the containers of a silent node probably still work."""
        responded_s = self._responded_s.get(node_id)
        is_recent = responded_s is not None and self._clock.monotonic_s() - responded_s < _RECENT_S
        return self._engine_hangs.get(node_id, is_recent)

    async def run(self) -> NoReturn:
        """Ask the hosts until cancelled."""
        async with TaskGroup() as group:
            while True:
                group.create_task(self._ask(await self._due.get()))

    async def _ask(self, node: Node) -> None:
        if await self._responds(node.address):
            self._responded_s[node.id] = self._clock.monotonic_s()
