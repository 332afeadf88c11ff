"""Plugs the built-in registry into the core."""

import asyncio
from functools import partial
from typing import Final

from cluster.features.interface import Feature, ManagerContext, NodeContext
from cluster.features.registry import routes
from cluster.features.registry.cleanup.leader import answer_node
from cluster.features.registry.cleanup.node import NodeCleanup, asking_leader
from cluster.features.registry.cleanup.pushed_images import remove_pushed_images
from cluster.features.registry.leader import NodeImages
from cluster.features.registry.storage.deployments import follow_deployments
from cluster.features.registry.storage.image_store import ImageStore
from cluster.features.registry.storage.replication import ImageReplication
from cluster.metrics import of_managers
from cluster.metrics.page import MetricsPage
from cluster.rpc import methods


def _on_manager(manager: ManagerContext) -> None:
    files = manager.add(ImageStore(manager.directories.images, manager.clock))
    images = ImageReplication(
        files, manager.store, manager.other_managers, manager.connect, manager.leading_manager
    )

    async def add_metrics(page: MetricsPage) -> None:
        page.add(of_managers.PUSHED_IMAGES, sum(not one.is_packs for one in images.images))

    async def record_deployments() -> None:
        await follow_deployments(manager.store, files)

    manager.add(images).serve_on(manager.server)
    manager.server.handle(
        methods.IMAGES_NEEDED, lambda _, question: answer_node(manager.store, images, question)
    )
    manager.on_node.append(partial(_join_cleanups, manager))
    manager.add(NodeImages(manager.store, manager.dispatcher, manager.new_id))
    manager.loops.append(images.run)
    manager.loops.append(record_deployments)
    manager.metrics.append(add_metrics)
    manager.pushed_images.provide(images.named)
    manager.image_records.provide(images.records)
    manager.served_digests.provide(images.served_digests)


def _join_cleanups(manager: ManagerContext, node: NodeContext) -> None:
    """Let the pushed images and the node's other data make room for each other."""
    files = manager.part(ImageStore)
    cleanup = node.part(NodeCleanup)
    step = partial(remove_pushed_images, files, asking_leader(node.session), manager.clock)

    async def take_part_in_cleanups() -> None:
        with cleanup.including(step):
            await asyncio.Event().wait()

    files.room.provide(cleanup.make_room)
    manager.loops.append(take_part_in_cleanups)


REGISTRY: Final = Feature(name="registry", routes=routes.ROUTES, on_manager=_on_manager)
