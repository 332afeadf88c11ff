"""Moves running tasks on request, so that they are spread evenly again.

A label of the cluster's spec requests it. The progress is stored with the cluster, and the task
that is being moved has a mark, so a new leader continues. Tasks move one at a time, or all parts of
a site at once, and only those of healthy services. `task_moves` chooses them. A task is replaced as
on a drained node, in the order of its service's update policy, except that it stays if its
replacement fails or finds no node; then the rebalancing stops with the reason.

A task that has moved keeps its mark until the next request, so that a slot's moves can be counted.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from cluster.locality.sites import RelationCache
from cluster.model.cluster import Cluster, Rebalancing
from cluster.model.ids import NewId
from cluster.model.nodes.node import Node
from cluster.model.services.service import Service
from cluster.model.tasks.task import Task, creation_order
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import Timestamp
from cluster.scheduler.node_set import LoadCache
from cluster.scheduler.task_moves import Moves, is_settled, may_move
from cluster.store.change import NOTHING, Change, ChangePlan, StoredObject, Updated
from cluster.store.state import ClusterState
from stack.engine_api.well_known import REBALANCE_LABEL

SPREAD = "spread"
"""The only key."""


class Rebalancer:
    """Moves running tasks on request, one task or site at a time; one key."""

    name = "rebalancer"
    writes = frozenset({"Cluster.rebalancing", "Task.is_moving"})

    def __init__(self) -> None:
        self._loads = LoadCache()
        self._relations = RelationCache()

    def keys_of(self, change: Change, state: ClusterState) -> Iterable[str]:
        match change.item:
            case Cluster():
                return (SPREAD,)
            case Task() as task:
                has_moved = task.status.state >= TaskState.RUNNING or not task.is_wanted
                is_relevant = has_moved or bool(task.status.error)
            case Node() | Service():
                is_relevant = True
            case _:
                is_relevant = False
        cluster = state.cluster
        return (SPREAD,) if is_relevant and cluster is not None and _is_requested(cluster) else ()

    def all_keys(self, state: ClusterState) -> Iterable[str]:
        return (SPREAD,)

    def reconcile(self, state: ClusterState, key: str, now: Timestamp, new_id: NewId) -> ChangePlan:
        cluster = state.cluster
        if cluster is None:
            return NOTHING
        marked = state.tasks.find("move", "")
        moving = [task for task in marked if task.is_active]
        unmarked = tuple(replace(task, is_moving=False) for task in moving)
        if not _is_requested(cluster):
            return ChangePlan(update=unmarked)
        progress = _progress(cluster)
        for task in moving:
            if why := _failure(state, task):
                moved = max(0, progress.moved - len(moving))
                stopped = replace(progress, state="stopped", moved=moved, message=why)
                return _progress_plan(cluster, stopped, unmarked)
        if moving or any(_awaits_replacement(state, task) for task in marked):
            return _progress_plan(cluster, progress, [])
        if marked and not progress.moved:  # these are marks of an earlier request
            cleared = [replace(task, is_moving=False) for task in marked]
            without_marks = state.preview(map(Updated, cleared), state.revision)
            plan = self._plan_next_move(without_marks, cluster, progress, now)
            return ChangePlan(update=(*cleared, *plan.update))
        return self._plan_next_move(state, cluster, progress, now)

    def _plan_next_move(
        self, state: ClusterState, cluster: Cluster, progress: Rebalancing, now: Timestamp
    ) -> ChangePlan:
        """Plan the next move, or a wait for unsettled services, or the end of the rebalancing."""
        services = [service for service in state.services if may_move(state, service)]
        settled = [service for service in services if is_settled(state, service)]
        moves = Moves(state, now, self._loads, self._relations)
        if moving := moves.next_of(settled):
            message = f"moving a task of {', '.join(task.service_name for task in moving)}"
            progress = replace(progress, moved=progress.moved + len(moving), message=message)
            marked = [replace(task, is_moving=True) for task in moving]
            return _progress_plan(cluster, progress, marked)
        unsettled = [service for service in services if not is_settled(state, service)]
        if waiting := moves.next_of(unsettled):
            message = f"waiting until all tasks of {waiting[0].service_name} run"
            return _progress_plan(cluster, replace(progress, message=message), [])
        return _progress_plan(cluster, replace(progress, state="done", message=""), [])


def _is_requested(cluster: Cluster) -> bool:
    """Whether there is a request that has not been completed."""
    request = cluster.spec.labels.get(REBALANCE_LABEL, "")
    return bool(request) and _progress(cluster).state == "moving"


def _progress(cluster: Cluster) -> Rebalancing:
    request = cluster.spec.labels[REBALANCE_LABEL]
    last = cluster.rebalancing
    return last if last is not None and last.request == request else Rebalancing(request=request)


def _progress_plan(cluster: Cluster, progress: Rebalancing, tasks: Iterable[Task]) -> ChangePlan:
    changed: list[StoredObject] = list(tasks)
    if progress != cluster.rebalancing:
        changed.append(replace(cluster, rebalancing=progress))
    return ChangePlan(update=tuple(changed))


def _awaits_replacement(state: ClusterState, moved: Task) -> bool:
    """Whether the replacement of a task that moved does not run yet."""
    slot = state.tasks_of_service(moved.service_id, moved.slot)
    return any(task.is_active and task.status.state is not TaskState.RUNNING for task in slot)


def _failure(state: ClusterState, moving: Task) -> str:
    """Return why the replacement of a task failed, "" if it has not."""
    slot = state.tasks_of_service(moving.service_id, moving.slot)
    slot.sort(key=creation_order)
    for status in (task.status for task in slot[slot.index(moving) + 1 :]):
        why = status.error or status.message
        if status.state > TaskState.COMPLETE and status.state is not TaskState.SHUTDOWN:
            return f"a task of {moving.service_name} failed on its new node: {why}"
        if status.state is TaskState.PENDING and status.error:
            return f"a task of {moving.service_name} found no new node: {why}"
    return ""
