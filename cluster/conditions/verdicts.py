"""Decides how a wait for services ends: that of the leader for a deployment, or that of a command.

- A service that is not done has failed when its update has stopped or gone back, when a task cannot
  run, when one place has failed three times or has used up its attempts, when a new task stays
  unhealthy, or when a task has found no node for ten seconds.
- The wait has failed too when only services are left whose tasks exit with 0 at once and are
  started again, and that has happened three times since all other services run.
- It has succeeded when all services have been done for the requested time, which is at least five
  seconds once a task has failed. A deployment fails then if a domain only redirects to itself.

`progress` counts the tasks, and `cluster.commands.deployments.rollouts` carries out what follows.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from cluster.conditions import task_signs
from cluster.conditions.condition import NOT_COMPLETED
from cluster.conditions.faults import fault_of
from cluster.conditions.progress import Progress, Window
from cluster.model.ids import TaskId
from cluster.model.services.service import Service
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS, DurationNs, Timestamp, after
from cluster.orchestrator.update_failures import (
    failed_after_early_check,
    failed_at,
    policy_in_force,
)
from cluster.store.state import ClusterState
from stack.engine_api.extensions import routes_of
from stack.engine_api.proxy import LOOP_REMEDY
from stack.engine_api.rollout_rules import (
    COMPLETED_FOR_GOOD,
    MOST_CRASHES,
    RESTART_DELAY_S,
    RolloutFailure,
    awaited_services,
)

UNPLACED_NS: Final = 10 * SECOND_NS
"""How long a task may find no node."""

STEADY_AFTER_FAILURE_NS: Final = 5 * SECOND_NS
"""How long all tasks must run once one of them has failed."""

NEW_DOMAIN_WAIT_NS: Final = 30 * SECOND_NS
"""Most servers listen within this time after their start."""

_MAX_JOB_NS: Final = 3600 * SECOND_NS
"""A task that has run longer is taken for a server, so that not every deployment names it."""

_LEFT_RUNNING: Final = (
    "its container was left running and may still be working: deploy again to wait for it"
)
_STOP_FIRST: Final = (
    "if it cannot run beside its old container, write `order: stop-first` in deploy.update_config"
)
_INTERRUPTED: Final = "{} stops its container, which may still have been working"


class Wait(NamedTuple):
    """A wait for services; `steady_since` is that of the last `Undecided`.

    Attributes:
        with_new_domains: the services whose domains must answer although they never have.
        tries_new_domains: those of other services get `NEW_DOMAIN_WAIT_NS`, and then a warning.
        excused: services that failed before. Their failure waits for the outcome of the others.
        undoes_all: any failure rolls all services back, so none is given time to roll back itself.
    """

    window: Window
    began_at: Timestamp
    timeout_ns: DurationNs
    stable_ns: DurationNs = 0
    steady_since: Timestamp = Timestamp(0)
    with_new_domains: frozenset[str] = frozenset()
    tries_new_domains: bool = False
    excused: frozenset[str] = frozenset()
    undoes_all: bool = False


class Succeeded(NamedTuple):
    """All services have run as requested for long enough."""


class Undecided(NamedTuple):
    """The outcome is still open.

    Attributes:
        steady_since: since when all tasks run, 0 if they do not.
        wake_at: when to decide again if nothing changes before.
    """

    steady_since: Timestamp
    wake_at: Timestamp


class Failure(NamedTuple):
    """Why a wait has failed, with the services and the task that are to blame.

    Attributes:
        undone_reason: replaces `reason` if the leader rolls these services back for it.
        is_rolled_back: the service has rolled its update back by itself.
    """

    kind: RolloutFailure
    reason: str
    undone_reason: str
    services: tuple[str, ...]
    task_id: TaskId = TaskId("")
    is_rolled_back: bool = False


Verdict = Succeeded | Failure | Undecided


def progress_in(
    state: ClusterState, services: Iterable[Service], wait: Wait, now: Timestamp
) -> list[Progress]:
    """Return the progress of the services of a wait, sorted by name."""
    services = sorted(services, key=lambda service: service.spec.name)
    awaited = awaited_services(service.spec.labels for service in services)
    found = []
    for service in services:
        name = service.spec.name
        needs_new = name in wait.with_new_domains or _may_yet_listen(state, service, wait, now)
        found.append(
            Progress(
                state, service, wait.window, needs_new_domains=needs_new, is_awaited=name in awaited
            )
        )
    return found


def judge(services: Sequence[Progress], wait: Wait, now: Timestamp) -> Verdict:
    """Return the outcome of a wait so far."""
    left = [service for service in services if not service.is_done]
    judged = [service for service in left if service.name not in wait.excused]
    if all(service.unmet_dependencies for service in judged):
        judged = left
    for service in judged:
        if failure := _failure(service, wait, now) or _unhealthy(service, wait, now):
            return failure
    if failure := _restart_loop(services, wait):
        return failure
    since = Timestamp(0)
    if all(service.is_filled for service in services):
        failures = (task.status.timestamp for service in services for task in service.failed)
        since = max([wait.steady_since or now, *failures])
    if not left:
        steady_at = _steady_at(services, since, wait)
        if now < steady_at:
            return Undecided(since, steady_at)
        return _redirect_loop(services, wait) or Succeeded()
    deadline = after(wait.began_at, wait.timeout_ns)
    if now >= deadline:
        return _time_out(left, wait)
    unplaced = (_unplaced_until(service, wait) for service in left if service.is_unplaced)
    recoveries = (at for service in left for _, at in _recovery_deadlines(service, wait))
    return Undecided(since, min(at for at in (deadline, *unplaced, *recoveries) if at > now))


def late_failure(
    state: ClusterState, service: Service, wait: Wait, now: Timestamp
) -> Failure | None:
    """Return why a wait fails after all that has succeeded at its `steady_since`.

    That concerns tasks that had passed only an early health check, which the agent runs before the
    engine's first one is due.
    """
    failed = [
        task
        for task in state.tasks_of_service(service.id)
        if wait.began_at <= task.meta.created_at <= wait.steady_since < failed_at(task)
        and now < after(failed_at(task), wait.timeout_ns)
        and failed_after_early_check(service, task)
    ]
    if not failed:
        return None
    progress = Progress(state, service, wait.window)
    if failure := None if progress.is_done else _failure(progress, wait, now):
        return failure
    # A new service has no update that could fail, and its unhealthy tasks do not crash.
    unhealthy = [task for task in failed if task.status.failed_check is not None]
    if len(unhealthy) <= policy_in_force(service).max_failure_ratio * (progress.wanted or 0):
        return None
    return _blaming(progress, "a new task has turned unhealthy", unhealthy)


def reservations(state: ClusterState, services: Sequence[Progress], now: Timestamp) -> list[str]:
    """Return warnings about the sites that may not serve although a wait has succeeded."""
    warnings = []
    for waited in services:
        name = waited.name
        progress = Progress(state, waited.service, waited.window, needs_new_domains=True)
        fault = fault_of(state, waited.service, now) if progress.domains else None
        if fault is not None and fault.code == "dependency":
            warnings.append(f"{name} {fault.summary}; {fault.remedy}")
        if silent := progress.silent:
            warnings.append(
                f"{name}: {progress.error_of(silent[-1])}; unless it is still starting, check the "
                f"port in x-stack.http, and `stack logs {name}`"
            )
    return warnings


def unawaited_jobs(services: Iterable[Progress], now: Timestamp) -> list[str]:
    """Return the services that may be jobs, and still run when a deployment has succeeded.

    A deployment waits for the end of a service only if the files say that it ends. A restart policy
    does not say so, because servers and workers have ``restart: "no"`` or ``on-failure`` too.
    """
    return [
        service.name
        for service in services
        if _may_be_running_job(service) and now - _newest_start(service) < _MAX_JOB_NS
    ]


def _may_yet_listen(state: ClusterState, service: Service, wait: Wait, now: Timestamp) -> bool:
    """Whether a service's new domains are still tried; a restart does not prolong that."""
    if not wait.tries_new_domains or now >= after(wait.began_at, wait.timeout_ns):
        return False
    tasks = state.tasks.each("service", service.id)
    own = (task for task in tasks if task.is_active or task.meta.created_at >= wait.began_at)
    first_start = min(filter(None, (task.running_since for task in own)), default=now)
    return now < after(first_start, NEW_DOMAIN_WAIT_NS)


