"""Asks all nodes to count the images of their engines, and to remove the unused ones."""

from collections.abc import Collection, Iterable
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.dispatcher.dispatcher import Dispatcher
from cluster.dispatcher.node_queries import why_missing
from cluster.errors import Unavailable
from cluster.features.registry.removal import ImageRemoval
from cluster.model.ids import NewId
from cluster.model.messages.node_images import (
    ImagesOnNode,
    ImagesOrder,
    ImagesReport,
    NodeBuild,
)
from cluster.model.nodes.node import Node
from cluster.store.transaction import ClusterStore

IMAGES_TIMEOUT_S: Final = 15.0
PRUNE_TIMEOUT_S: Final = 35.0
"""Removing many images takes long. A prune counts first, and clients wait a minute for both."""

_REMOVAL_PASSES: Final = 3
"""An image that a node has both built and pulled loses its tag first, and then its digest."""


class NodeImages(NamedTuple):
    """The leader's query about images."""

    store: ClusterStore
    dispatcher: Dispatcher
    new_id: NewId

    async def node_images(
        self, used: Iterable[str], spare: Iterable[str] = (), *, prune: bool
    ) -> tuple[ImagesOnNode, ...]:
        """Return the images of each node.

        Args:
            used: images that stay.
            spare: the `used` images that are kept only for rollbacks. Each node reports which of
                these it has and does not use otherwise.
            prune: remove what can be pulled again.
        """
        order = ImagesOrder(
            id=self.new_id(), used=tuple(sorted(used)), spare=tuple(sorted(spare)), prune=prune
        )
        return await self._ask_all(order, PRUNE_TIMEOUT_S if prune else IMAGES_TIMEOUT_S)

    async def remove(self, plan: ImageRemoval) -> tuple[ImagesOnNode, ...]:
        """Have each node remove the images of a plan."""
        order = ImagesOrder(
            id=self.new_id(),
            used=tuple(sorted(plan.used)),
            remove=tuple(sorted(plan.of_nodes)),
            buildable=tuple(sorted(plan.buildable)),
        )
        return await self._ask_all(order, PRUNE_TIMEOUT_S)

    async def remove_from(self, node: Node, images: Collection[str], used: Iterable[str]) -> None:
        """Have a node remove pushed images, also if it has built them.

        Raises:
            Unavailable: it has not responded, or could not remove one.
        """
        names = tuple(sorted({image.partition("@")[0] for image in images}))
        order = ImagesOrder(
            id="", used=tuple(sorted(used)), remove=(*images, *names), buildable=names
        )
        for _ in range(_REMOVAL_PASSES):
            orders = {node.id: replace(order, id=self.new_id())}
            responses = await self.dispatcher.queries.run(
                orders, ImagesReport, timeout_s=PRUNE_TIMEOUT_S
            )
            if node.id not in responses:
                raise Unavailable(why_missing(node, PRUNE_TIMEOUT_S))
            report = responses[node.id].content
            if report.error:
                raise Unavailable(report.error)
            if not report.removed:
                return

    async def note_build(self, name: str, build: NodeBuild) -> None:
        """Tell the nodes with this ID or host name of a build; each checks that it was its own."""
        order = ImagesOrder(id=self.new_id(), built=build)
        nodes = (node for node in self.store.view().nodes if name in (node.id, node.hostname))
        orders = {node.id: order for node in nodes}
        await self.dispatcher.queries.run(orders, ImagesReport, timeout_s=IMAGES_TIMEOUT_S)

    async def _ask_all(self, order: ImagesOrder, timeout_s: float) -> tuple[ImagesOnNode, ...]:
        nodes = tuple(self.store.view().nodes)
        responses = await self.dispatcher.queries.run(
            {node.id: order for node in nodes}, ImagesReport, timeout_s=timeout_s
        )
        return tuple(
            ImagesOnNode(
                node_id=node.id,
                node=node.shown_name,
                answer=responses[node.id].content
                if node.id in responses
                else ImagesReport(error=why_missing(node, timeout_s)),
            )
            for node in sorted(nodes, key=lambda node: (node.hostname, node.id))
        )
