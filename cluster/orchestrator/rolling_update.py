"""Replaces the outdated tasks of a service, `parallelism` slots at a time.

`slot_reconciler` reconciles the slots first. It immediately replaces the tasks of slots where none
runs, so only running tasks are replaced here.

A slot is in flight from the creation of its new task until that task has run for the update's
delay. At most `parallelism` slots are in flight. All times are stored with the tasks, so a new
leader continues an update.

A slot whose new task fails and is restarted stays in flight, so the update does not continue with
the next one, unless the policy ignores the failure; `update_failures` applies the failure action. A
slot does not block the update if its new task finds no node and no other task runs there.

A running task is faulty if it is unhealthy, or if the port of a domain that has answered before is
closed. A new task that is faulty keeps its slot in flight. Old ones are replaced first, so that the
working tasks serve for as long as possible.

The last old task waits until a new one has run for `TRIAL_NS`. Without a delay, a version that ends
right after its start would otherwise replace all tasks before its first failure is known. With the
order start-first, the replacement of that task starts meanwhile.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from cluster.model.services.service import Service, UpdateStatus
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS, Timestamp, after
from cluster.orchestrator import update_failures
from cluster.orchestrator.slot_reconciler import SlotReconciler
from cluster.orchestrator.slots import TASK_WRITES, Slot, plan_of
from cluster.store.change import ChangePlan
from cluster.store.service_domains import domains_of
from stack.engine_api.docker_phrases import ROLLBACK_COMPLETED, UPDATE_COMPLETED

TRIAL_NS = 2 * SECOND_NS
"""How long a new task must have run before the last old one goes; at most the monitor period."""

SERVICE_WRITES = TASK_WRITES | {
    "Service.previous_registry_auth",
    "Service.previous_spec",
    "Service.registry_auth",
    "Service.spec",
    "Service.spec_version",
    "Service.update_status",
}


class RollingUpdate:
    """One step of a service's update; `wake_times` are the times of the next steps."""

    def __init__(self, service: Service, reconciler: SlotReconciler, now: Timestamp) -> None:
        self.wake_times: list[Timestamp] = []
        self._service = service
        self._status = service.update_status
        self._config = update_failures.policy_in_force(service)
        self._reconciler = reconciler
        self._now = now
        domains = domains_of(reconciler.state, service)
        self._needed_ports = {domain.port for domain in domains if domain.has_answered}

    def begin(self, outdated_slots: int) -> Service:
        """Return the service with an update under way, before any task is replaced."""
        return replace(self._service, update_status=self._started(outdated_slots))

    def reconcile(
        self,
        stored: Service,
        slots: Sequence[Slot],
        *,
        kept: Sequence[Slot] = (),
        may_finish: bool = True,
    ) -> ChangePlan:
        """Reconcile every slot, and replace as many outdated tasks as may be in flight.

        Args:
            stored: the service without what its update's failure action has changed.
            slots: those that should have a running task, in the order of the update.
            kept: further slots, which get no new task; one that starts there is in flight too.
            may_finish: False while slots may be missing, so that an update cannot be complete.
        """
        outdated_slots = sum(map(self._reconciler.is_all_outdated, slots))
        slots = sorted(slots, key=lambda slot: not self._has_faulty_old_task(slot))
        spared = self._spared_slot(slots)
        for slot in slots:
            self._reconciler.reconcile(slot, keeps_old=slot is spared)
        is_over = self._status is not None and self._status.state.endswith("completed")
        if is_over and not any(map(self._reconciler.needs_update, slots)):
            outdated_slots = 0  # a node has returned that was down during the update
        status = self._started(outdated_slots)
        if status is not None and update_failures.is_in_progress(status):
            status = self._advance(status, slots, kept, may_finish=may_finish)
        service = replace(self._service, update_status=status)
        changed = () if service == stored else (service,)
        wake_times = (*self._reconciler.wake_times, *self.wake_times)
        return plan_of((*slots, *kept), wake_times, self._now, *changed)

    def _started(self, outdated_slots: int) -> UpdateStatus | None:
        """Return the status with the number of outdated slots; start an update if needed."""
        status = self._status
        if not outdated_slots or update_failures.is_paused(status):
            return status
        if status is None or not update_failures.is_in_progress(status):
            # after a rollback this is a slot that was left out, as on a paused node
            rolls_back = update_failures.is_rollback(status)
            return UpdateStatus(
                state="rollback_started" if rolls_back else "updating",
                started_at=self._now,
                since=self._now,
                message=f"{'rollback' if rolls_back else 'update'} in progress",
                outdated_slots=outdated_slots,
                unreported_error=status.unreported_error if status is not None else "",
            )
        # more are found when nodes register again after a change of leaders
        return replace(status, outdated_slots=max(status.outdated_slots, outdated_slots))

    def _advance(
        self,
        status: UpdateStatus,
        slots: Sequence[Slot],
        kept: Sequence[Slot],
        *,
        may_finish: bool,
    ) -> UpdateStatus:
        """Replace the next outdated tasks, or finish the update if none is left."""
        waiting = [slot for slot in slots if self._reconciler.needs_update(slot)]
        failed_at = {slot.place: slot.at for slot in status.failed_slots}
        if not waiting:
            return self._finished(status, slots, failed_at) if may_finish else status
        starting = [slot for slot in kept if self._reconciler.current_task(slot) is not None]
        allowed = self._config.parallelism or len(slots) + len(starting)
        in_flight = [slot for slot in (*slots, *starting) if self._is_in_flight(slot, failed_at)]
        due = self._due_slots(waiting, in_flight, allowed)
        if len(due) == len(waiting) and self._is_on_trial(slots):
            will_be_spared = self._spares_last(slots) and self._reconciler.is_start_first(due[-1])
            if not will_be_spared:
                due.pop()
        for slot in due:
            self._reconciler.replace_outdated(slot)
        if any(str(slot.key) in failed_at for slot in due):  # such a slot may not be in flight
            return self._advance(status, slots, kept, may_finish=may_finish)
        return status

    def _due_slots(self, waiting: list[Slot], in_flight: list[Slot], allowed: int) -> list[Slot]:
        """Return the waiting slots whose turn has come; the faulty ones are the first of them.

        A faulty task that runs holds up only working ones, as a faulty old task may be the cause.
        """
        current = filter(None, map(self._reconciler.current_task, in_flight))
        stalled = sum(task.is_serving and self._is_faulty(task) for task in current)
        faulty = sum(map(self._has_faulty_old_task, waiting))
        free = allowed - len(in_flight)
        free_for_faulty = min(free + stalled, faulty)
        return waiting[: max(0, free, free_for_faulty)]

    def _has_faulty_old_task(self, slot: Slot) -> bool:
        return any(map(self._reconciler.is_outdated, filter(self._is_faulty, slot.active)))

    def _is_faulty(self, task: Task) -> bool:
        is_silent = not self._needed_ports.isdisjoint(task.status.closed_ports)
        return is_silent or task.status.failed_check is not None

    def _spared_slot(self, slots: Sequence[Slot]) -> Slot | None:
        """Return the last slot with an old task, if that must outlast the start of a new one."""
        if not (update_failures.is_in_progress(self._status) and self._spares_last(slots)):
            return None
        last = next(filter(self._reconciler.serves_outdated, reversed(slots)), None)
        return last if last is not None and self._is_on_trial(slots) else None

    def _spares_last(self, slots: Sequence[Slot]) -> bool:
        """Whether the spec asks for start-first, and does not replace all slots at once."""
        return self._config.order == "start-first" and 0 < self._config.parallelism < len(slots)

    def _is_on_trial(self, slots: Sequence[Slot]) -> bool:
        """Whether new tasks run, but none long enough to stop the last old task.

        The end of that trial is added to `wake_times`.
        """
        since = [task.running_since for task in map(self._settled_task, slots) if task is not None]
        if not since or self._config.failure_action == "continue":
            return False
        until = after(min(since), min(TRIAL_NS, update_failures.monitor_ns(self._config)))
        self.wake_times.append(until)
        return until > self._now

    def _finished(
        self, status: UpdateStatus, slots: Sequence[Slot], failed_at: dict[str, Timestamp]
    ) -> UpdateStatus:
        """Complete an update once every new task has run for the monitor period."""
        if status.state == "rollback_started" and not status.outdated_slots:
            return self._completed(status)  # no slot had been updated
        ends = [status.since]
        for slot in slots:
            if str(slot.key) in failed_at:
                ends.append(failed_at[str(slot.key)])
                continue
            task = self._settled_task(slot)
            if task is None:
                return status
            ends.append(task.running_since)
        done_at = after(max(ends), update_failures.last_monitor_ns(self._config))
        if done_at > self._now:
            self.wake_times.append(done_at)
            return status
        return self._completed(status)

    def _completed(self, status: UpdateStatus) -> UpdateStatus:
        rolls_back = status.state == "rollback_started"
        return replace(
            status,
            state="rollback_completed" if rolls_back else "completed",
            completed_at=self._now,
            message=ROLLBACK_COMPLETED if rolls_back else UPDATE_COMPLETED,
            failed_slots=(),
        )

    def _is_in_flight(self, slot: Slot, failed_at: dict[str, Timestamp]) -> bool:
        """Whether a slot counts against `parallelism`. If its delay is running, add a wake time."""
        if self._reconciler.needs_update(slot):
            return False
        since = failed_at.get(str(slot.key))
        if since is None:
            task = self._settled_task(slot)
            if task is None:
                return not _is_stuck_alone(slot)
            since = task.running_since
        until = after(since, self._config.delay)
        if until > self._now:
            self.wake_times.append(until)
            return True
        return False

    def _settled_task(self, slot: Slot) -> Task | None:
        """Return the slot's current task if it works, or a new one that has succeeded."""
        current = self._reconciler.current_task(slot)
        if current is not None and current.status.state is TaskState.RUNNING:
            return None if self._is_faulty(current) else current
        return next((task for task in slot.tasks if self._has_succeeded(task)), None)

    def _has_succeeded(self, task: Task) -> bool:
        status = task.status
        if task.spec_version != self._service.spec_version:
            return False
        if task.is_restarted and status.error:  # it was replaced because it was faulty
            return False
        if update_failures.ended_for_good(task):
            return True
        if not task.running_since or not status.state.is_terminal:
            return False
        monitored_until = after(task.running_since, update_failures.monitor_ns(self._config))
        return status.timestamp > monitored_until


def _is_stuck_alone(slot: Slot) -> bool:
    """Whether the slot's only live task finds no node."""
    states = (task.status.state for task in (*slot.tasks, *slot.removing))
    if any(state >= TaskState.ASSIGNED and not state.is_terminal for state in states):
        return False
    return any(t.status.state is TaskState.PENDING and t.status.error for t in slot.active)
