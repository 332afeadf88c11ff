"""Sets up the pulling and cleaning of images on every node."""

import asyncio
import zlib
from collections.abc import Sequence

from cluster.features.interface import NodeContext
from cluster.features.registry.blob_source import BlobSource
from cluster.features.registry.node import PullRegistry
from cluster.model.node_images import REMOVES_IMAGES, ImagesOrder, ImagesReport
from cluster.rpc import methods


def set_up(node: NodeContext) -> None:
    """Add the feature to a node that starts."""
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
