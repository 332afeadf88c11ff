"""Registers the routes, reconcilers, leader's jobs and node's steps for volumes with the core."""

from typing import Final

from cluster.features.interface import Feature, ManagerContext, NodeContext
from cluster.features.volumes import path_routes, routes
from cluster.features.volumes.leader.control import VolumeControl
from cluster.features.volumes.leader.holds import VolumeHolds
from cluster.features.volumes.leader.left_directories import LeftDirectories
from cluster.features.volumes.node.comparisons import Comparisons
from cluster.features.volumes.node.direct_links import DirectLinks
from cluster.features.volumes.node.directories import Directories
from cluster.features.volumes.node.steps import VolumeSteps
from cluster.features.volumes.steps import COMPARES, TAKES_OVER
from cluster.model.volume import FEATURE


def _on_manager(manager: ManagerContext) -> None:
    control = VolumeControl(manager.store, manager.requests, manager.clock, manager.new_id)
    manager.duties.append(manager.add(control).run)


def _on_node(node: NodeContext) -> None:
    steps = node.add(VolumeSteps(node.engine, node.directories.tasks))
    steps.report_change = node.volume_reports.report_soon
    directories = Directories(steps, node.engine, node.directories.tasks.parent)
    steps.handle(Comparisons(steps).action, directories.looking)
    node.capabilities += (FEATURE, COMPARES)
    if "host-binds" not in node.forbidden:
        steps.handle(*directories.taking)
        node.capabilities.append(TAKES_OVER)
    node.loops.append(steps.recover)
    links = DirectLinks(steps.carry_out, node.credentials, node.listening_host)
    node.steps.append((steps.kinds, links.carry_out))


VOLUMES: Final = Feature(
    name="volumes",
    routes=(*routes.ROUTES, *path_routes.ROUTES),
    reconcilers=(VolumeHolds, LeftDirectories),
    on_manager=_on_manager,
    on_node=_on_node,
)
