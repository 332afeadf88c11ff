"""Counts the tasks of a service that work, and sorts the others by what has become of them.

`condition` and `verdicts` conclude from that. Only stored objects are read, so that every manager
finds the same.

A task's *place* is the slot or node that it fills. A task is *present* if it was made from the
service's present spec, and *new* if it is no part of the history before the `Window`. A running
task fills no place while it is unhealthy, or *silent*: the port of a domain is not open.
"""

from collections import Counter
from collections.abc import Callable, Iterable
from functools import cached_property
from itertools import takewhile
from typing import Final, NamedTuple

from cluster.conditions import task_signs
from cluster.locality.update_order import starts_first_by_default
from cluster.model.ids import TaskId
from cluster.model.services.service import RestartPolicy, Service
from cluster.model.stack import stack_of
from cluster.model.tasks.task import Task, creation_order
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS, Timestamp
from cluster.orchestrator.dependencies import unmet_dependencies
from cluster.orchestrator.outdated_tasks import present_tasks
from cluster.orchestrator.scheduled_services import is_scheduled
from cluster.orchestrator.update_failures import (
    failed_at,
    is_in_progress,
    is_paused,
    policy_in_force,
)
from cluster.store.outages import is_lost
from cluster.store.service_domains import DomainFacts, domains_of, looping_domains
from cluster.store.state import ClusterState
from stack.engine_api.docker_phrases import DUE_TO_TASK
from stack.engine_api.rollout_rules import (
    COMPLETED_FOR_GOOD,
    REJECTED_BY_ENFORCER,
    STOPPED_FROM_OUTSIDE,
    UPDATING,
)

RECENT_MINUTES: Final = 10
"""For so long a task's failure counts, even if its replacement runs."""

PORT_CLOSED: Final = "accepts no connections on port "

_GIVEN_UP: Final = "if that port is closed for good, removing the domain ends the wait"
_NEEDED: Final = "it has listened before, and a service with a domain depends on it or calls it"

BRIEF_RUN_NS: Final = 5 * SECOND_NS
"""A task that exits this soon after it could start would never count as running steadily."""

_EARLY_FAILURE_NS: Final = 30 * SECOND_NS
"""A task that fails so soon after it could start has failed at its start."""

_NO_LOOP: Final = (COMPLETED_FOR_GOOD, STOPPED_FROM_OUTSIDE)
_STARTED: Final = (TaskState.STARTING, TaskState.RUNNING)
_STOPPED: Final = {
    "paused": "the update is paused",
    "rollback_started": "the update is being rolled back",
    "rollback_paused": "the rollback is paused",
    "rollback_completed": "the update was rolled back",
}


class Window(NamedTuple):
    """Says which ends of tasks and updates count: those from `since` on.

    Attributes:
        is_watched: a command waits for the outcome. Otherwise the window shows the present, in
            which a paused update and the last task of a place count however old they are.
        is_way_back: a service may begin its own rollback in the very step in which its stack goes
            back. That rollback belongs to the failed deployment, and is no failure of the way back.
    """

    since: Timestamp
    is_watched: bool = True
    is_way_back: bool = False


def recent(now: Timestamp) -> Window:
    """Return the window that shows the present."""
    return Window(Timestamp(now - RECENT_MINUTES * 60 * SECOND_NS), is_watched=False)


def after_history(state: ClusterState, services: Iterable[Service]) -> Timestamp:
    """Return the `since` of a window that begins now; the clock of a follower may be off."""
    times = [0]
    for service in services:
        tasks = state.tasks.each("service", service.id)
        times += (task.status.timestamp for task in tasks if task.status.state.is_terminal)
        if service.update_status is not None:
            times.append(service.update_status.since)
    return Timestamp(max(times) + 1)


