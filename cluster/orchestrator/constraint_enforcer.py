"""Rejects tasks whose node no longer meets their constraints or reservations.

That happens when a node's labels change, or when it has less memory, fewer CPUs or fewer generic
resources than before. A task marked REJECTED is stopped by its node, and its service replaces it
at once.

A task breaks the constraints when its node meets neither those it was placed under nor the current
ones of its service. If only the service's constraints have changed, the rolling update replaces the
task. Where reservations no longer fit, the oldest tasks stay. A task is also rejected if it has
become the only one of its service, and the service's data is on another node.

Paused nodes are left alone. The reconcilers of services move tasks away from drained and lost
nodes, and check the constraints of global services.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from cluster.locality.storage import storage_map, uses_of
from cluster.locality.task_places import TaskPlaces
from cluster.model.ids import NewId, NodeId, ServiceId
from cluster.model.nodes.constraint import node_fits
from cluster.model.nodes.node import Node
from cluster.model.placement import Placement
from cluster.model.services.generic_resources import GenericPool, amounts_of
from cluster.model.services.resources import ResourceRequirements, Resources
from cluster.model.services.service import Service
from cluster.model.tasks.task import Task, creation_order
from cluster.model.tasks.task_state import TaskState, Writer, may_move
from cluster.model.units import Timestamp
from cluster.store.change import NOTHING, Change, ChangePlan, Deleted
from cluster.store.state import ClusterState, carried_key, wanted_key
from stack.engine_api.rollout_rules import REJECTED_BY_ENFORCER

NO_LONGER_FITS = "assigned node no longer meets constraints"
NOT_WITH_ITS_DATA = "the data of its service is on another node"


class ConstraintEnforcer:
    """Rejects tasks that no longer fit their node; one key a node."""

    name = "constraint enforcer"
    writes = frozenset({"Task.status"})

    def keys_of(self, change: Change, state: ClusterState) -> Iterable[str]:
        if isinstance(change, Deleted):
            return ()
        match change.item:
            case Node() as node:
                return (node.id,)
            case Service() as service:
                ids = _with_group(state, service)
                tasks = [task for one in ids for task in state.tasks_of_service(one)]
                return sorted({task.node_id for task in tasks if task.node_id})
            case _:
                return ()

    def all_keys(self, state: ClusterState) -> Iterable[str]:
        return [node.id for node in state.nodes]

    def reconcile(self, state: ClusterState, key: str, now: Timestamp, new_id: NewId) -> ChangePlan:
        node = state.node(NodeId(key))
        if node is None or not node.accepts_tasks:
            return NOTHING
        wanted = state.tasks.find("load", wanted_key(node.id))
        tasks = sorted(wanted, key=creation_order)
        misplaced = [t for t in tasks if _breaks_constraints(t, node, state)]
        gone = {t.id for t in misplaced}
        misplaced += _beyond_resources((t for t in tasks if t.id not in gone), node)
        rejected = {task.id: _rejected(task, now, NO_LONGER_FITS) for task in misplaced}
        places = TaskPlaces(state, now)
        for task in tasks:
            if task.id not in rejected and places.is_misplaced(task):
                rejected[task.id] = _rejected(task, now, NOT_WITH_ITS_DATA)
        return ChangePlan(update=tuple(rejected.values()))


def has_room_to_run(state: ClusterState, task: Task) -> bool:
    """Whether a task has a node, and fits beside all other unfinished tasks there."""
    node = state.node(task.node_id)
    if node is None:
        return False
    others = [one for one in state.tasks.find("load", carried_key(node.id)) if one.id != task.id]
    max_replicas = (task.spec.placement or Placement()).max_replicas
    if 0 < max_replicas <= sum(one.service_id == task.service_id for one in others):
        return False
    running = [replace(one, desired_state=TaskState.RUNNING) for one in (*others, task)]
    return running[-1] not in _beyond_resources(running, node)


def _with_group(state: ClusterState, service: Service) -> set[ServiceId]:
    """Return a service, and those that must follow it to keep their temporary storage together."""
    temporary = (use.storage for use in uses_of(service) if use.storage.kind == "temporary")
    groups = (storage_map(state).group_of(one) for one in temporary)
    return {service.id, *(one.id for group in groups for one in group.services)}


def _breaks_constraints(task: Task, node: Node, state: ClusterState) -> bool:
    service = state.service(task.service_id)
    if service is None or service.spec.is_global:
        return False
    own = task.spec.placement or Placement()
    wanted = service.spec.task_template.placement or Placement()
    return not (node_fits(own.constraints, node) or node_fits(wanted.constraints, node))


def _beyond_resources(tasks: Iterable[Task], node: Node) -> list[Task]:
    """Return the tasks whose reservations no longer fit beside those of older ones.

    A task that is only being prepared (desired READY) uses nothing yet: the task that it will
    replace still runs.
    """
    if node.description is None:
        return []
    free_cpus = node.description.resources.nano_cpus
    free_bytes = node.description.resources.memory_bytes
    pool = GenericPool(node.description.resources.generic_resources)
    beyond: list[Task] = []
    for task in tasks:
        if task.desired_state is TaskState.READY:
            continue
        reserved = (task.spec.resources or ResourceRequirements()).reservations or Resources()
        held = amounts_of(task.assigned_generic_resources or reserved.generic_resources)
        lacks_cpus = reserved.nano_cpus > max(0, free_cpus)
        if lacks_cpus or reserved.memory_bytes > max(0, free_bytes) or not pool.covers(held):
            beyond.append(task)
        else:
            free_cpus -= reserved.nano_cpus
            free_bytes -= reserved.memory_bytes
            pool.take(held)
    return beyond


def _rejected(task: Task, now: Timestamp, error: str) -> Task:
    assert may_move(Writer.DISPATCHER, task.status.state, TaskState.REJECTED)
    status = replace(
        task.status,
        state=TaskState.REJECTED,
        timestamp=now,
        message=REJECTED_BY_ENFORCER,
        error=error,
    )
    return replace(task, status=status)
