"""Starts cron jobs on their schedules, and records how each run ends; a reconciler.

A run is an iteration of a job (`jobs`). One change of the service both begins the run and moves the
timetable past its time. A new leader therefore finds both changes or neither, and each time starts
exactly one run. The tasks follow from the stored run, like those of any job.

A task is first prepared, and starts only when its node has reported that. If the node is lost
before then, another node takes over. After that, only the node knows whether the task has started.
Unless the restart policy allows a repetition, the run waits for the node until the next scheduled
time, or for an hour.

A run that reaches its time limit is stopped, and has failed. The limit counts from the stored start
of the run, so it includes all waiting and all attempts, and a new leader keeps to it.

A run that has ended gets no more tasks, whatever happens to the service or the nodes.

A service's *timetable* stores its schedule, its recent runs and the next time. swarm-cronjob is an
outside tool whose schedules the cluster takes over when the tool does not run.
"""

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from cluster.model.ids import NewId, ServiceId
from cluster.model.nodes.node import Node
from cluster.model.services.cron import from_swarm_cronjob, next_time, time_text
from cluster.model.services.service import Service
from cluster.model.services.timetable import Outcome, Run, Schedule, Timetable, schedule_of
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.token import DeployToken
from cluster.model.units import SECOND_NS, Timestamp, after
from cluster.orchestrator.affected_services import ServiceKeys
from cluster.orchestrator.dependencies import unmet_dependencies
from cluster.orchestrator.global_services import fitting_nodes
from cluster.orchestrator.jobs import JobRun
from cluster.orchestrator.restart_policy import is_attempt, policy_of
from cluster.orchestrator.scheduled_services import (
    as_job,
    is_scheduled,
    schedule_to_follow,
    tasks_of_run,
    with_new_run,
)
from cluster.orchestrator.slots import TASK_WRITES, Slot, with_desired_state
from cluster.store.change import NOTHING, Change, ChangePlan
from cluster.store.state import ClusterState, is_swarm_cronjob
from stack.engine_api.extensions import time_limit_ns_in
from stack.engine_api.redaction import redacted
from stack.engine_api.well_known import INTERIM_STOP_LABEL, STOPPED_LABEL

CATCH_UP_NS: Final = 3600 * SECOND_NS
"""Runs that were missed by less than this are caught up once."""

CORRECTION_NS: Final = 3 * 3600 * SECOND_NS
"""A clock that goes back by more was wrong, and the new time counts at once, as in Debian."""

_MAX_REASON: Final = 300
_REASON_HEAD: Final = 97  # characters that a shortened reason keeps of its beginning
_LOST: Final = "its node was lost"
_TOO_LONG: Final = "it reached its time limit (x-stack.time_limit)"


class Schedules(ServiceKeys):
    """Starts jobs at their times; one key a service."""

    name = "schedules"
    writes = TASK_WRITES | {
        "Service.job_began_at",
        "Service.job_iteration",
        "Service.timetable",
        "Service.update_status",
    }

    def keys_of(self, change: Change, state: ClusterState) -> Iterable[str]:
        match change.item:
            case Service() as service:
                specs = filter(None, (service.spec, service.previous_spec))
                concerns_all = any(map(is_swarm_cronjob, specs))
            case Task():
                concerns_all = False
            case item:
                concerns_all = isinstance(item, Node | DeployToken) or item is state.cluster
        return self.all_keys(state) if concerns_all else super().keys_of(change, state)

    def all_keys(self, state: ClusterState) -> Iterable[str]:
        return [service.id for service in state.services if is_scheduled(state, service)]

    def find(self, state: ClusterState, key: str) -> Service | None:
        service = state.service(ServiceId(key))
        return service if service is not None and is_scheduled(state, service) else None

    def reconcile(self, state: ClusterState, key: str, now: Timestamp, new_id: NewId) -> ChangePlan:
        stored = self.find(state, key)
        if stored is None:
            return NOTHING
        schedule = schedule_to_follow(state, stored.spec)
        if schedule is None:
            return _end_schedule(state, stored, now)
        service = replace(stored, timetable=stored.timetable or Timetable(), update_status=None)
        if _is_run_cancelled(state, service):
            return _cancel_run(state, service, schedule, now, "its service was stopped")
        service, plan = _advance(state, service, now, new_id)
        deadline = _deadline(service)
        if deadline is not None and deadline <= now:
            return _cancel_run(state, service, schedule, now, _overdue_reason(state, service))
        number = service.job_iteration
        service = _follow_clock(state, service, schedule, now)
        if service.job_iteration != number:
            service, plan = _advance(state, service, now, new_id)
        wakes = filter(None, (plan.wake_at, _timetable(service).next_at, _deadline(service)))
        changed = (service,) if service != stored else ()
        return replace(plan, update=(*plan.update, *changed), wake_at=min(wakes, default=None))


