"""Deletes task objects that are no longer needed: old history, removed tasks, tasks of lost nodes.

* A slot keeps as many tasks as the cluster's history limit says, the live one included, and at
  least as many attempts as its restart policy counts. The latest task always stays, and so does the
  one that completed a job.
* A task to be removed is deleted once it has ended, if it never had a node, or when its node is
  down or gone. If that node returns, it removes containers without a task.
* The tasks of a removed service are deleted together, shortly after the last one has ended:
  clients that wait for a removal count them. A task's `Stay` lists the services that depend on it.
  It is stopped only after their tasks, or when another service takes its service's name.
* Tasks on a node that was removed become ORPHANED, as no node will report on them. So do those on a
  node that has been down for a day, once they are replaced or outdated: until then the node may
  return and keep them (`node_return`). One that is bound to its data stays, as the next one must
  wait for its end.
"""

import functools
from collections import Counter
from collections.abc import Iterable

from msgspec.structs import replace

from cluster.locality.task_places import TaskPlaces
from cluster.model.cluster import DEFAULT_TASK_HISTORY, Cluster
from cluster.model.ids import NewId, NodeId, ServiceId
from cluster.model.nodes.node import Node
from cluster.model.services.service import Service
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState, Writer, may_move
from cluster.model.units import SECOND_NS, Timestamp, after
from cluster.orchestrator.node_return import is_replaced
from cluster.orchestrator.outdated_tasks import OutdatedCheck
from cluster.orchestrator.restart_policy import is_attempt, policy_of
from cluster.orchestrator.slot_reconciler import stop_deadline
from cluster.orchestrator.slots import TASK_WRITES, Slot, group, with_desired_state
from cluster.store.change import NOTHING, Change, ChangePlan, Created, Deleted
from cluster.store.state import ClusterState, live_key

ORPHANED_AFTER_NS = 24 * 3600 * SECOND_NS
"""Replaced tasks of a node that has been down for this long become ORPHANED."""

REMOVAL_PAUSE_NS = SECOND_NS // 4
"""How long clients can see that the last task of a removed service has ended."""

NODE_IS_GONE = "Task belonged to a node that has been deleted"
NODE_IS_DOWN = "Task belonged to a node that has been down for more than 24 hours"


class TaskReaper:
    """Deletes tasks that are no longer needed; keys for services and slots."""

    name = "task reaper"
    writes = TASK_WRITES

    def keys_of(self, change: Change, state: ClusterState) -> Iterable[str]:
        match change.item:
            case Task() as task:
                is_due = not task.is_active or _has_got_history(change, task, state)
                return _keys_of(state, task) if is_due else ()
            case Service() as service:
                return (service.id,)
            case Node() as node:
                if node.status.state != "down" and not isinstance(change, Deleted):
                    return ()
                return sorted(
                    {key for t in state.tasks_of_node(node.id) for key in _keys_of(state, t)}
                )
            case Cluster():
                return self.all_keys(state)
            case _:
                return ()

    def all_keys(self, state: ClusterState) -> Iterable[str]:
        return sorted({*state.tasks.index("service"), *(s.id for s in state.services)})

    def reconcile(self, state: ClusterState, key: str, now: Timestamp, new_id: NewId) -> ChangePlan:
        reaping = _Reaping(state, now)
        service_id, _, place = key.partition(" ")
        if place and service_id not in state.services:
            return NOTHING
        tasks = [
            task if reaping.is_present(task.node_id) else reaping.orphan_if_lost(task)
            for task in state.tasks_of_service(ServiceId(service_id), place)
        ]
        if service_id not in state.services:
            reaping.remove_together([task for task in tasks if not _is_kept_run(task)])
        else:
            reaping.remove_each(t for t in tasks if t.desired_state is TaskState.REMOVE)
            reaping.trim_history(tasks)
        return reaping.plan()


def _has_got_history(change: Change, task: Task, state: ClusterState) -> bool:
    """Whether a change has created the task in a slot that has others already."""
    if not isinstance(change, Created):
        return False
    return len(state.tasks_of_service(task.service_id, task.place)) > 1


def _keys_of(state: ClusterState, task: Task) -> tuple[str, ...]:
    """Return the key of a task's slot; that of a removed service once its last task has ended."""
    if task.service_id in state.services:
        return (f"{task.service_id} {task.place}",)
    if task.desired_state is TaskState.REMOVE and task.status.state.is_terminal:
        live = state.tasks.each("load", live_key(task.service_id))
        if any(_is_present(state, one.node_id) for one in live):
            return ()
    return (task.service_id,)


def _is_kept_run(task: Task) -> bool:
    return task.one_off is not None and task.desired_state < TaskState.REMOVE


def _is_present(state: ClusterState, node_id: NodeId) -> bool:
    node = state.node(node_id)
    return node is not None and node.status.state != "down"


