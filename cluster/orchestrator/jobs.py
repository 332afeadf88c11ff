"""Runs the tasks of jobs to completion: a number of them, or one on every suitable node.

A job has slots like a service: numbers from 0, or nodes. A slot is done once a task of the current
iteration has completed there. Until then `slot_reconciler` replaces its tasks as for any service,
except that they are desired COMPLETE: after the loss or drain of a node, on new nodes, and after
failures as the restart policy says. A slot whose attempts are used up gets no more tasks, and the
job then never completes.

A new spec starts a new iteration: unfinished tasks of the previous one are removed, and finished
ones become history.
"""

from itertools import islice

from msgspec.structs import replace

from cluster.model.ids import NewId, NodeId
from cluster.model.nodes.node import Node
from cluster.model.services.service import Service
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import Timestamp
from cluster.orchestrator.affected_services import SlotKeys
from cluster.orchestrator.dependencies import settling_until, unmet_dependencies
from cluster.orchestrator.first_task import place_of_first_task
from cluster.orchestrator.global_services import fitting_nodes
from cluster.orchestrator.pre_start import has_steps_left, may_run_steps
from cluster.orchestrator.replicated_services import MAX_NEW_SLOTS
from cluster.orchestrator.slot_reconciler import SlotReconciler
from cluster.orchestrator.slots import TASK_WRITES, Slot, SlotKey, group, plan_of
from cluster.store.change import NOTHING, ChangePlan
from cluster.store.state import ClusterState


class Jobs(SlotKeys):
    """Runs tasks to their end; keys for services and slots."""

    name = "jobs"
    writes = TASK_WRITES
    modes = frozenset({"replicated-job", "global-job"})

    def plan_service(
        self, state: ClusterState, stored: Service, now: Timestamp, new_id: NewId
    ) -> ChangePlan:
        if unmet_dependencies(state, stored):
            return NOTHING
        if until := settling_until(state, stored, now):
            return ChangePlan(wake_at=until)
        return JobRun(state, stored, now, new_id).plan()

    def plan_slot(self, reconciler: SlotReconciler, place: str) -> ChangePlan:
        run = JobRun(reconciler.state, reconciler.service, reconciler.now, reconciler.new_id, place)
        return run.plan()


class JobRun:
    """One reconciliation of a job's current iteration, or of its slot `only`."""

    def __init__(
        self, state: ClusterState, service: Service, now: Timestamp, new_id: NewId, only: str = ""
    ) -> None:
        self._only = only
        self._state = state
        self._service = service
        self._now = now
        self._reconciler = SlotReconciler(state, service, now, new_id)
        tasks = state.tasks_of_service(service.id, only)
        present = [t for t in tasks if t.job_iteration == service.job_iteration]
        self._earlier = group(t for t in tasks if t.job_iteration != service.job_iteration)
        self._slots = group(present)
        self._is_cut_short = False
        # The job has only one task until that has run the `pre_start` steps.
        self._has_steps_left = has_steps_left(state, service)

    def plan(self) -> ChangePlan:
        for slot in self._earlier.values():
            self._end_earlier_iteration(slot)
        if self._service.spec.is_global:
            self._reconcile_nodes()
        else:
            self._reconcile_completions()
        wakes = self._reconciler.wake_times
        plan = plan_of((*self._slots.values(), *self._earlier.values()), wakes, self._now)
        return replace(plan, wake_at=self._now) if self._is_cut_short else plan

    def _reconcile_completions(self) -> None:
        """Keep `max_concurrent` slots active until enough are done."""
        spec = self._service.spec
        total = spec.total_completions
        for slot in self._slots.values():
            self._reconcile(slot)
        if self._only:
            return
        active = sum(1 for slot in self._slots.values() if self._is_active(slot))
        free = (n for n in range(total) if n not in self._slots or not self._slots[n].tasks)
        number_missing = max(0, spec.max_concurrent - active)
        if self._has_steps_left:
            number_missing = 0 if any(slot.tasks for slot in self._slots.values()) else 1
        missing = list(islice(free, min(number_missing, MAX_NEW_SLOTS + 1)))
        for number in missing[:MAX_NEW_SLOTS]:
            self._reconcile(self._slot(number))
        self._is_cut_short = len(missing) > MAX_NEW_SLOTS

    def _reconcile_nodes(self) -> None:
        """Run the job once on every suitable node."""
        fitting = fitting_nodes(self._state, self._service, self._only)
        keeping = {node.id for node in fitting if node.keeps_tasks}
        for key, slot in self._slots.items():
            if str(key) not in keeping:
                self._stop_on_node(slot)
        if self._has_steps_left:
            fitting = self._only_first_node(fitting)
        for node in fitting:
            if node.accepts_tasks:
                self._reconcile(self._slot(node.id))
            elif node.keeps_tasks:
                self._reconcile(self._slot(node.id), may_create=False)

    def _only_first_node(self, fitting: list[Node]) -> list[Node]:
        """Choose the node whose task runs the `pre_start` steps, and stop those on others."""
        tasks = [task for slot in self._slots.values() for task in slot.tasks]
        begun = {task.node_id for task in tasks if task.is_active}
        taking = [node.id for node in fitting if may_run_steps(node, begun)]
        if not taking:
            return []
        first = place_of_first_task(tasks, (), taking)
        for slot in self._slots.values():
            if slot.key != first:
                slot.set_all_desired(TaskState.SHUTDOWN, self._now)
        return [node for node in fitting if node.id == first]

    def _reconcile(self, slot: Slot, *, may_create: bool = True) -> None:
        if _is_done(slot):
            for task in slot.active:
                slot.set_desired(task, TaskState.SHUTDOWN, self._now)
        else:
            self._reconciler.reconcile(slot, may_create=may_create)

    def _is_active(self, slot: Slot) -> bool:
        """Whether the slot counts towards `max_concurrent`."""
        return bool(slot.tasks) and not _is_done(slot) and not self._reconciler.is_given_up(slot)

    def _stop_on_node(self, slot: Slot) -> None:
        """Stop unfinished tasks on a node that is unsuitable or no longer in the cluster."""
        is_member = NodeId(str(slot.key)) in self._state.nodes
        for task in tuple(slot.tasks):
            if not is_member:
                slot.set_desired(task, TaskState.REMOVE, self._now)
            elif task.status.state is not TaskState.COMPLETE:
                slot.set_desired(task, TaskState.SHUTDOWN, self._now)

    def _end_earlier_iteration(self, slot: Slot) -> None:
        """Remove the tasks of an earlier iteration, except finished ones."""
        for task in tuple(slot.tasks):
            is_over = task.status.state.is_terminal
            slot.set_desired(task, TaskState.SHUTDOWN if is_over else TaskState.REMOVE, self._now)

    def _slot(self, key: SlotKey) -> Slot:
        return self._slots.setdefault(key, Slot(key, ()))


def _is_done(slot: Slot) -> bool:
    return any(task.status.state is TaskState.COMPLETE for task in slot.tasks)