def _end_schedule(state: ClusterState, service: Service, now: Timestamp) -> ChangePlan:
    """Plan to make a service an ordinary one again, as it has no schedule to follow any more."""
    released = replace(service, timetable=None)
    if service.spec.is_job:  # it runs for the changed spec, as every job does
        number = service.job_iteration + (schedule_of(service.spec.labels) is None)
        return ChangePlan(update=(replace(released, job_iteration=number),))
    tasks = (task for task in state.tasks_of_service(service.id) if task.is_of_job)
    removed = (with_desired_state(task, TaskState.REMOVE, now) for task in tasks)
    return ChangePlan(
        update=(*removed, replace(released, job_iteration=0, job_began_at=Timestamp(0)))
    )


def _is_run_cancelled(state: ClusterState, service: Service) -> bool:
    """Whether ``stack stop`` has stopped a service since its present run began.

    A run that a user has begun while the service was stopped goes on, and so does any run during
    the interim stop of another command.
    """
    labels = service.spec.labels
    run = _timetable(service).last_started
    if run is None or not _timetable(service).is_running or tasks_of_run(service.spec):
        return False
    if STOPPED_LABEL not in labels or INTERIM_STOP_LABEL in labels:
        return False
    tasks = (t for t in state.tasks_of_service(service.id) if t.job_iteration == run.number)
    return not run.is_manual or any(STOPPED_LABEL not in task.service_labels for task in tasks)


def _deadline(service: Service) -> Timestamp | None:
    """Return when the present run reaches its time limit; None without a run or without a limit."""
    run = _timetable(service).last_started
    limit_ns = time_limit_ns_in(service.spec.labels)
    if run is None or not _timetable(service).is_running or not limit_ns:
        return None
    return Timestamp(run.began_at + limit_ns)


def _overdue_reason(state: ClusterState, service: Service) -> str:
    """Say that a run has reached its time limit, and what has held it up if that is known."""
    detail = _hindrance(state, service)
    return _shortened(f"{_TOO_LONG}: {detail}") if detail else _TOO_LONG


def _hindrance(state: ClusterState, service: Service) -> str:
    """Describe what the last run waits for, or else its newest failure; "" if there is neither."""
    tasks = state.tasks_of_service(service.id)
    waiting = (task.status.error for task in tasks if task.is_active and task.status.error)
    detail = next(waiting, "") or " and ".join(unmet_dependencies(state, as_job(service)))
    return f"waiting: {detail}" if detail else _failed_attempt(service, tasks)


def _cancel_run(
    state: ClusterState, service: Service, schedule: Schedule, now: Timestamp, reason: str
) -> ChangePlan:
    """Plan to stop the tasks of the present run, and to record that it has not succeeded."""
    tasks = (task for task in state.tasks_of_service(service.id) if task.is_active)
    stops = (with_desired_state(task, TaskState.SHUTDOWN, now) for task in tasks)
    ended = _with_result(service, "failed", now, reason)
    return ChangePlan(update=(*stops, _follow_clock(state, ended, schedule, now)))


# The clock


def _follow_clock(
    state: ClusterState, service: Service, schedule: Schedule, now: Timestamp
) -> Service:
    """Return the service with the run that is due begun, if any, and with its next time."""
    table = _timetable(service)
    text = schedule.text if schedule.is_own else from_swarm_cronjob(schedule.text)
    text = text if tasks_of_run(service.spec) else ""
    is_corrected = now < table.handled_until - CORRECTION_NS
    is_same = text == table.schedule and not table.problem and not is_corrected
    if is_same and not 0 < table.next_at <= now:
        return service
    until = now if is_corrected else max(now, table.handled_until)
    try:
        next_at = next_time(text, until) if text else Timestamp(0)
    except ValueError as error:  # this manager lacks the time zone; the next one may have it
        return replace(service, timetable=replace(table, problem=str(error), next_at=Timestamp(0)))
    if is_same:
        service = _handle_due(state, service, schedule, now)
    table = _timetable(service)
    table = replace(table, schedule=text, next_at=next_at, handled_until=until, problem="")
    return replace(service, timetable=table)


