"""Registers the routes, reconcilers, leader's jobs and node's steps for volumes with the core."""

from typing import Final

from cluster.features.interface import Feature, ManagerContext
from cluster.features.volumes import path_routes, routes
from cluster.features.volumes.leader.control import VolumeControl
from cluster.features.volumes.leader.holds import VolumeHolds
from cluster.features.volumes.leader.left_directories import LeftDirectories


def _on_manager(manager: ManagerContext) -> None:
    control = VolumeControl(manager.store, manager.requests, manager.clock, manager.new_id)
    manager.duties.append(manager.add(control).run)


VOLUMES: Final = Feature(
    name="volumes",
    routes=(*routes.ROUTES, *path_routes.ROUTES),
    reconcilers=(VolumeHolds, LeftDirectories),
    on_manager=_on_manager,
)
