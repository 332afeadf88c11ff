"""Finds the services whose replicas share one node although others could take some; pure.

The rebalancer's own rules decide, so its command is sure to help. Tasks stay where they are when a
node comes back, which makes this usual after an outage. Nothing is broken, so it is only a note.
"""

from collections.abc import Iterator
from typing import Final

from cluster.locality.sites import RelationCache
from cluster.model.ids import NodeId
from cluster.model.messages.diagnosis import Finding, finding
from cluster.model.services.service import Service
from cluster.model.units import Timestamp
from cluster.scheduler.node_set import LoadCache
from cluster.scheduler.task_moves import Moves, is_settled, may_move
from cluster.store.state import ClusterState, live_key
from stack.engine_api.wording import name_some

MAX_NAMED: Final = 5  # services in one finding; the others are counted


def placement_findings(state: ClusterState, now: Timestamp) -> Iterator[Finding]:
    """Yield one note for each node that has all replicas of some services without need."""
    crowded: dict[NodeId, list[Service]] = {}
    for service in state.services if len(state.nodes) > 1 else ():
        node_id = _only_node_of(state, service)
        if node_id is not None and may_move(state, service) and is_settled(state, service):
            crowded.setdefault(node_id, []).append(service)
    if not crowded:
        return
    moves = Moves(state, now, LoadCache(), RelationCache())
    for node_id, services in crowded.items():
        names = sorted(one.spec.name for one in services if moves.task_of(one) is not None)
        if names:
            text = f"all replicas of {name_some(names, MAX_NAMED)} run on this node"
            text += ", although others could take some"
            remedy = "stack node rebalance"
            found = finding("note", "services.crowded", state.node(node_id), text, remedy)
            yield found.about(services=names)


def _only_node_of(state: ClusterState, service: Service) -> NodeId | None:
    """Return the node of a service's replicas, if it has several and they share one."""
    if service.spec.replicas <= 1:
        return None
    nodes = (task.node_id for task in state.tasks.each("load", live_key(service.id)))
    first = next(nodes, None)
    return first if all(node_id == first for node_id in nodes) else None
