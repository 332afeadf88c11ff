"""Decides how long the dispatcher waits for a node whose ``stackd`` restarts.

The node's containers keep running meanwhile, so nothing should replace them. A ``stackd`` that is
told to stop announces that, and gets `GRACE_S` to register again. The wait ends early when a host
that has responded stops doing so; a host behind a firewall may never respond at all. `host_check`
probes the hosts.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, NoReturn

from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.runtime.task_group import TaskGroup

GRACE_S: Final = 30.0

_PROBE_EVERY_S: Final = 1.0

HostResponds = Callable[[str], Awaitable[bool]]
"""Whether the host with an IP address responds."""


async def never_responds(_address: str) -> bool:
    """Ask no host."""
    return False


class Restarts:
    """The nodes without a session whose ``stackd`` restarts."""

    def __init__(
        self, responds: HostResponds, *, end_grace: Callable[[NodeId], Awaitable[None]]
    ) -> None:
        """Start without nodes; `end_grace` is called when a host stops responding."""
        self._responds = responds
        self._end_grace = end_grace
        self._watched: dict[NodeId, object] = {}  # one token for each absence
        self._new: asyncio.Queue[tuple[Node, object]] = asyncio.Queue()

    def watch(self, node: Node) -> None:
        """Watch a node's host until `forget`."""
        absence = self._watched[node.id] = object()
        self._new.put_nowait((node, absence))

    def is_watched(self, node_id: NodeId) -> bool:
        """Whether a node is still expected back."""
        return node_id in self._watched

    def forget(self, node_id: NodeId) -> None:
        """Stop watching a node that has registered, is down, or was removed."""
        self._watched.pop(node_id, None)

    async def run(self) -> NoReturn:
        """Ask the hosts until cancelled."""
        async with TaskGroup() as group:
            while True:
                node, absence = await self._new.get()
                if node.address:
                    group.create_task(self._follow(node, absence))

    async def _follow(self, node: Node, absence: object) -> None:
        has_responded = False
        while self._watched.get(node.id) is absence:
            responds = await self._responds(node.address)
            if self._watched.get(node.id) is not absence:
                break
            if has_responded and not responds:
                await self._end_grace(node.id)
            has_responded = responds
            await asyncio.sleep(_PROBE_EVERY_S)