def _handle_due(
    state: ClusterState, service: Service, schedule: Schedule, now: Timestamp
) -> Service:
    """Return the service with a new run for the time that has come, or with a record why not.

    A time that is too long ago is recorded as missed. If the previous run has not ended, either the
    new run is skipped or the previous one is stopped, as the schedule says.
    """
    due_at = _timetable(service).next_at
    if due_at <= now - CATCH_UP_NS:
        reason = f"there was no leader from then until {time_text(now)}, or the clock was set"
        service = _with_run(
            service, Run(due_at=due_at, outcome="missed", ended_at=now, reason=reason)
        )
        due_at = next_time(_timetable(service).schedule, Timestamp(now - CATCH_UP_NS))
        if due_at > now:
            return service
    tasks = state.tasks_of_service(service.id)
    nodes = [state.node(task.node_id) for task in tasks if task.is_active]
    is_lost = bool(nodes) and all(node and node.status.state == "down" for node in nodes)
    if is_lost and _timetable(service).is_running:
        service = _with_result(service, "failed", now, _LOST)
    table = _timetable(service)
    if schedule.skips_running and (
        table.is_running or any(_is_inherited(service, t) for t in tasks)
    ):
        detail = _hindrance(state, service)
        reason = _shortened(f"the previous run had not ended{detail and f': {detail}'}")
        return _with_run(
            service, Run(due_at=due_at, outcome="skipped", ended_at=now, reason=reason)
        )
    if table.is_running:
        service = _with_result(service, "failed", now, "it was stopped for the next run")
    return with_new_run(service, due_at, now, by_hand=False)


# The run


def _advance(
    state: ClusterState, service: Service, now: Timestamp, new_id: NewId
) -> tuple[Service, ChangePlan]:
    """Plan the tasks of the last run, and record its end."""
    table = _timetable(service)
    job = as_job(service)
    tasks = state.tasks_of_service(service.id)
    number = table.last_started.number if table.last_started else None
    if not table.is_running and any(t.is_active and t.job_iteration == number for t in tasks):
        # The run counted as ended, but a task's node is back. So the run goes on.
        return _advance(state, _with_result(service, "running", Timestamp(0)), now, new_id)
    run = _ScheduledRun(state, job, now, new_id)
    others = [t for t in tasks if not (table.is_running and t.job_iteration == number)]
    stops = tuple(
        with_desired_state(task, TaskState.SHUTDOWN, now)
        for task in others
        if task.is_wanted and task.job_iteration != number and not _is_inherited(service, task)
    )
    if not table.is_running or not run.have_ended(others) or unmet_dependencies(state, job):
        return service, ChangePlan(update=stops, wake_at=run.wake_at)
    plan = run.plan()
    plan = replace(plan, update=(*plan.update, *stops))
    # after an election the nodes register one by one
    is_early = job.spec.is_global and any(
        node.status.state == "unknown" for node in fitting_nodes(state, job)
    )
    if run.is_active or plan.wake_at is not None or is_early:
        return _with_result(service, "running", Timestamp(0), _failed_attempt(service, tasks)), plan
    failure = run.failure()
    return _with_result(service, "failed" if failure else "completed", now, failure), plan


def _failed_attempt(service: Service, tasks: Iterable[Task]) -> str:
    """Describe the newest failure of a task in the last run; "" if there is none."""
    failed = (t.status for t in tasks if t.job_iteration == service.job_iteration and is_attempt(t))
    last = max((one for one in failed if one.error), key=lambda one: one.timestamp, default=None)
    return _shortened(f"an attempt failed: {last.error}") if last else ""


def _is_inherited(service: Service, task: Task) -> bool:
    """Whether a task was started before the cluster took the schedule over, and may go on."""
    is_before = _timetable(service).last_started is None
    return is_before and task.is_active and task.spec_version == service.spec_version


