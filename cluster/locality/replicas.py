"""Says which replicas are *spread*: each node has its own copy of storage that they all mount.

Replicas use one copy of their *common* storage, on one node (`storage`). Releases up to 0.7.0 gave
each node its own. These copies differ, and only a user can choose among them, so such a service
lacks `Service.shares_storage` until ``stack volume use``, or until it turns out to have one copy.
A new service lacks it only if it cannot fit one node and has no data to share
(`cluster.commands.storage.replica_placement`).
"""

from cluster.locality.homes import homes_of
from cluster.locality.left_volumes import is_left_on
from cluster.locality.paths import has_used, homes_of_path
from cluster.locality.places import may_have_data
from cluster.locality.storage import Storage, storage_map, uses_of
from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.model.services.service import Service
from cluster.model.tasks.volume_mounts import limit_per_node, may_be_spread
from cluster.store.state import ClusterState


def spread_storage(state: ClusterState, service: Service) -> frozenset[Storage]:
    """Return the storage of which the replicas of a service use the copy on their own node."""
    if not may_be_spread(service):
        return frozenset()
    homes = homes_of(state)
    uses = uses_of(service)
    # A volume that is declared to be shared leaves the old tasks spread until it has a home.
    bound = (use for use in uses if use.is_held or (use.is_shared and use.storage.name in homes))
    return storage_map(state).common_to(service) - {use.storage for use in bound}


def nodes_of_copies(state: ClusterState, service: Service, storage: Storage) -> set[NodeId]:
    """Return the nodes on which the replicas of a service use some storage, or have left data."""
    tasks = state.tasks_of_service(service.id)
    nodes = {task.node_id for task in tasks if has_used(task, storage) and state.node(task.node_id)}
    if storage.kind == "path":
        return nodes | {home.node_id for home in homes_of_path(state, storage)}
    if home := homes_of(state).get(storage.name):
        nodes.add(home.node_id)
    return nodes | {node.id for node in nodes_with_files(state, storage.name)}


def nodes_with_files(state: ClusterState, name: str) -> list[Node]:
    """Return the nodes that report data in a volume; old copies do not count."""
    home = homes_of(state).get(name)
    nodes = (node for node in state.nodes if may_have_data(node, name))
    current = (node for node in nodes if home is None or node.id not in home.former_nodes)
    cluster = state.cluster
    return [node for node in current if cluster is None or not is_left_on(cluster, name, node)]


def has_one_copy(state: ClusterState, service: Service) -> bool:
    """Whether spread replicas have all their storage on one node, so that nothing is to choose."""
    nodes: set[NodeId] = set()
    for storage in spread_storage(state, service):
        copies = nodes_of_copies(state, service, storage)
        is_unknown = storage.kind == "path" and not copies and len(state.nodes) > 1
        if is_unknown or limit_per_node(service.spec):  # nodes do not report paths
            return False
        nodes |= copies
    return len(nodes) <= 1
