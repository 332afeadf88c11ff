"""A network process in memory, and an agent's networks without one."""

import asyncio
from collections.abc import Mapping

from cluster.agent.node_networks import IsWanted, NodeNetworks
from cluster.errors import Unavailable
from cluster.model.networks.network_view import NodeView, ReservedNames


class FakeNetworkProcess:
    """Keeps the views it was given; `gate` makes it wait, `is_away` makes it fail."""

    def __init__(self, *, is_available: bool = True) -> None:
        self.views: list[NodeView] = []
        self.is_away = False
        self.problems: Mapping[str, str] = {}
        self.gate = asyncio.Event()
        self.gate.set()
        self.settled = asyncio.Event()
        self.settled.set()
        self.has_ended = asyncio.Event()
        self.has_socket = is_available

    def is_available(self) -> bool:
        return self.has_socket

    async def put_view(self, view: NodeView) -> Mapping[str, str]:
        await self.gate.wait()
        if self.is_away:
            raise Unavailable("the network process is away")
        self.views.append(view)
        return self.problems

    async def wait_settled(self) -> None:
        await self.settled.wait()

    async def view(self) -> NodeView | None:
        return self.views[-1] if self.views else None

    async def wait_stopped(self) -> None:
        if not self.has_socket:
            raise Unavailable("the network process is away")
        await self.has_ended.wait()
        self.has_ended.clear()


async def nothing_to_remove(is_wanted: IsWanted, reserved: ReservedNames) -> None:
    """Stand for an engine that keeps no networks."""


def no_networks() -> NodeNetworks:
    """Return the networks of a node without network process."""
    return NodeNetworks(FakeNetworkProcess(is_available=False), nothing_to_remove)