def _failure(service: Progress, wait: Wait, now: Timestamp) -> Failure | None:
    """Return why a service that is not done will not come to run, None while it may."""
    if _rolls_back_by_itself(service, wait):
        return _without_node(service, wait, now)
    if service.stopped:
        culprits = service.culprits
        left = _blaming(service, service.stopped, culprits)
        undone = _blaming(service, "the update failed", culprits)  # it does not stay paused
        return left._replace(
            reason=left.reason + _fate_of_start(service, culprits, is_undone=False),
            undone_reason=undone.reason + _fate_of_start(service, culprits, is_undone=True),
            is_rolled_back=service.update == "rollback_completed",
        )
    if service.hopeless:
        return _blaming(service, "a task cannot run", service.hopeless)
    if service.crashes >= MOST_CRASHES:
        return _blaming(service, f"a task failed {service.crashes} times", service.failed)
    if service.given_up:
        return _blaming(service, "a task failed and is not started again", service.given_up)
    return _without_node(service, wait, now)


def _rolls_back_by_itself(service: Progress, wait: Wait) -> bool:
    """Whether the orchestrator rolls a failing update back, so that its end is worth the wait."""
    config = service.service.spec.update_config
    would = config is not None and config.failure_action == "rollback"
    will = would and service.service.previous_spec is not None and service.update == "updating"
    return not wait.undoes_all and (will or service.update == "rollback_started")


