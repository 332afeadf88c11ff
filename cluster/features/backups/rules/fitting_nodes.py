"""Says which nodes may keep the backups of a group; `keepers` chooses among them."""

from cluster.features.backups.rules.groups import BackupGroup
from cluster.locality.storage import Storage, storage_map
from cluster.model.nodes.constraint import node_fits
from cluster.model.nodes.node import Node
from cluster.model.nodes.one_node import is_tied_to_one_node, names_one_node
from cluster.store.state import ClusterState


def is_alone(state: ClusterState, group: BackupGroup, source: Node) -> bool:
    """Whether no other node could keep backups, even if all were ready and active."""
    return not fitting_nodes(state, group, source)


def fitting_nodes(state: ClusterState, group: BackupGroup, source: Node) -> list[Node]:
    """Return the other nodes that meet the constraints of all services that need the volumes.

    Constraints that name a single node are ignored, as no other node could meet them. But they may
    be about trust, so default backups then go only to managers, which can read everything anyway.
    """
    services = storage_map(state).group_of(Storage("volume", group.names[0])).services
    asking = (desired.service for desired in group.members.values())
    placements = filter(
        None, (service.spec.task_template.placement for service in (*services, *asking))
    )
    written = (text for placement in placements for text in placement.constraints)
    constraints = [text for text in written if not names_one_node(text)]
    if group.is_default and is_tied_to_one_node(services):
        constraints.append("node.role == manager")
    return [node for node in state.nodes if node.id != source.id and node_fits(constraints, node)]
