"""Says which anonymous volumes leave a node that is drained, whichever client has drained it.

`cluster.features.volumes.leader.drain_moves` moves them, and the scheduler lets their next tasks
wait for that. `cluster.orchestrator.drain_order` keeps the present tasks running meanwhile, so that
most data is copied before a service stops. After a failed move they stop, as the node is to be
emptied, and await another attempt.

A group is the storage that must be on one node, with the services that need it (`storage`). A
volume's home is the node with its data.
"""

from collections.abc import Iterable

from cluster.locality.place import AllowedNodes
from cluster.locality.places import suits
from cluster.locality.renewal import has_data_on, is_renewable, stays_with_stack
from cluster.locality.storage import Storage, storage_map
from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.model.volumes.volume import VolumeHome
from cluster.store.state import ClusterState


def leaving_volumes(state: ClusterState) -> dict[str, VolumeHome]:
    """Return the volumes that are to leave drained nodes, with their homes, sorted by name."""
    return _leaving(state, state.cluster.anonymous_volumes if state.cluster is not None else ())


def moving_from(state: ClusterState, node_id: NodeId) -> list[str]:
    """Return the volumes that are to leave a node, without the groups whose move has failed."""
    homes = leaving_volumes(state)
    failed = (Storage("volume", name) for name, home in homes.items() if home.move_error)
    stuck = _volumes_with(state, failed)
    return [name for name, home in homes.items() if home.node_id == node_id and name not in stuck]


def wait_for_move(state: ClusterState, needs: Iterable[Storage]) -> AllowedNodes | None:
    """Return the refusal for a task whose storage is to leave a drained node; else None."""
    homes = _leaving(state, _volumes_with(state, needs))
    for name, home in homes.items():
        if home.move_error:
            return AllowedNodes(
                refusal=f"volume {name} is on {home.node_name}, which is drained. Its move has"
                f" failed, and is tried again: {home.move_error}"
            )
    for name, home in homes.items():
        refusal = f"the drain of {home.node_name} moves volume {name} to another node"
        return AllowedNodes(refusal=refusal, is_brief=True)
    return None


def _volumes_with(state: ClusterState, needs: Iterable[Storage]) -> set[str]:
    return {name for storage in needs for name in storage_map(state).group_of(storage).volumes}


def _leaving(state: ClusterState, names: Iterable[str]) -> dict[str, VolumeHome]:
    cluster = state.cluster
    if cluster is None:
        return {}
    anonymous = sorted(name for name in names if name in cluster.anonymous_volumes)
    homes = {name: cluster.volume_homes[name] for name in anonymous if name in cluster.volume_homes}
    return {name: home for name, home in homes.items() if _leaves(state, name, home)}


def _leaves(state: ClusterState, name: str, home: VolumeHome) -> bool:
    """Whether an anonymous volume with data is on a drained node, and nothing keeps it there."""
    node = state.node(home.node_id)
    if node is None or not _is_up(node, "drain") or not node.has_volume(name):
        return False
    if is_renewable(state, name) or stays_with_stack(state, name):
        return False
    services = storage_map(state).group_of(Storage("volume", name)).services
    if not services or any(has_data_on(state, service, node.id) for service in services):
        return False
    specs = [service.spec.task_template for service in services]
    others = (other for other in state.nodes if _is_up(other, "active"))
    return any(all(suits(spec, other) for spec in specs) for other in others)


def _is_up(node: Node, availability: str) -> bool:
    """Count a node that has yet to register as up, so that a new leader stops no task early."""
    return node.spec.availability == availability and node.status.state != "down"