def _without_node(service: Progress, wait: Wait, now: Timestamp) -> Failure | None:
    if not service.is_unplaced or now < _unplaced_until(service, wait):
        return None
    summary = "" if service.unplaced else "no node fits its placement"
    return _blaming(service, summary, service.unplaced)._replace(kind="unschedulable")


def _unplaced_until(service: Progress, wait: Wait) -> Timestamp:
    created_at = min((task.meta.created_at for task in service.unplaced), default=Timestamp(0))
    return after(max(wait.began_at, created_at), UNPLACED_NS)


def _unhealthy(service: Progress, wait: Wait, now: Timestamp) -> Failure | None:
    overdue = [task for task, deadline in _recovery_deadlines(service, wait) if deadline <= now]
    return _blaming(service, "a task stays unhealthy", overdue) if overdue else None


def _recovery_deadlines(service: Progress, wait: Wait) -> Iterator[tuple[Task, Timestamp]]:
    """Yield when each unhealthy task of a service that is not done fails the wait.

    A task may recover for as long as it would take to restart it and to see it fail `MOST_CRASHES`
    times. It gets no time if its predecessor was replaced for the same reason.

    Two kinds of tasks have until the timeout, unless their check cannot run at all. One is still
    starting and has data, which it may be importing. The other is older than the wait, whose change
    may be its cure.
    """
    stopped = (task for task in service.present if task.status.state is TaskState.SHUTDOWN)
    lately = (task for task in stopped if task.status.timestamp >= wait.began_at)
    replaced = {task.place for task in lately if task_signs.has_turned_unhealthy(task)}
    delay_ns = round(RESTART_DELAY_S * SECOND_NS)
    for task in () if service.stopped else service.unhealthy:
        check = task.status.failed_check
        assert check is not None
        is_starting = task.status.state is TaskState.STARTING
        if is_starting and task_signs.has_broken_check(task):
            recovery_ns = (MOST_CRASHES - 1) * delay_ns
        elif task.status.timestamp < wait.began_at or (is_starting and check.has_data):
            continue
        elif task.place in replaced:
            recovery_ns = 0
        else:
            recovery_ns = (MOST_CRASHES - 1) * (delay_ns + check.lead_ns)
        yield task, after(max(task.health_changed_at, wait.began_at), recovery_ns)


def _restart_loop(services: Sequence[Progress], wait: Wait) -> Failure | None:
    """Return the failure of a service that keeps exiting with 0 at once, if no other is left.

    A program may exit for as long as another service is missing. So only those exits count that
    came after the start of all services that are done.
    """
    left = [service for service in services if not service.is_done]
    if not all(service.brief_runs and not _rolls_back_by_itself(service, wait) for service in left):
        return None
    steady = (service for service in services if service.is_done and not service.brief_runs)
    ready_at = max((t.status.timestamp for service in steady for t in service.present), default=0)
    for service in left:
        runs = [task for task in service.brief_runs if task.status.timestamp >= ready_at]
        if len(runs) >= MOST_CRASHES:
            summary = (
                f"a task ended at once with exit code 0, {len(runs)} times in a row: a job needs"
                ' restart: "no" or the restart condition none, and a server must stay in the'
                " foreground"
            )
            return _blaming(service, summary, runs)
    return None


