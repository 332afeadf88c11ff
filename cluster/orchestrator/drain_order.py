"""Orders the stops on a drained node by ``depends_on``, as Compose does when it stops a project.

This concerns tasks that no other node can take, such as those with data. A worker may need its
database to end cleanly, and Patroni needs etcd to hand its role over. `slot_reconciler` lets such a
task wait, and `affected_services` wakes it when a dependent has ended.

These stops begin once the leader has moved the node's anonymous volumes. A move stops its own
tasks only for its last pass, and their front proxy must serve until then. A reboot also postpones
the stops with a label of the node, until all else is ready for it.
"""

from typing import Final

from cluster.locality.drains import moving_from
from cluster.model.nodes.node import Node
from cluster.model.services.service import Service
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS, Timestamp, after
from cluster.store.state import ClusterState
from stack.engine_api.extensions import dependencies_of
from stack.engine_api.well_known import DRAIN_STOPS_LABEL

LEAVING_NS: Final = 30 * SECOND_NS
"""A dependent has this long to be replaced, besides its grace period. This also ends a cycle."""

MOVES_RECHECK_NS: Final = SECOND_NS
"""A task learns within this time that the moves off its node have ended."""


def stops_begin_at(node: Node | None) -> Timestamp:
    """Return until when a drained node keeps the tasks that cannot move; 0 without the label."""
    return node.time_in_label(DRAIN_STOPS_LABEL) if node is not None else Timestamp(0)


def needed_until(state: ClusterState, task: Task, began_at: Timestamp, now: Timestamp) -> Timestamp:
    """Return until when a task waits for moves, `stops_begin_at`, and dependents on its node."""
    if moving_from(state, task.node_id):
        return after(now, MOVES_RECHECK_NS)
    postponed_to = stops_begin_at(state.node(task.node_id))
    # The dependents have waited for the moves too, so their time counts from the last one.
    with_data = (other for other in state.tasks_of_node(task.node_id) if other.anonymous_targets)
    ends = (other.status.timestamp for other in with_data if other.status.state.is_terminal)
    began_at = max(began_at, postponed_to, *ends)
    dependents = {one.id for one in state.services.find("dependency", task.service_name.lower())}
    deadlines = (
        after(began_at, LEAVING_NS + other.stop_grace_ns)
        for other in state.tasks_of_node(task.node_id)
        if other.service_id in dependents and other.status.state is TaskState.RUNNING
    )
    return max(deadlines, default=postponed_to)


def waiting_for(state: ClusterState, task: Task) -> list[Service]:
    """Return the services whose tasks may be waiting for the end of this one."""
    node = state.node(task.node_id) if task.node_id else None
    if node is None or node.spec.availability != "drain":
        return []
    service = state.service(task.service_id)
    names = dependencies_of(service.spec.labels if service else task.service_labels)
    return list(filter(None, map(state.service_by_name, names)))
