"""Decides whether a deployment has failed, from the facts of `rollout_rules`.

- A service that is not done has failed when an update stopped or went back, when a task cannot run,
  when one slot has failed three times or has used up its attempts, when a new task stays unhealthy,
  or when a task has found no node for ten seconds.
- The deployment has failed too when it waits only for services whose tasks exit with 0 at once and
  are started again, and that has happened three times since all other services run.
- The deployment has succeeded when all services have been done for the requested time, which is at
  least five seconds once a task has failed.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from stack.engine_api.broken_checks import is_broken_check
from stack.engine_api.docker_phrases import UNHEALTHY
from stack.engine_api.phrases import NOT_HEALTHY_YET
from stack.engine_api.rollout_rules import (
    MOST_CRASHES,
    RESTART_DELAY_S,
    STEADY_AFTER_FAILURE_S,
    UNPLACED_S,
    UPDATING,
    Failure,
    ServiceFacts,
    TaskFacts,
)

_BRIEF_RUN_REMEDY: Final = (
    'a job needs restart: "no" or the restart condition none, and a server must stay in the '
    "foreground"
)

_LEFT_RUNNING: Final = (
    "its container was left running and may still be working: deploy again to wait for it"
)
_INTERRUPTED: Final = "{} stops its container, which may still have been working"


def find_failure(service: ServiceFacts, *, is_atomic: bool = False) -> Failure | None:
    """Return why a service will not come to run, None while it may, or if it does."""
    if service.is_done:
        return None
    if service.stopped and not (service.is_judged_by_cluster and service.update in UPDATING):
        what = "the update failed" if is_atomic else service.stopped  # it does not stay paused
        failure = _failed(service, what, service.culprits)
        fate = _fate_of_start(service.culprits, is_atomic=is_atomic)
        return failure._replace(reason=failure.reason + fate)
    if not service.is_judged_by_cluster:
        if service.hopeless:
            return _failed(service, "a task cannot run", service.hopeless)
        if service.crashes >= MOST_CRASHES:
            return _failed(service, f"a task failed {service.crashes} times", service.failed)
        if service.given_up:
            return _failed(service, "a task failed and is not started again", service.given_up)
    if service.is_unplaced and service.unplaced_s >= UNPLACED_S:
        tasks = service.unplaced
        return Failure(
            kind="unschedulable",
            reason=f"{service.name}: {tasks[0].error if tasks else 'no node fits its placement'}",
            task_id=tasks[0].id if tasks else "",
        )
    return None


def find_unhealthy(service: ServiceFacts, began_s: float, now_s: float) -> Failure | None:
    """Return the failure of a service with a task that has not recovered by its deadline."""
    deadlines = recovery_deadlines(service, began_s)
    overdue = [task for task, deadline_s in deadlines.items() if deadline_s <= now_s]
    return _failed(service, "a task stays unhealthy", overdue) if overdue else None


def recovery_deadlines(service: ServiceFacts, began_s: float) -> dict[TaskFacts, float]:
    """Return when each unhealthy task fails a deployment that began at `began_s`.

    A task may recover for as long as it would take to restart it and to see it fail `MOST_CRASHES`
    times. It gets no time if its predecessor was replaced for the same reason.

    Two kinds of tasks have until the timeout, unless their check cannot run at all. One is still
    starting and has data, which it may be importing. The other is older than the deployment, which
    may be its cure.
    """
    if service.is_done or service.stopped:
        return {}
    recent = (task for task in service.tasks if task.is_present and task.since_s >= began_s)
    replaced = {one.place for one in recent if one.state == "shutdown" and UNHEALTHY in one.error}
    deadlines = {}
    for task in service.unhealthy:
        check = task.failed_check
        assert check is not None
        is_starting = task.state == "starting"
        is_patient = task.since_s < began_s or (is_starting and check.has_data)
        if is_starting and is_broken_check(task.error):
            recovery_s = (MOST_CRASHES - 1) * RESTART_DELAY_S
        elif is_patient:
            continue
        elif task.place in replaced:
            recovery_s = 0
        else:
            recovery_s = (MOST_CRASHES - 1) * (RESTART_DELAY_S + check.lead_s)
        deadlines[task] = max(check.since_s, began_s) + recovery_s
    return deadlines


def find_restart_loop(services: Sequence[ServiceFacts]) -> tuple[ServiceFacts, Failure] | None:
    """Return a service that keeps exiting with 0 at once, if the deployment waits for no other.

    A program may exit for as long as another service is missing. So only those exits count that
    came after the start of all services that are done.
    """
    left = [service for service in services if not service.is_done]
    if not all(service.brief_runs and not service.is_judged_by_cluster for service in left):
        return None
    steady = (service for service in services if service.is_done and not service.brief_runs)
    started = (task.since_s for service in steady for task in service.tasks if task.is_present)
    ready_s = max(started, default=0.0)
    for service in left:
        runs = [task for task in service.brief_runs if task.since_s >= ready_s]
        if len(runs) >= MOST_CRASHES:
            summary = f"a task ended at once with exit code 0, {len(runs)} times in a row"
            reason = f"{service.name}: {summary}: {_BRIEF_RUN_REMEDY}"
            return service, Failure(kind="failed", reason=reason, task_id=runs[-1].id)
    return None


def time_out(
    left: Sequence[ServiceFacts], timeout_s: float, lines: Iterable[str], *, is_atomic: bool = False
) -> Failure:
    """Return the failure of a deployment whose time is over.

    `left` are the services that are not done, and `lines` say the state of each.
    """
    culprits = [task.id for one in left for task in (*one.faulty, *one.failed, *one.unplaced)]
    fates = (_fate_of_start(one.unhealthy, is_atomic=is_atomic) for one in left)
    lines = (line + fate for line, fate in zip(lines, fates, strict=True))
    return Failure(
        kind="unschedulable" if all(one.is_unplaced for one in left) else "timed out",
        reason="; ".join((f"not running after {timeout_s:g} s", *lines)),
        task_id=culprits[-1] if culprits else "",
    )


def required_steady_s(stable_s: float, services: Iterable[ServiceFacts]) -> float:
    """Return for how many seconds all tasks must have run; `stable_s` is what was requested."""
    has_failures = any(service.failed for service in services)
    return max(stable_s, STEADY_AFTER_FAILURE_S) if has_failures else stable_s


def _failed(service: ServiceFacts, summary: str, culprits: Sequence[TaskFacts]) -> Failure:
    """Return a failure that blames the newest of some tasks, and quotes its error."""
    error = service.error_of(culprits[-1]) if culprits else ""
    reason = f"{service.name}: {summary}"
    if error and error not in summary:
        reason += f": {error}"
    return Failure(kind="failed", reason=reason, task_id=culprits[-1].id if culprits else "")


def _fate_of_start(tasks: Sequence[TaskFacts], *, is_atomic: bool) -> str:
    """Return a clause on what becomes of the newest task, if that was still starting; else ""."""
    if not tasks or not NOT_HEALTHY_YET.begins(tasks[-1].error):
        return ""
    task = tasks[-1]
    if is_broken_check(task.error):
        return ""
    if is_atomic or not task.is_present:
        return f"; {_INTERRUPTED.format('the rollback')}"
    if not task.is_wanted:  # the old task of its slot goes on
        return f"; {_INTERRUPTED.format('the pause')}"
    return f"; {_LEFT_RUNNING}"
