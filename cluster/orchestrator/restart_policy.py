"""Decides whether a task that ended is replaced, and when its replacement may start.

The policy is Docker Swarm's: condition, delay, attempts, window. Four things differ:

* A task that was lost through no fault of its own (its node is down, removed, drained or no longer
  suitable, or its engine has stopped) is replaced without delay, and does not count as an attempt.
* Crash loops back off. The first three consecutive failures wait for the policy's delay, each
  further one twice as long as the one before, up to a minute or the policy's delay, whichever is
  longer. A failure is consecutive if the task ran for less than half a minute after its earliest
  start. A task that completes, or ran for longer, resets the count.
* In a compose file that names no delay, a task that has run for a while is replaced at once, as its
  container would be restarted under Compose.
* A service without a policy may have `MAY_COMPLETE_LABEL`. Its task is not replaced if the node has
  seen the container exit with 0 by itself, and reports that with `COMPLETED_FOR_GOOD`.

Everything is read from stored tasks, so a new leader continues where the last one stopped. The
times at which tasks ended are those of the nodes, whose clocks should agree within seconds.
"""

from collections.abc import Iterable
from typing import Final

from cluster.model.services.service import DEFAULT_RESTART_DELAY_NS, RestartPolicy
from cluster.model.spec_struct import ObjectStruct
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS, DurationNs, Timestamp, after
from stack.engine_api.rollout_rules import (
    COMPLETED_FOR_GOOD,
    LOST_WITH_ENGINE,
    REJECTED_BY_ENFORCER,
)

STABLE_NS = 30 * SECOND_NS
"""A task that ran for this long resets the count of consecutive failures."""

STARTED_WELL_NS = 10 * SECOND_NS
"""The Docker Engine restarts a container at once if it has run for this long."""

FAILURES_BEFORE_BACKOFF = 2
"""A failure after this many consecutive ones still waits for the policy's delay only."""

MAX_BACKOFF_NS = 60 * SECOND_NS
"""The longest backoff, unless the policy's delay is longer."""

MIN_BACKOFF_NS = SECOND_NS // 2
"""The value to double when the policy has no delay."""

_MOST_DOUBLINGS: Final = 16
"""The delay reaches its limit long before this; it only keeps the number small."""


class RestartDecision(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """When a replacement may start (0 for at once), and the consecutive failures before it."""

    start_after: Timestamp = Timestamp(0)
    restarts: int = 0


RESTART_NOW = RestartDecision()


def restart_after_end(
    task: Task, slot_tasks: Iterable[Task], now: Timestamp, *, is_of_compose: bool = False
) -> RestartDecision | None:
    """Decide on the replacement of a task that ended by itself; None for no replacement.

    `slot_tasks` are all stored tasks of its slot, this one included. The delay begins at `now`.
    """
    policy = policy_of(task)
    is_done = policy.condition == "on-failure" and task.status.state is TaskState.COMPLETE
    if is_done or policy.condition == "none" or _attempts_are_used_up(task, slot_tasks, policy):
        return None
    failures = 0
    wait_ns = DEFAULT_RESTART_DELAY_NS if policy.delay is None else policy.delay
    ran_ns = _ran_for_ns(task, task.status.timestamp)
    is_short = ran_ns < STABLE_NS
    has_worked = bool(task.running_since) and ran_ns >= STARTED_WELL_NS and not task.is_of_job
    is_looping = is_short and task.restarts > 0
    if is_of_compose and policy.delay is None and has_worked and not is_looping:
        wait_ns = 0
    if task.status.state is not TaskState.COMPLETE and is_short:
        wait_ns = backoff_ns(wait_ns, task.restarts)
        failures = task.restarts + 1
    return RestartDecision(start_after=after(now, wait_ns), restarts=failures)


def restart_after_loss(task: Task, now: Timestamp) -> RestartDecision | None:
    """Decide on the replacement of a task that was lost; None for no replacement.

    The replacement takes over a delay or a count of failures from the lost task.
    """
    if policy_of(task).condition == "none":
        return None
    inherits_failures = _ran_for_ns(task, now) < STABLE_NS
    inherits_delay = task.desired_state is TaskState.READY and task.start_after > now
    return RestartDecision(
        start_after=task.start_after if inherits_delay else Timestamp(0),
        restarts=task.restarts if inherits_failures else 0,
    )


def ended_by_itself(task: Task) -> bool:
    """Whether the restart policy applies to the end of the task."""
    status = task.status
    match status.state:
        case TaskState.COMPLETE | TaskState.FAILED | TaskState.REJECTED:
            return status.message not in {LOST_WITH_ENGINE, REJECTED_BY_ENFORCER}
        case TaskState.SHUTDOWN:  # on request, unless it is still wanted
            return task.is_wanted
        case _:
            return False


def policy_of(task: Task) -> RestartPolicy:
    """Return the task's restart policy; the default one if it has none."""
    is_done = task.status.message == COMPLETED_FOR_GOOD
    return task.spec.restart_policy or RestartPolicy(condition="on-failure" if is_done else "")


def backoff_ns(delay_ns: DurationNs, failures_before: int) -> DurationNs:
    """Return the delay after a failure that follows others; at least the policy's `delay_ns`."""
    if failures_before <= FAILURES_BEFORE_BACKOFF:
        return delay_ns
    step_ns = max(delay_ns, MIN_BACKOFF_NS)
    doublings = min(failures_before - FAILURES_BEFORE_BACKOFF, _MOST_DOUBLINGS)
    return max(delay_ns, min(MAX_BACKOFF_NS, step_ns << doublings))


def is_attempt(task: Task) -> bool:
    """Whether the end of the task counts against the policy's maximum of attempts."""
    return task.status.state is not TaskState.SHUTDOWN and ended_by_itself(task)


def _attempts_are_used_up(task: Task, slot_tasks: Iterable[Task], policy: RestartPolicy) -> bool:
    """Whether the slot has used all its restarts. The first start does not count as an attempt."""
    if not policy.max_attempts:
        return False
    # relative to the task's end, so that the result does not change with time
    since = task.status.timestamp - policy.window if policy.window else 0
    ended = sum(
        1
        for other in slot_tasks
        if other.spec_version == task.spec_version
        and is_attempt(other)
        and other.status.timestamp >= since
    )
    return ended > policy.max_attempts


def _ran_for_ns(task: Task, until: Timestamp) -> DurationNs:
    return until - max(task.meta.created_at, task.start_after)