def _redirect_loop(services: Sequence[Progress], wait: Wait) -> Failure | None:
    """Return the failure of a site that only redirects; a way back or a restart is not to blame."""
    is_deployment = not (wait.tries_new_domains or wait.window.is_way_back)
    for service in services:
        if service.looping_domains and (is_deployment or service.name in wait.with_new_domains):
            summary = f"{service.looping_domains[0]} only redirects to itself: {LOOP_REMEDY}"
            return _blaming(service, summary, ())
    return None


def _steady_at(services: Sequence[Progress], since: Timestamp, wait: Wait) -> Timestamp:
    """Return when services that are done have run for long enough; what has crashed may again."""
    times = [after(since, wait.stable_ns)]
    for service in services:
        if any(task.status.state is TaskState.FAILED for task in service.present):
            start = since if service.failed else min(since, _newest_start(service) or since)
            times.append(after(start, STEADY_AFTER_FAILURE_NS))
    return max(times)


def _time_out(left: Sequence[Progress], wait: Wait) -> Failure:
    def reason(*, is_undone: bool) -> str:
        lines = (
            _progress_line(service)
            + _fate_of_start(service, service.unhealthy, is_undone=is_undone)
            for service in left
        )
        return "; ".join((f"not running after {wait.timeout_ns / SECOND_NS:g} s", *lines))

    culprits = [t.id for service in left for t in _blamed(service)]
    return Failure(
        kind="unschedulable" if all(service.is_unplaced for service in left) else "timed out",
        reason=reason(is_undone=False),
        undone_reason=reason(is_undone=True),
        services=tuple(service.name for service in left),
        task_id=culprits[-1] if culprits else TaskId(""),
    )


def _blamed(service: Progress) -> list[Task]:
    """Return the tasks that keep a service from being done, the most telling one last."""
    if service.stopped:
        return service.culprits
    waiting = [task for task in service.waiting if task.status.error]
    return [*waiting, *service.faulty, *service.failed, *service.unplaced]


def _progress_line(service: Progress) -> str:
    wanted = "?" if service.wanted is None else service.wanted
    verb = "completed" if service.is_job else "running"
    if service.former and not service.is_filled:
        verb = "updated" if service.filled else "updated, the old version still runs"
    details = [service.stopped, _error_of_last(service, _blamed(service))]
    if service.is_up:
        details = [NOT_COMPLETED]
    elif unmet := service.unmet_dependencies:
        details = [f"waits for {', '.join(unmet)}"]
    return ": ".join(filter(None, (service.name, f"{service.filled}/{wanted} {verb}", *details)))


def _blaming(service: Progress, summary: str, culprits: Sequence[Task]) -> Failure:
    """Return a failure that blames the last of some tasks, and quotes its error."""
    reason = ": ".join(filter(None, (service.name, summary, _error_of_last(service, culprits))))
    task_id = culprits[-1].id if culprits else TaskId("")
    return Failure("failed", reason, reason, (service.name,), task_id)


def _error_of_last(service: Progress, tasks: Sequence[Task]) -> str:
    if not tasks:
        return ""
    error = service.error_of(tasks[-1])
    return f"{error}; {_STOP_FIRST}" if service.was_second_by_default(tasks[-1]) else error


def _fate_of_start(service: Progress, tasks: Sequence[Task], *, is_undone: bool) -> str:
    """Return a clause on what becomes of the last task, if that was still starting; else ""."""
    if not tasks:
        return ""
    task = tasks[-1]
    if not task_signs.has_never_passed(task) or task_signs.has_broken_check(task):
        return ""
    if is_undone or not service.is_present(task):
        return f"; {_INTERRUPTED.format('the rollback')}"
    if not task.is_wanted:  # the old task of its slot goes on
        return f"; {_INTERRUPTED.format('the pause')}"
    return f"; {_LEFT_RUNNING}"


def _may_be_running_job(service: Progress) -> bool:
    """Whether a service runs, may end for good, and has no port, domain or health check.

    One without a restart policy counts only if an earlier task of it has completed for good.
    """
    spec = service.service.spec
    has_check = spec.task_template.container.has_own_check
    was_job = any(task.status.message == COMPLETED_FOR_GOOD for task in service.tasks)
    may_end = service.may_end or (was_job and spec.task_template.restart_policy is None)
    is_server = has_check or spec.ports or routes_of(spec.labels)
    return may_end and service.is_unfinished and not is_server


def _newest_start(service: Progress) -> Timestamp:
    return max((task.running_since for task in service.started), default=Timestamp(0))
