"""Orders the moves of the volumes that leave drained nodes, and chooses their targets.

`cluster.locality.drains` says which volumes leave, and `leader.drain_moves` carries the moves out.
A volume's *home* is the node that has its current data.
"""

from collections.abc import Iterator
from contextlib import suppress
from typing import Final, NamedTuple

from cluster.errors import ClusterError
from cluster.features.volumes import rules
from cluster.locality.drains import leaving_volumes
from cluster.locality.exchanges import unfinished_volumes
from cluster.locality.homes import homes_of
from cluster.locality.storage import Storage, storage_map
from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS, Timestamp, after
from cluster.store.state import ClusterState

STARTING_NS: Final = 120 * SECOND_NS
"""A replica is not stopped for a move while another one starts, unless that takes longer."""


class DueMove(NamedTuple):
    """A volume that can leave its drained node now; with `is_in_use` its service still runs."""

    volume: str
    source_id: NodeId
    is_in_use: bool


def due_moves(state: ClusterState, now: Timestamp) -> Iterator[DueMove]:
    """Yield the volumes whose move can begin, by name."""
    for name, home in leaving_volumes(state).items():
        source = state.node(home.node_id)
        is_free = home.hold is None and name not in unfinished_volumes(state)
        if source is None or source.status.state != "ready" or not is_free:
            continue
        is_in_use = bool(rules.users_on(state, name, source.id))
        if not (is_in_use and _has_starting_replica(state, name, now)):
            yield DueMove(name, source.id, is_in_use)


def followed_node(state: ClusterState, name: str, now: Timestamp) -> Node | None:
    """Return the node to which a leaving volume follows its stack; None if any node will do."""
    for node in filter(None, map(state.node, _targets_of_stack(state, name))):
        with suppress(ClusterError):  # the move itself gives that reason
            moves, _ = rules.plan_moves(state, name, node, now)
            if moves:
                return node
    return None


def stale_errors(state: ClusterState) -> list[str]:
    """Return the volumes that have the error of a move, although they are no longer to leave."""
    failed = [name for name, home in homes_of(state).items() if home.move_error]
    leaving = leaving_volumes(state) if failed else {}
    return [name for name in failed if name not in leaving]


def _targets_of_stack(state: ClusterState, name: str) -> Iterator[NodeId]:
    """Yield where the stack's other services have taken data from the node of a volume."""
    assert state.cluster is not None
    homes = homes_of(state)
    own = state.cluster.anonymous_volumes[name]
    source_id = homes[name].node_id
    services = state.services.find("stack", own.stack) if own.stack else []
    others = (service for service in services if service.spec.name != own.service)
    needs = (storage for service in others for storage in storage_map(state).needs_of(service))
    for home in filter(None, (homes.get(storage.name) for storage in needs)):
        left_nodes = (*home.former_nodes, *(copy.node_id for copy in home.old_copies))
        if home.node_id != source_id and source_id in left_nodes:
            yield home.node_id
        elif home.node_id == source_id and home.hold is not None:
            yield from home.former_nodes[-1:]  # a move that is under way has noted its target there


def _has_starting_replica(state: ClusterState, name: str, now: Timestamp) -> bool:
    """Whether a service of a volume has a task that is on its way to running on some node."""
    services = storage_map(state).group_of(Storage("volume", name)).services
    tasks = (task for service in services for task in state.tasks_of_service(service.id))
    return any(
        task.desired_state is TaskState.RUNNING
        and task.status.state < TaskState.RUNNING
        and not task.status.error
        and now < after(task.status.timestamp, STARTING_NS)
        for task in tasks
    )
