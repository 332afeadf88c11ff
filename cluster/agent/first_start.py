"""Decides how long a task may take to pass its first health check, and explains why it has not.

Docker Compose leaves an unhealthy container running, so compose files seldom have a `start_period`.
A database needs time to create or recover its files, so `task_runner` waits longer before it calls
a container with a volume unhealthy. `task_health` decides what follows. All functions are pure.

This module matches text of shells and of the programs that health checks run.
"""

import re
from typing import Final

from cluster.model.tasks.observed_container import ObservedContainer
from cluster.model.tasks.task import Task, TaskStatus
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS, Timestamp
from stack.engine_api.extensions import routes_of
from stack.engine_api.rollout_rules import FIRST_START_S

FIRST_LOOK_S: Final = 5.0
"""How long a start may take before the output of its checks is reported."""

_LONGEST_PAUSE_S: Final = 60.0

_REFUSED_AT_LOCALHOST: Final = re.compile(
    r"\blocalhost\b.*can't connect to remote host: |ECONNREFUSED ::1\b", re.DOTALL
)
"""BusyBox's wget and some releases of Node.js try only the first address of a name."""

_SEEMS_BROKEN: Final = re.compile(
    r"(?::|command|executable file) not found(?: in | \|| \(|$)|exec failed"
    r"|(?:invalid|illegal|unrecognized|unknown) option|\b[Uu]sage: "
)
"""``|| exit 1`` hides the exit code of a check that cannot run. This only chooses the advice."""

_URL_HOST: Final = re.compile(r"https?://([\w.-]+)(?![^\s/]*@)")
_PUBLIC_NAME: Final = re.compile(r"[\w.-]+\.[a-z]{2,}")

_USE_IPV4: Final = "let healthcheck.test ask 127.0.0.1"
_OF_IMAGE: Final = "the check is the image's HEALTHCHECK: healthcheck.disable turns it off"
_LEFT_RUNNING: Final = "if the start is only slow, wait: the check goes on"
_IF_SLOW: Final = "if the start is only slow, raise healthcheck.start_period"
_ADVICE: Final = {  # by whether the check is the image's, and whether time may help
    (True, True): f"the image's HEALTHCHECK never passed: {_IF_SLOW}, else set healthcheck.disable",
    (True, False): _OF_IMAGE,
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


def with_advice(output: str, task: Task, status: TaskStatus, *, is_broken: bool) -> str:
    """Return the output of a failed check, and what its user may not know.

    The container is left running if the status has a `failed_check`, and is stopped otherwise.
    """
    check = task.spec.container.health_check
    command = " ".join(check.test) if check is not None else ""
    is_of_image = not command
    seems_broken = is_broken or _SEEMS_BROKEN.search(output) is not None
    may_be_slow = status.state < TaskState.RUNNING and not seems_broken
    advice = _ADVICE.get((is_of_image, may_be_slow))
    if may_be_slow and status.failed_check is not None:
        advice = f"{_LEFT_RUNNING}; {_OF_IMAGE}" if is_of_image else _LEFT_RUNNING
    if may_be_slow:
        advice = _about_address(f"{command} {output}", task, advice)
    return f"{output} ({advice})".lstrip() if advice else output


def _about_address(check_text: str, task: Task, advice: str | None) -> str | None:
    """Return better advice if the command or the output of a check names an unfit address."""
    hosts = set(_URL_HOST.findall(check_text.lower()))
    own = hosts & {route.name for route in routes_of(task.service_labels or {})}
    if own:
        return f"{min(own)} leads to this container only after the check has passed: {_USE_IPV4}"
    if _REFUSED_AT_LOCALHOST.search(check_text):
        return f"localhost may mean ::1, where many servers do not listen: {_USE_IPV4}; {advice}"
    if public := sorted(filter(_PUBLIC_NAME.fullmatch, hosts)):
        return f"if {public[0]} is this service's own address, {_USE_IPV4}; {advice}"
    return advice
