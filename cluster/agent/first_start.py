"""Decides how long a task may take to pass its first health check, and explains why it has not.

Docker Compose leaves an unhealthy container running, so compose files seldom have a `start_period`.
A database that is stopped while it creates or recovers its files may never start, so `task_runner`
waits longer for a container with a volume. All functions are pure.

This module matches text of shells and of the programs that health checks run.
"""

import re
from typing import Final

from cluster.model.observed_container import ObservedContainer
from cluster.model.task import Task, TaskStatus
from cluster.model.task_state import TaskState
from cluster.model.units import SECOND_NS, Timestamp
from stack.engine_api.phrases import EXITED_WITH
from stack.engine_api.rollout_rules import FIRST_START_S

FIRST_LOOK_S: Final = 5.0
"""How long a start may take before the output of its checks is reported."""

_LONGEST_PAUSE_S: Final = 60.0

_BROKEN_CHECK: Final = re.compile(
    rf"{re.escape(str(EXITED_WITH))} 12[67]\b"
    r"|(?::|command|executable file) not found(?: in | \||$)|exec failed"
    r"|(?:invalid|illegal|unrecognized|unknown) option|\b[Uu]sage: "
)
"""The output of a check that cannot run at all; ``|| exit 1`` often hides its exit code."""

_IF_SLOW: Final = "if the start is only slow, raise healthcheck.start_period"
_ADVICE: Final = {  # by whether the check is the image's, and whether time may help
    (True, True): f"the image's HEALTHCHECK never passed: {_IF_SLOW}, else set healthcheck.disable",
    (True, False): "the check is the image's HEALTHCHECK: healthcheck.disable turns it off",
    (False, True): f"it never passed: {_IF_SLOW}",
}


def time_left_s(status: TaskStatus, container: ObservedContainer | None, now: Timestamp) -> float:
    """Return for how long failed checks do not count yet; 0 if the engine's verdict stands."""
    if container is None or container.has_start_period or not container.has_volume:
        return 0
    if status.state is not TaskState.STARTING and not status.is_unconfirmed:
        return 0
    return max(0, FIRST_START_S - starting_s(status, now))


def starting_s(status: TaskStatus, now: Timestamp) -> float:
    """Return for how long a task has been starting."""
    return (now - status.timestamp) / SECOND_NS


def pause_s(status: TaskStatus, container: ObservedContainer | None, now: Timestamp) -> float:
    """Return when to look at the checks again: ever more rarely, as managers store each report."""
    pause = min(max(FIRST_LOOK_S, starting_s(status, now) / 2), _LONGEST_PAUSE_S)
    return min(pause, time_left_s(status, container, now) or pause)


def with_advice(output: str, task: Task, status: TaskStatus) -> str:
    """Return the output of the check that has ended a task, and what its user may not know."""
    check = task.spec.container.health_check
    is_of_image = check is None or not check.test
    may_be_slow = status.state < TaskState.RUNNING and not _BROKEN_CHECK.search(output)
    advice = _ADVICE.get((is_of_image, may_be_slow))
    return f"{output} ({advice})".lstrip() if advice else output
