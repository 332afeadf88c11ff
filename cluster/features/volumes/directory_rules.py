"""Says what becomes of a directory that a volume has taken over, when its data changes; pure.

`leader.host_directories` acts on this. A volume's *home* is the node with its current data.
"""

from collections.abc import Iterator, Mapping
from typing import Final

from cluster.features.volumes.directory_steps import KEEPS_DIRECTORIES, is_whole_project
from cluster.features.volumes.path_table import table_of
from cluster.features.volumes.rules import directory_of, reported_labels, users_on
from cluster.locality.exchanges import exchanges_in
from cluster.locality.homes import home_node, homes_of
from cluster.locality.restored import doubt_about
from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.model.tasks.volume_mounts import all_mounts
from cluster.model.units import SECOND_NS, Timestamp
from cluster.store.state import ClusterState
from stack.engine_api.host_paths import is_within, normal_path
from stack.engine_api.volume_markers import OUTDATED_FILES, OUTDATED_NOTE

_MAX_DELAY_NS: Final = 24 * 3600 * SECOND_NS
"""The directory of an old copy is not touched later than this, as it may have a new use by then."""


def about_directories(state: ClusterState, targets: Mapping[str, Node]) -> list[str]:
    """Say what becomes of the directories of volumes that get other data on these nodes."""
    sentences = []
    for name, target in targets.items():
        node = home_node(state, name)
        if node is not None and directory_of(node, name):
            subject = f"The directory {directory_of(node, name)} on {node.shown_name}"
            sentences.append(f"{subject} {_fate(state, name, node, target)}.")
    return sentences


def service_in(state: ClusterState, directory: str) -> str:
    """Name a service with a bind mount at or below a directory; "" for none."""
    for service in state.services:
        binds = (one for one in all_mounts(service.spec.task_template) if one.type == "bind")
        if any(is_within(normal_path(mount.source), directory) for mount in binds):
            return f"service {service.spec.name}"
    return ""


def lately_left(state: ClusterState, now: Timestamp) -> Iterator[tuple[str, Node, int]]:
    """Yield the old copies that still have their directories: volume, node, and since when."""
    records = (record for records in table_of(state).values() for record in records)
    for record in records:
        if record.kind != "volume" or not record.left_at or now - record.left_at > _MAX_DELAY_NS:
            continue
        node = state.node(NodeId(record.node_id))
        if node is None or directory_of(node, record.volume) != record.directory:
            continue
        if node.status.state == "ready" and _is_old_copy(state, record.volume, node):
            yield record.volume, node, record.left_at


def _is_old_copy(state: ClusterState, name: str, node: Node) -> bool:
    home = homes_of(state).get(name)
    if home is None or home.node_id in ("", node.id) or home.hold is not None:
        return False
    is_unsettled = any(exchange.volume == name for exchange in exchanges_in(state))
    is_certain = not is_unsettled and doubt_about(state, name) is None
    return is_certain and not users_on(state, name, node.id)


def _fate(state: ClusterState, name: str, node: Node, target: Node) -> str:
    if not node.offers(KEEPS_DIRECTORIES):
        return f"stays as it is, but is no longer the data of {name}"
    if is_whole_project(reported_labels(state, name)):
        return (
            f"holds the project itself, so it keeps its files, but is no longer the data of {name}:"
            f" it gets the note {OUTDATED_NOTE}"
        )
    if node.id == target.id:
        return (
            f"gets the new data in place of its files, and stays the data of {name}; if deployments"
            " read files in it, or its disk cannot take the data, it is marked as outdated instead"
        )
    when = "" if node.status.state == "ready" else f"when {node.shown_name} is back, "
    return (
        f"is no longer the data of {name}: {when}it gets the note {OUTDATED_NOTE}, and its files"
        f" move into {OUTDATED_FILES}/ unless the project or another container needs them"
    )