class Progress:
    """The tasks of one service at one moment.

    Attributes:
        tasks: the oldest first. The runs of a schedule or of a skipped job are left out.
        is_awaited: another service depends on its completion.
    """

    def __init__(
        self,
        state: ClusterState,
        service: Service,
        window: Window,
        *,
        needs_new_domains: bool = False,
        is_awaited: bool = False,
    ) -> None:
        """Domains that have never answered count only with `needs_new_domains`."""
        self.service = service
        self.name = service.spec.name
        self.window = window
        self.is_awaited = is_awaited
        self.is_scheduled = is_scheduled(state, service)
        self.is_job = service.spec.is_job and not self.is_scheduled
        self.policy = service.spec.task_template.restart_policy or RestartPolicy()
        self.domains = [
            domain
            for domain in domains_of(state, service)
            if domain.has_answered or needs_new_domains
        ]
        self.looping_domains = looping_domains(state, service)
        self._state = state
        has_tasks = not (self.is_scheduled or service.is_skipped)
        stored = state.tasks.each("service", service.id) if has_tasks else ()
        self.tasks = sorted(stored, key=creation_order)
        self._present_ids = {task.id for task in present_tasks(state, service)}
        self.present = list(filter(self.is_present, self.tasks))

    def is_present(self, task: Task) -> bool:
        """Whether a task was made from the service's present spec."""
        return task.id in self._present_ids

    # -- counts ------------------------------------------------------------------------------

    @cached_property
    def wanted(self) -> int | None:
        """How many places are to have a task; None if a global service has none yet."""
        spec = self.service.spec
        if self.is_scheduled:
            return 0
        if not spec.is_global:
            return spec.total_completions if spec.is_job else spec.replicas
        places = {t.place for t in (self.present if spec.is_job else self.tasks) if t.is_wanted}
        if not spec.is_job:  # a node on which its task has ended for good still counts
            ends = {
                "none": (TaskState.COMPLETE, TaskState.FAILED),
                "on-failure": (TaskState.COMPLETE,),
            }.get(self.policy.condition, ())
            places |= {task.place for task in self.present if task.status.state in ends}
        return len(places) if places or spec.is_stopped or self.service.is_skipped else None

    @cached_property
    def filled(self) -> int:
        """How many places have a task that works, or that has completed for good."""
        running = (task for task in self.started if task.status.state is TaskState.RUNNING)
        working = {task.place for task in running if not self.is_faulty(task)}
        return len(self._completed) if self.is_job else len(working | self._completed)

    @property
    def former(self) -> int:
        """How many tasks of an earlier spec still run; those of a lost node only seem to."""
        running = (task for task in self.tasks if task.status.state is TaskState.RUNNING)
        return sum(not (self.is_present(task) or is_lost(self._state, task)) for task in running)

    @property
    def is_filled(self) -> bool:
        """Whether all that is wanted runs or has completed."""
        return self.wanted is not None and self.filled >= self.wanted

    @property
    def is_up(self) -> bool:
        """Whether it is filled, and no update is under way or has failed."""
        return self.is_filled and not self.stopped and self.update not in UPDATING

    @property
    def is_done(self) -> bool:
        """Whether it is up, and has completed if that is awaited."""
        return self.is_up and not (self.is_awaited and self.may_end and self.is_unfinished)

    @property
    def may_end(self) -> bool:
        """Whether its spec says that a task is not replaced once it has completed."""
        return self.is_job or self.policy.condition in {"none", "on-failure"}

    @property
    def is_unfinished(self) -> bool:
        """Whether one of its places has no task that has completed for good."""
        return len(self._completed) < (self.wanted or 0)

    @property
    def has_completed(self) -> bool:
        """Whether it is done, and all its tasks have ended well: a job, or another one-shot."""
        return self.is_done and (self.is_job or (bool(self.wanted) and not self.is_unfinished))

    @cached_property
    def unmet_dependencies(self) -> list[str]:
        """What it waits for before it starts, as "shop_db to be healthy"."""
        is_idle = self.is_scheduled or self.service.is_skipped
        return [] if is_idle else unmet_dependencies(self._state, self.service)

    # -- its update --------------------------------------------------------------------------

    @cached_property
    def update(self) -> str:
        """The state of its update; one that is no failure of this window shows only as running."""
        status = self.service.update_status
        if status is None or self.is_scheduled or self.service.is_skipped:
            return ""
        window = self.window
        began_at = status.started_at if window.is_way_back else status.since
        counts = began_at >= window.since or not window.is_watched
        if is_paused(status):
            task = self._state.task(status.failed_task_id)
            counts |= task is not None and failed_at(task) >= window.since
        elif status.state.startswith("rollback"):
            counts &= status.is_automatic_rollback
        if status.state == "rollback_completed":  # of all history, only one that is news
            is_news = bool(status.unreported_error) and not self._is_as_deployed()
            counts &= window.is_watched and (window.since > 0 or is_news)
        if counts:
            return status.state
        return "updating" if is_in_progress(status) else ""

    @property
    def stopped(self) -> str:
        """Why its update does not go on, "" if it does."""
        status = self.service.update_status
        has_completed_early = self.update == "paused" and self.wanted and not self.is_unfinished
        if status is None or self.update not in _STOPPED or has_completed_early:
            return ""
        text = _STOPPED[self.update]
        if status.obstacle:
            text += f", not rolled back as {status.obstacle},"
        if status.failed_task_id and self.update != "rollback_completed":
            text += f" {DUE_TO_TASK} {status.failed_task_id}"
        return text

    @property
    def culprits(self) -> list[Task]:
        """The tasks that its update has stopped for; they may be of a spec that is undone."""
        status = self.service.update_status
        named = status.failed_task_id if status else ""
        new = list(filter(self._is_new, self.tasks))
        failed = [t for t in new if task_signs.has_failed(t) or _is_rejected(t)]
        undone = [t for t in new if not self.is_present(t) and task_signs.has_check_error(t)]
        return [task for task in self.tasks if task.id == named] or failed or undone

    # -- tasks that have not ended -----------------------------------------------------------

    @cached_property
    def started(self) -> list[Task]:
        """The present tasks that are starting or running, and are meant to."""
        return [task for task in self.present if task.is_wanted and task.status.state in _STARTED]

    @property
    def unhealthy(self) -> list[Task]:
        """The `started` tasks whose health check has failed."""
        return [task for task in self.started if task.status.failed_check is not None]

    @property
    def silent(self) -> list[Task]:
        """The `started` tasks that one of the domains does not reach."""
        return list(filter(self._silent_domains, self.started))

    @property
    def faulty(self) -> list[Task]:
        """The unhealthy tasks, or else the silent ones."""
        return self.unhealthy or self.silent

    def is_faulty(self, task: Task) -> bool:
        """Whether a task is unhealthy or silent."""
        return task.status.failed_check is not None or bool(self._silent_domains(task))

    @cached_property
    def unplaced(self) -> list[Task]:
        """The tasks that no node can take; those that a restore would help come last."""
        tasks = (task for task in self.present if task.is_wanted and task_signs.is_unplaced(task))
        return sorted(tasks, key=task_signs.awaits_restore)

    @property
    def is_unplaced(self) -> bool:
        """Whether a task finds no node, or no node is there for a global service."""
        return bool(self.unplaced) or (self.wanted is None and not self.unmet_dependencies)

    @property
    def waiting(self) -> list[Task]:
        """The tasks that have no node yet, or whose node says why they do not run."""
        active = (task for task in self.present if task.is_active)
        early = (task for task in active if task.status.state < TaskState.RUNNING)
        return [t for t in early if t.status.error or t.status.state <= TaskState.PENDING]

    # -- tasks that have ended ---------------------------------------------------------------

    @cached_property
    def ended(self) -> list[Task]:
        """The present and new tasks that have ended.

        What came before a stop on purpose is left out: after a restore, a task has other data.
        """
        ended = [task for task in self.present if task.status.state.is_terminal]
        stops = {task.place: task.meta.created_at for task in ended if _was_stopped(task)}
        later = (task for task in ended if task.meta.created_at >= stops.get(task.place, 0))
        return list(filter(self._is_new, later))

    @cached_property
    def failed(self) -> list[Task]:
        """The `ended` tasks that have failed."""
        return list(filter(task_signs.has_failed, self.ended))

    @property
    def crashes(self) -> int:
        """The most failed tasks in one place, with those in a row just before the window."""
        new = Counter(task.place for task in self.failed)
        return max((new[place] + self._crashes_before(place) for place in new), default=0)

    @property
    def early_crashes(self) -> int:
        """The most tasks of one place that have last failed at their start, in a row."""
        places = {task.place for task in self.present}
        return max((self._in_a_row(place, self.present) for place in places), default=0)

    @cached_property
    def hopeless(self) -> list[Task]:
        """The tasks that cannot run and are not replaced, or whose replacements cannot either."""
        attempts = self.policy.max_attempts or 0
        is_last = self.policy.condition == "none" or 0 < attempts < self.crashes

        def is_hopeless(task: Task) -> bool:
            if _is_rejected(task):
                return task.status.message != REJECTED_BY_ENFORCER
            stays_ended = self.may_end and task.status.state is TaskState.COMPLETE
            is_final = is_last or stays_ended or task.status.reason == "no-program"
            return task_signs.has_failed(task) and is_final

        return list(filter(is_hopeless, self.ended))

    @property
    def given_up(self) -> list[Task]:
        """The failed tasks of places that have used up their attempts, counting earlier ones."""
        if not self.policy.max_attempts:
            return []
        taken = {task.place for task in self.present if task.is_active} | self._completed
        by_itself = (TaskState.COMPLETE, TaskState.FAILED, TaskState.REJECTED)
        ended = [t for t in self.present if t.status.state in by_itself and t.place not in taken]
        attempts = Counter(task.place for task in ended)
        failed = (task for task in ended if task.status.state is TaskState.FAILED)
        return [task for task in failed if attempts[task.place] > self.policy.max_attempts]

    @property
    def loops(self) -> bool:
        """Whether two tasks in a row have exited with 0, and only the default restarts them."""
        if self.is_job or self.service.spec.task_template.restart_policy is not None:
            return False
        return len(_longest_series(self.present, _is_started_again)) > 1

    @property
    def brief_runs(self) -> list[Task]:
        """The latest tasks of one place that have exited with 0 at once, and were replaced."""
        if self.may_end:
            return []
        return _longest_series(
            self.ended, lambda task: _is_started_again(task) and _ran_ns(task) < BRIEF_RUN_NS
        )

    def error_of(self, task: Task) -> str:
        """Return the error of a task, with the domain that it does not serve."""
        status = task.status
        if status.port_wait_ns and task_signs.has_failed(task):
            is_crash = status.state is TaskState.FAILED
            ending = status.error if is_crash else "it ended with exit code 0"
            return f"{ending}, before it answered for {self._awaited_by(task)}"
        domains = self._silent_domains(task)
        if not domains or status.failed_check or status.state.is_terminal:
            return status.error
        address = domains[0].address
        port = domains[0].port
        if port not in status.closed_ports:
            return f"port {port} of {address} has not been checked yet"
        cause = status.error if status.reason == "port-closed" else f"{PORT_CLOSED}{port}"
        error = f"{address} does not answer: its container {cause}"
        if address == self.name:  # a backend
            return f"{error} ({_NEEDED})"
        return f"{error} ({_GIVEN_UP})" if status.open_ports and not status.busy_ports else error

    def was_second_by_default(self, task: Task) -> bool:
        """Whether a task has started beside an older one that still runs, only by default."""
        if task.status.container is None or policy_in_force(self.service).order:
            return False
        older = (one for one in self.tasks if one.meta.created_at < task.meta.created_at)
        is_second = any(one.place == task.place and one.is_serving for one in older)
        return is_second and starts_first_by_default(self._state, self.service)

    def _is_as_deployed(self) -> bool:
        """Whether it has the tasks that the newest revision of its stack asks for."""
        spec = self.service.spec
        newest = self._state.revisions_of(stack_of(spec.labels))[-1:]
        specs = (deployed for revision in newest for deployed in revision.services)
        return any((s.name, s.task_template) == (spec.name, spec.task_template) for s in specs)

    def _awaited_by(self, task: Task) -> str:
        """Name the domains for which a task has waited; an undone spec may have had other ports."""
        names = [
            f"{domain.address} on port {domain.port}" if self.is_present(task) else domain.address
            for domain in self.domains
            if domain.has_answered
        ]
        return " and ".join(names) or "its domain"

    def _silent_domains(self, task: Task) -> list[DomainFacts]:
        """Busy workers count only against a task that has yet to prove its release."""
        is_on_trial = self.window.is_watched and task.meta.created_at >= self.window.since
        busy = () if is_on_trial else task.status.busy_ports
        return [one for one in self.domains if _is_silent(task, one) and one.port not in busy]

    def _is_new(self, task: Task) -> bool:
        if task.status.timestamp >= self.window.since:
            return True
        return not self.window.is_watched and task.id in self._last_ids

    @cached_property
    def _last_ids(self) -> set[TaskId]:
        return set({task.place: task.id for task in self.tasks}.values())

    def _crashes_before(self, place: int | str) -> int:
        """Count the early failures just before the window, if the new ones have the same cause."""
        if not all(_failed_early(task) for task in self.failed if task.place == place):
            return 0
        return self._in_a_row(place, [task for task in self.present if not self._is_new(task)])

    def _in_a_row(self, place: int | str, tasks: list[Task]) -> int:
        ended = (t for t in reversed(tasks) if t.place == place and t.status.state.is_terminal)
        return sum(1 for _ in takewhile(_failed_early, ended))

    @cached_property
    def _completed(self) -> set[int | str]:
        """The places whose task has completed and is not to be replaced."""
        if self.service.is_skipped:
            return set(range(self.wanted or 0))
        complete = (task for task in self.present if task.status.state is TaskState.COMPLETE)
        well = (task for task in complete if not task_signs.has_failed(task))
        return {t.place for t in well if self.may_end or t.status.message == COMPLETED_FOR_GOOD}


