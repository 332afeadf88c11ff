"""Lets a node that was down keep its running tasks, unless others serve in their place.

`slot_reconciler` shuts the tasks of a node down as soon as it is down, as it may never return. The
node does not hear of that. When it registers again it names the tasks that it still runs, and the
dispatcher calls `keep_tasks` in the same transaction. So the node never sees a desired state go
back, and a host that was rebooted gets the replacements that are waiting for it.
"""

from collections.abc import Collection

from msgspec.structs import replace

from cluster.locality.silent_tasks import has_data, is_checked
from cluster.locality.task_places import TaskPlaces
from cluster.model.ids import NodeId, TaskId
from cluster.model.networks.reach import SHORT_SILENCE_S
from cluster.model.nodes.constraint import node_fits
from cluster.model.placement import Placement
from cluster.model.services.service import Service
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS, Timestamp
from cluster.orchestrator.outdated_tasks import OutdatedCheck
from cluster.orchestrator.slots import with_desired_state
from cluster.store.state import ClusterState, carried_key, place_key
from cluster.store.transaction import Transaction


def keep_tasks(tx: Transaction, node_id: NodeId, running: Collection[TaskId]) -> int:
    """Undo the shutdown of a returning node's `running` tasks that may stay; return how many.

    Their replacements are removed.
    """
    state = tx.state
    places = TaskPlaces(state, tx.now)
    kept = 0
    lost = (task for task in state.tasks.find("load", carried_key(node_id)) if task.id in running)
    for task in sorted(lost, key=lambda task: task.meta.created_at, reverse=True):
        service = state.service(task.service_id)
        if service is None or task.desired_state is not TaskState.SHUTDOWN:
            continue
        if _has_lost_its_place(tx.state, task, tx.now) or _must_go(state, service, task, places):
            continue
        replacements = _replacements(tx.state, task)
        goal = TaskState.COMPLETE if task.is_of_job else TaskState.RUNNING
        tx.update(replace(task, desired_state=goal))
        for other in state.tasks_of_service(service.id, task.place):
            is_waiting = other.is_active and other.status.state < TaskState.ASSIGNED
            if is_waiting or other in replacements:
                tx.update(with_desired_state(other, TaskState.REMOVE, tx.now))
        kept += 1
    return kept


def is_replaced(state: ClusterState, task: Task) -> bool:
    """Whether another task of its slot has a node and may run there."""
    return bool(_replacements(state, task))


def _replacements(state: ClusterState, task: Task) -> list[Task]:
    at_work = state.tasks.find("load", place_key(task.service_id, task.place))
    wanted = (other for other in at_work if other.id != task.id and other.is_wanted)
    return [other for other in wanted if other.desired_state is not TaskState.READY]


def _has_lost_its_place(state: ClusterState, task: Task, now: Timestamp) -> bool:
    """Whether a replacement serves, or may have begun to use the task's data or to do its job."""
    replacements = _replacements(state, task)
    if task.is_of_job or any(map(has_data, (task, *replacements))):
        return bool(replacements)
    return any(other.node_id == task.node_id or _serves(other, now) for other in replacements)


def _serves(task: Task, now: Timestamp) -> bool:
    """Whether a task serves; without a check, it is trusted once it has had time to start."""
    has_had_time = now - task.running_since >= SHORT_SILENCE_S * SECOND_NS
    return task.is_healthy and (is_checked(task) or has_had_time)


def _must_go(state: ClusterState, service: Service, task: Task, places: TaskPlaces) -> bool:
    """Whether there is another reason to stop the task than that its node was down."""
    node = state.node(task.node_id)
    assert node is not None
    placement = service.spec.task_template.placement or Placement()
    update = service.update_status
    volumes = places.volumes
    is_updated = update is not None and update.state in {"completed", "rollback_completed"}
    if task.is_restarted or task.is_moving:
        return True
    if node.spec.availability == "drain" or not node_fits(placement.constraints, node):
        return True
    if is_updated and OutdatedCheck(state, service)(task):
        return True
    if volumes.hold_on(task):  # one of its volumes is being transferred
        return True
    homes = (volumes.home_of(name) for name in volumes.bound_volumes(task))
    return any(home not in (None, node.id) for home in homes) or places.is_misplaced(task)