class _ScheduledRun(JobRun):
    """The iteration of a job that a deployment neither stops nor repeats."""

    @property
    def is_active(self) -> bool:
        """Whether a task is wanted and has not ended, after `plan`."""
        return any(slot.active for slot in self._slots.values())

    @property
    def wake_at(self) -> Timestamp | None:
        """When to ask `have_ended` again."""
        return min(self._reconciler.wake_times, default=None)

    def have_ended(self, others: list[Task]) -> bool:
        """Whether the tasks of earlier runs have stopped, or should have by now."""
        return self._reconciler.have_ended(Slot(0, others))

    def failure(self) -> str:
        """Return why the run has failed, "" if it has not."""
        for slot in self._slots.values():
            task = slot.latest
            if task is None or any(t.status.state is TaskState.COMPLETE for t in slot.tasks):
                continue
            node = self._state.node(task.node_id)
            reason = task.status.error or "its task was stopped"
            if self._reconciler.is_lost(task) and not task.status.state.is_terminal:
                reason = _LOST
            return _shortened(f"{reason} (on {node.shown_name})" if node else reason)
        return "" if any(slot.tasks for slot in self._slots.values()) else "no node suits it"

    def _reconcile(self, slot: Slot, *, may_create: bool = True) -> None:
        reconciler = self._reconciler
        for task in slot.active:  # a task that was only prepared is replaced under any policy
            if task.desired_state is TaskState.READY and self._is_gone(task):
                slot.set_desired(task, TaskState.REMOVE, self._now)
                slot.stored = tuple(slot.tasks)
        if self._awaits_node(slot):
            return
        last = slot.latest
        if last is not None and self._may_have_begun_outdated(last):
            state = last.status.state
            if self._is_gone(last) or (state.is_terminal and state is not TaskState.COMPLETE):
                slot.set_desired(last, TaskState.SHUTDOWN, self._now)
            return
        reconciler.only_prepares = not any(
            task.status.state >= TaskState.READY and not reconciler.is_stale(task)
            for task in slot.active
        )
        super()._reconcile(slot, may_create=may_create)

    def _stop_on_node(self, slot: Slot) -> None:
        if not self._awaits_node(slot):
            super()._stop_on_node(slot)

    def _may_have_begun_outdated(self, task: Task) -> bool:
        """Whether a task may have begun its work with earlier settings, and so is not replaced."""
        if task.desired_state is TaskState.READY:
            return False
        return task.spec_version != self._service.spec_version or self._reconciler.is_outdated(task)

    def _is_gone(self, task: Task) -> bool:
        return self._reconciler.is_lost(task) or self._reconciler.is_on_drained_node(task)

    def _awaits_node(self, slot: Slot) -> bool:
        """Whether the slot must wait for a node that is down; if so, a wake time is added.

        Only that node knows whether the task has run, and its restart policy forbids a second run.
        """
        for task in slot.active:
            node = self._state.node(task.node_id)
            if node and node.status.state == "down" and policy_of(task).condition == "none":
                until = after(node.status.since, CATCH_UP_NS)
                if until > self._now and node.spec.availability != "drain":
                    self._reconciler.wake_times.append(until)
                    return True
        return False

    def _is_active(self, slot: Slot) -> bool:
        return super()._is_active(slot) and bool(slot.active or self._reconciler.wake_times)

    def _end_earlier_iteration(self, slot: Slot) -> None:
        """Leave earlier runs to `_advance`, which keeps their tasks for their logs."""


def _with_result(service: Service, outcome: Outcome, at: Timestamp, reason: str = "") -> Service:
    """Return the service with this outcome of its last run; "running" means it has not ended."""
    run = _timetable(service).last_started
    assert run is not None
    return _with_run(service, replace(run, outcome=outcome, ended_at=at, reason=reason))


def _with_run(service: Service, run: Run) -> Service:
    return replace(service, timetable=_timetable(service).with_run(run))


def _timetable(service: Service) -> Timetable:
    assert service.timetable is not None
    return service.timetable


def _shortened(reason: str) -> str:
    """Shorten a reason in the middle, as the cause and the advice are at its end."""
    text = str(redacted(reason))
    if len(text) <= _MAX_REASON:
        return text
    head = f"{text[:_REASON_HEAD]}..."
    tail_length = _MAX_REASON - len(head)
    return head + text[-tail_length:]
