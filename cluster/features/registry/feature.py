"""Plugs the built-in registry into the core."""

from typing import Final

from cluster.features.interface import Feature, ManagerContext
from cluster.features.registry import routes
from cluster.features.registry.leader import NodeImages
from cluster.features.registry.storage.deployments import follow_deployments
from cluster.features.registry.storage.image_store import ImageStore
from cluster.features.registry.storage.replication import ImageReplication
from cluster.metrics import of_managers
from cluster.metrics.page import MetricsPage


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


REGISTRY: Final = Feature(name="registry", routes=routes.ROUTES, on_manager=_on_manager)
