"""Sets up the pulling and cleaning of images on every node."""

import zlib
from collections.abc import Sequence

from cluster.errors import ClusterError
from cluster.features.interface import NodeContext
from cluster.features.registry.blob_source import BlobSource
from cluster.features.registry.cleanup.build_cache import BuildCache
from cluster.features.registry.cleanup.engine_images import EngineImages
from cluster.features.registry.cleanup.node import NodeCleanup, asking_leader
from cluster.features.registry.cleanup.records import BroughtRecords
from cluster.features.registry.node import PullRegistry
from cluster.model.messages.node_images import ImagesOrder, ImagesReport
from cluster.rpc import methods
from cluster.runtime.log import log


def set_up(node: NodeContext) -> None:
    """Add the feature to a node that starts."""
    blobs = BlobSource(lambda: _sources(node), node.connect)
    registry = PullRegistry(blobs)
    _set_up_cleanup(node)

    async def respond(order: ImagesOrder) -> ImagesReport:
        if order.pull:
            return await node.executor.parts.images.pull_ahead(order)
        if order.built is not None:
            with log.warning_on(ClusterError, event="cannot record a build"):
                await node.part(EngineImages).note_build(order.built)
            return ImagesReport()
        async with node.part(NodeCleanup).turn:
            return await node.executor.clean_images(order)

    node.executor.parts.images.pushed.provide(registry)
    node.executor.parts.fills.blobs.provide(blobs)
    node.servers.append(registry.serving)
    node.queries.handle(ImagesOrder, respond, methods.REPORT_IMAGES)


def _set_up_cleanup(node: NodeContext) -> None:
    executor = node.executor
    ask = asking_leader(node.session)
    records = BroughtRecords(node.directories.tasks)
    images = EngineImages(node.engine, records, ask, executor.parts.cluster_id, node.clock)
    cache = BuildCache(node.engine, records, ask, node.clock)

    def directories() -> tuple[str, ...]:
        return (*executor.directories, str(node.directories.tasks))

    async def clean_regularly() -> None:
        await cleanup.run(lambda: node.session.is_open)

    cleanup = node.add(NodeCleanup((images.clean, cache.clean), directories, node.clock))
    executor.parts.images.pulls.observer.provide(node.add(images).noting_pull)
    executor.room.provide(cleanup.make_room)
    node.loops.append(clean_regularly)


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