def _is_silent(task: Task, domain: DomainFacts) -> bool:
    """Whether a domain's port is closed, or has changed since the node's last report.

    A report may have no ports yet, or leave out that of a domain that has never answered.
    """
    status = task.status
    if domain.has_answered and (status.open_ports or status.closed_ports):
        return domain.port not in status.open_ports
    return domain.port in status.closed_ports


def _longest_series(tasks: Iterable[Task], counts: Callable[[Task], bool]) -> list[Task]:
    """Return the most tasks of one place that have last ended in one way, in a row."""
    series: dict[int | str, list[Task]] = {}
    for task in tasks:
        if counts(task):
            series.setdefault(task.place, []).append(task)
        elif task.status.state.is_terminal:
            series.pop(task.place, None)
    return max(series.values(), key=len, default=[])


def _is_started_again(task: Task) -> bool:
    return task.status.state is TaskState.COMPLETE and task.status.message not in _NO_LOOP


def _is_rejected(task: Task) -> bool:
    return task.status.state is TaskState.REJECTED


def _was_stopped(task: Task) -> bool:
    is_unhealthy = task_signs.has_check_error(task)
    return task.status.state is TaskState.SHUTDOWN and not is_unhealthy


def _failed_early(task: Task) -> bool:
    return task.status.state is TaskState.FAILED and _ran_ns(task) < _EARLY_FAILURE_NS


def _ran_ns(task: Task) -> int:
    return task.status.timestamp - max(task.meta.created_at, task.start_after)
