"""Says which nodes keep Docker Compose away from the data of a stack.

Compose gives a project's networks and volumes the same names as the stack. It would start a second
writer where the data is, and an empty volume where the data was. But it fails if a network has the
name that it needs. So these nodes *reserve* the names of the stack's networks while none of its
tasks has joined them there (`cluster.executor.engine_networks`).

A removed stack may return to Compose. Only the nodes that its data has left keep what they have
reserved, and reserve nothing anew.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import Final

from cluster.locality.homes import home_node, homes_of
from cluster.model.ids import NodeId
from cluster.model.networks.network_view import ReservedNames
from cluster.model.stack import stack_of
from cluster.model.tasks.volume_mounts import volumes_of_service
from cluster.model.volumes.volume import UNWRITTEN, NodeVolume
from cluster.model.volumes.volume_recovery import ASIDE_LABEL
from cluster.store.reached_release import has_reached
from cluster.store.state import ClusterState
from stack.engine_api.well_known import (
    INTERIM_STOP_LABEL,
    SCRATCH,
    VOLUME_LABEL,
)

_PROJECT_LABEL: Final = "com.docker.compose.project"


def reserved_names(state: ClusterState) -> Mapping[NodeId, ReservedNames]:
    """Return what each node reserves."""
    if not has_reached(state, "0.8.0"):  # a node of 0.7.0 would take the names for Compose's
        return {}
    labels = [service.spec.labels for service in state.services]
    deployed = {stack_of(one) for one in labels} - {""}
    # `stack migrate --to-compose` stops a stack in this way, and then needs the names.
    leaving = {stack_of(one) for one in labels if INTERIM_STOP_LABEL in one}
    networks = defaultdict[str, list[str]](list)
    for network in state.networks:
        networks[stack_of(network.spec.labels)].append(network.spec.name)
    found = defaultdict[NodeId, dict[str, tuple[str, ...]]](dict)
    for node_id, stack in _left_by_data(state):
        if stack and stack not in deployed:
            found[node_id][stack] = ()
    for node_id, stack in _places_of_data(state):
        if stack in deployed and stack not in leaving:
            found[node_id][stack] = tuple(sorted(networks[stack]))
    return dict(found)


def _places_of_data(state: ClusterState) -> Iterator[tuple[NodeId, str]]:
    """Yield the nodes that have or had data, each with a stack that uses it."""
    users = defaultdict[str, set[str]](set)  # a volume that Compose has made names no stack
    for service in state.services:
        for name in volumes_of_service(service):
            users[name].add(stack_of(service.spec.labels))
    for node in state.nodes:
        for volume in filter(_has_data, node.volumes or ()):
            name = volume.labels.get(ASIDE_LABEL, volume.name)
            yield from ((node.id, stack) for stack in (stack_of(volume.labels), *users[name]))
    for name, home in homes_of(state).items():
        for record in home.old_copies:
            yield from ((record.node_id, stack) for stack in users[name])
    yield from _left_by_data(state)
    for path in state.cluster.path_homes if state.cluster is not None else ():
        yield path.node_id, path.stack


def _left_by_data(state: ClusterState) -> Iterator[tuple[NodeId, str]]:
    """Yield the nodes from which data has moved away, each with the project that has made it."""
    for name, home in homes_of(state).items():
        node = home_node(state, name)
        if node is None or not home.old_copies:
            continue
        for volume in (one for one in node.volumes or () if one.name == name and _has_data(one)):
            stack = stack_of(volume.labels) or volume.labels.get(_PROJECT_LABEL, "")
            yield from ((record.node_id, stack) for record in home.old_copies)


def _has_data(volume: NodeVolume) -> bool:
    return volume.content not in UNWRITTEN and volume.labels.get(VOLUME_LABEL) != SCRATCH
