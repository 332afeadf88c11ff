"""Plugs the built-in registry into the core."""

import asyncio
import zlib
from collections.abc import Sequence
from typing import Final

from cluster.features.interface import Feature, ManagerContext, NodeContext
from cluster.features.registry import routes
from cluster.features.registry.blob_source import BlobSource
from cluster.features.registry.leader import NodeImages
from cluster.features.registry.node import PullRegistry
from cluster.features.registry.storage.deployments import follow_deployments
from cluster.features.registry.storage.image_store import ImageStore
from cluster.features.registry.storage.replication import ImageReplication
from cluster.metrics import of_managers
from cluster.metrics.page import MetricsPage
from cluster.model.node_images import REMOVES_IMAGES, ImagesOrder, ImagesReport
from cluster.rpc import methods


def _on_manager(manager: ManagerContext) -> None:
    files = manager.add(ImageStore(manager.directories.images, manager.clock))
    images = ImageReplication(files, manager.store, manager.other_managers, manager.connect)

    async def add_metrics(page: MetricsPage) -> None:
        page.add(of_managers.PUSHED_IMAGES, sum(not one.is_packs for one in images.images))

    async def record_deployments() -> None:
        await follow_deployments(manager.store, files)

    manager.add(images).serve_on(manager.server)
    manager.add(NodeImages(manager.store, manager.dispatcher, manager.new_id))
    manager.loops.append(images.run)
    manager.loops.append(record_deployments)
    manager.metrics.append(add_metrics)
    manager.pushed_images.provide(images.named)
    manager.image_records.provide(images.records)
    manager.served_digests.provide(images.served_digests)


def _on_node(node: NodeContext) -> None:
    blobs = BlobSource(lambda: _sources(node), node.connect)
    registry = PullRegistry(blobs)
    cleaning = asyncio.Lock()

    async def respond(order: ImagesOrder) -> ImagesReport:
        if order.pull:
            return await node.executor.parts.images.pull_ahead(order)
        async with cleaning:
            return await node.executor.clean_images(order)

    node.executor.parts.images.pushed.provide(registry)
    node.executor.parts.fills.blobs.provide(blobs)
    node.capabilities.append(REMOVES_IMAGES)
    node.servers.append(registry.serving)
    node.queries.handle(ImagesOrder, respond, methods.REPORT_IMAGES)


def _sources(node: NodeContext) -> Sequence[str]:
    """Return the managers to fetch images from, the one on this node first.

    Workers begin with different ones, as many may need the same image at the same time.
    """
    found = [manager.addr for manager in node.agent.managers]
    first = 0
    if node.own_manager in found:
        first = found.index(node.own_manager)
    elif found:
        first = zlib.crc32(node.credentials().identity.node_id.encode()) % len(found)
    return [*found[first:], *found[:first]]


REGISTRY: Final = Feature(
    name="registry", routes=routes.ROUTES, on_manager=_on_manager, on_node=_on_node
)