class _Reaping:
    """One pass over the tasks of a service."""

    def __init__(self, state: ClusterState, now: Timestamp) -> None:
        self._state = state
        self._now = now
        self._places = TaskPlaces(state, now)
        self._updated: dict[str, Task] = {}
        self._deleted: dict[str, Task] = {}
        self._wakes: list[Timestamp] = []
        self.is_present = functools.cache(functools.partial(_is_present, state))

    def plan(self) -> ChangePlan:
        return ChangePlan(
            update=tuple(t for t in self._updated.values() if t.id not in self._deleted),
            delete=tuple(self._deleted.values()),
            wake_at=min(self._wakes, default=None),
        )

    def orphan_if_lost(self, task: Task) -> Task:
        """Mark a task ORPHANED if its node will never report on it, and return the task.

        The node is down or removed. If it may still return, a wake time is added instead.
        """
        state = task.status.state
        if not task.node_id or not may_move(Writer.DISPATCHER, state, TaskState.ORPHANED):
            return task
        node = self._state.node(task.node_id)
        message = NODE_IS_GONE
        if node is not None:
            lost_at = after(node.status.since, ORPHANED_AFTER_NS)
            if lost_at > self._now:
                self._wakes.append(lost_at)
                return task
            if self._is_awaited(task):
                self._wakes.append(after(self._now, ORPHANED_AFTER_NS))
                return task
            message = NODE_IS_DOWN
        status = replace(
            task.status, state=TaskState.ORPHANED, timestamp=self._now, message=message
        )
        return self._update(replace(task, status=status))

    def remove_each(self, tasks: Iterable[Task]) -> None:
        """Delete the tasks that have ended, each on its own."""
        for task in tasks:
            if self._is_over(task):
                self._deleted[task.id] = task

    def remove_together(self, tasks: list[Task]) -> None:
        """Desire REMOVE for all tasks, and delete them shortly after the last has ended."""
        staying = next((task for task in tasks if task.is_active), None)
        is_needed = staying is not None and self._is_needed(staying)
        for task in tasks:
            if task.desired_state is not TaskState.REMOVE and not (is_needed and task.is_active):
                self._update(with_desired_state(task, TaskState.REMOVE, self._now))
        if is_needed:
            self._wakes.append(after(self._now, REMOVAL_PAUSE_NS))  # the dependents trigger no pass
            return
        removed = [self._updated.get(task.id, task) for task in tasks]
        if not removed or not all(map(self._is_over, removed)):
            return
        last = max(
            self._now if task.id in self._updated else task.meta.updated_at for task in removed
        )
        due = after(last, REMOVAL_PAUSE_NS)
        if due > self._now:
            self._wakes.append(due)
        else:
            self.remove_each(removed)

    def trim_history(self, tasks: list[Task]) -> None:
        """Trim each slot that has more tasks than the cluster's history limit."""
        cluster = self._state.cluster
        limit = cluster.task_history_limit if cluster else DEFAULT_TASK_HISTORY
        counts = Counter(task.place for task in tasks)  # most slots have no history
        crowded = {place for place, count in counts.items() if count > max(limit, 1)}
        for slot in group(task for task in tasks if task.place in crowded).values():
            self._trim(slot, limit)

    def _trim(self, slot: Slot, limit: int) -> None:
        """Delete the oldest ended tasks of a slot beyond the limit; a negative one keeps all."""
        latest = slot.latest
        if latest is None or limit < 0:
            return
        keep = {t.id for t in slot.tasks[-max(limit, 1) :]}
        if max_attempts := policy_of(latest).max_attempts:
            attempts = [t.id for t in slot.tasks if is_attempt(t)]
            keep.update(attempts[-(max_attempts + 1) :])
        keep.update(
            # without it the job would run this slot again
            t.id
            for t in slot.tasks
            if t.is_of_job
            and t.status.state is TaskState.COMPLETE
            and t.job_iteration == latest.job_iteration
        )
        for task in slot.tasks:
            is_history = task.status.state.is_terminal and not task.is_wanted
            if is_history and task.id not in keep:
                self._deleted[task.id] = task

    def _is_needed(self, task: Task) -> bool:
        """Whether a task of a removed service must still serve those of its dependents."""
        if task.stay is None or self._state.service_by_name(task.service_name) is not None:
            return False
        return any(
            not self._is_over(other)
            and (other.is_wanted or stop_deadline(other, other.meta.updated_at) > self._now)
            for dependent in task.stay.dependents
            for other in self._state.tasks_of_service(dependent)
        )

    def _is_awaited(self, task: Task) -> bool:
        """Whether a task of a node that is down stays: it is not replaced, or has data there."""
        service = self._state.service(task.service_id)
        if service is None:
            return False
        is_over = is_replaced(self._state, task) or OutdatedCheck(self._state, service)(task)
        return not is_over or any(one.kind != "temporary" for one in self._places.needs_of(task))

    def _update(self, task: Task) -> Task:
        self._updated[task.id] = task
        return task

    def _is_over(self, task: Task) -> bool:
        """Whether no node will report on a task: it ended, had no node, or its node is lost."""
        state = task.status.state
        has_begun = not state.is_terminal and state >= TaskState.ASSIGNED
        return not (has_begun and self.is_present(task.node_id))
