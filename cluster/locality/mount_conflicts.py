"""Finds volumes on nodes that are not what a service asks for, or that others write to.

Commands use this to refuse or warn, and the doctor reports it. The result is incomplete: nodes
report their volumes without passwords, and only they expand templates in names and options. So each
node compares once more (`cluster.executor.volumes.node_volumes`).
"""

from collections.abc import Iterator
from typing import NamedTuple

from cluster.model.nodes.constraint import node_fits
from cluster.model.nodes.node import Node
from cluster.model.services.container import Driver, Mount, VolumeOptions
from cluster.model.services.service import ServiceSpec
from cluster.model.stack import stack_of
from cluster.model.tasks.volume_mounts import mounts_of
from cluster.model.volumes.volume import NodeVolume
from cluster.store.state import ClusterState
from stack.engine_api.volume_options import VolumeSettings, difference, is_other_data

_MOST_WRITERS = 3
_LONGEST_NAME = 100


class OtherOptions(NamedTuple):
    """A volume on a node that differs from a mount; `text` says how."""

    mount: Mount
    node: Node
    text: str
    is_other_data: bool
    stack: str  # that has made the volume


def other_options(state: ClusterState, spec: ServiceSpec) -> Iterator[OtherOptions]:
    """Yield the volumes with other options on the nodes that suit a service's constraints."""
    for mount, node, volume in _volumes_of(state, spec):
        current = VolumeSettings(volume.driver, volume.options, volume.labels)
        wanted = asked_by(mount)
        if any("{{" in value for value in wanted.options.values()):
            continue
        if text := difference(current.redacted(), wanted.redacted()):
            yield OtherOptions(
                mount, node, text, is_other_data(current, wanted), stack_of(current.labels)
            )


def other_writers(
    state: ClusterState, spec: ServiceSpec
) -> Iterator[tuple[Node, NodeVolume, str, str]]:
    """Yield where plain containers write to a volume that a service writes to as well.

    Plain containers are those that are not tasks. Each result is a node, the volume, the problem
    and the remedy.
    """
    for mount, node, volume in _volumes_of(state, spec):
        if volume.writers and not mount.read_only and node.status.state == "ready":
            names = [name[:_LONGEST_NAME] for name in volume.writers if name.isprintable()]
            text = (
                f"container {', '.join(names[:_MOST_WRITERS])} on {node.shown_name} uses volume "
                f"{volume.name} for writing, and so does service {spec.name}"
            )
            stop = f"run `docker stop {' '.join(names[:_MOST_WRITERS])}` there"
            yield node, volume, text, f"two writers can destroy a database: {stop}"


def asked_by(mount: Mount) -> VolumeSettings:
    """Return the settings with which a mount would make its volume."""
    options = mount.volume_options or VolumeOptions()
    driver = options.driver_config or Driver()
    return VolumeSettings(driver.name, driver.options or {}, options.labels or {})


def _volumes_of(state: ClusterState, spec: ServiceSpec) -> Iterator[tuple[Mount, Node, NodeVolume]]:
    template = spec.task_template
    by_name = {
        one.source: one for one in mounts_of(template) if one.type == "volume" and one.source
    }
    constraints = template.placement.constraints if template.placement is not None else ()
    for node in sorted(state.nodes, key=lambda node: node.shown_name) if by_name else ():
        found = [volume for volume in node.volumes or () if volume.name in by_name]
        if found and node_fits(constraints, node):
            yield from ((by_name[volume.name], node, volume) for volume in found)
