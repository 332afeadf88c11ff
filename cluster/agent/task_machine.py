"""Decides the next step of a task on its node; `task_runner` takes the steps.

The contract, in the order in which a runner uses it:

1. `next_step` maps the task's observed state, its desired state and the state of its container to
   one `Step`. `TABLE` lists every combination.
2. `reports_before` returns the states to report when the step begins.
3. The runner takes the step on the executor, or waits for a change if `is_waiting`.
4. `report_of_success` or `report_of_failure` returns the state to report after it. None means that
   nothing follows, or that the step must be repeated until it succeeds.

The table is level-triggered: a step never depends on the one before. So a runner may stop at any
point, and a restarted agent continues from whatever it finds. Where the reported state and the
container disagree, the container counts.

Two rules hold in every row. A task is one attempt: once its container has run, it is never started
again; the orchestrator creates a replacement instead. And a task that is to be removed reports its
end last, because its ports and its name are free only after that.

Everything here is pure; `Unavailable` errors never arrive, as the runner repeats such steps.
"""

import enum
import itertools
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from cluster.errors import ClusterError
from cluster.model.tasks.observed_container import ObservedContainer
from cluster.model.tasks.task import NO_ERROR, TaskError
from cluster.model.tasks.task_state import TaskState
from stack.engine_api.docker_phrases import NON_ZERO_EXIT, UNHEALTHY


class Step(enum.Enum):
    """What a runner does next."""

    PREPARE = "prepare"  # pull the image, create the container, run the `pre_start` steps
    HOLD = "hold"  # prepared: wait until the task is desired running
    START = "start"
    POST_START = "post_start"  # run the hooks
    AWAIT_HEALTH = "await health"  # it runs: wait for its health check
    REPORT_RUNNING = "report running"  # once the ports of its domains are open
    WATCH = "watch"  # wait until the container changes
    REPORT_END = "report end"  # the container ended: complete or failed
    STOP = "stop"  # stop signal, grace period, kill
    STOP_UNHEALTHY = "stop unhealthy"  # the same, and the task has failed
    REMOVE = "remove"  # remove the container
    REPORT_SHUTDOWN = "report shutdown"
    IDLE = "idle"  # nothing to do until the assignment or the container changes


class ObservedState(enum.Enum):
    """The observed state, as far as the next step depends on it."""

    BEFORE_READY = "before ready"
    READY = "ready"
    STARTING = "starting"
    RUNNING = "running"
    ENDED = "ended"


class DesiredState(enum.Enum):
    """The desired state, as far as the next step depends on it."""

    READY = "ready"
    RUNNING = "running"
    SHUTDOWN = "shutdown"
    REMOVE = "remove"


class ContainerState(enum.Enum):
    """The state of the container, as far as the next step depends on it."""

    ABSENT = "absent"
    CREATED = "created"
    STARTING = "starting"  # runs, and its health check has no result yet
    RUNNING = "running"
    UNHEALTHY = "unhealthy"
    ENDED = "ended"


class Report(NamedTuple):
    """A state to report, with its message and error; None leaves the message as it was."""

    state: TaskState
    message: str | None
    error: TaskError = NO_ERROR


def next_step(
    state: TaskState,
    desired: TaskState,
    container: ObservedContainer | None,
    *,
    has_hooks: bool = False,
    has_time: bool = False,
    is_spared: bool = False,
) -> Step:
    """Look up what to do for a task.

    Args:
        state: the task's observed state, ASSIGNED or later.
        desired: the task's desired state.
        container: the task's container, None if there is none.
        has_hooks: whether `post_start` hooks have not run yet; the task is running after them.
        has_time: whether failed health checks do not count yet; see `first_start`.
        is_spared: whether an unhealthy container is left running; see `task_health`.
    """
    step = TABLE[_observed_state(state), _desired_state(desired), _container_state(container)]
    if has_time and step is Step.STOP_UNHEALTHY:
        step = Step.AWAIT_HEALTH
    if is_spared and step is Step.STOP_UNHEALTHY:
        step = Step.WATCH if state is TaskState.RUNNING else Step.AWAIT_HEALTH
    return Step.POST_START if has_hooks and step in _AFTER_START else step


_AFTER_START = (Step.AWAIT_HEALTH, Step.REPORT_RUNNING)

_WANTED = (DesiredState.READY, DesiredState.RUNNING)
_ALIVE = (
    ObservedState.BEFORE_READY,
    ObservedState.READY,
    ObservedState.STARTING,
    ObservedState.RUNNING,
)

_EXIT_CODE_OF_SIGKILL: Final = 137
"""This is reported for an unhealthy container whose own exit code is unknown."""

_Case = tuple[ObservedState, DesiredState, ContainerState]


def _cases(
    *,
    observed: Sequence[ObservedState],
    desired: Sequence[DesiredState],
    absent: Step,
    created: Step,
    starting: Step,
    running: Step,
    unhealthy: Step,
    ended: Step,
) -> dict[_Case, Step]:
    """Expand one row of `TABLE`, which names a step for each state of the container."""
    steps = {
        ContainerState.ABSENT: absent,
        ContainerState.CREATED: created,
        ContainerState.STARTING: starting,
        ContainerState.RUNNING: running,
        ContainerState.UNHEALTHY: unhealthy,
        ContainerState.ENDED: ended,
    }
    return {
        (observed_state, desired_state, container): step
        for observed_state, desired_state in itertools.product(observed, desired)
        for container, step in steps.items()
    }


TABLE: Mapping[_Case, Step] = {
    # A container may be ahead of the observed state: an agent started it, and ended before it
    # could save the state.
    **_cases(
        observed=(ObservedState.BEFORE_READY,),
        desired=_WANTED,
        absent=Step.PREPARE,
        created=Step.PREPARE,
        starting=Step.AWAIT_HEALTH,
        running=Step.REPORT_RUNNING,
        unhealthy=Step.STOP_UNHEALTHY,
        ended=Step.REPORT_END,
    ),
    **_cases(
        observed=(ObservedState.READY,),
        desired=(DesiredState.READY,),
        absent=Step.PREPARE,
        created=Step.HOLD,
        starting=Step.AWAIT_HEALTH,
        running=Step.REPORT_RUNNING,
        unhealthy=Step.STOP_UNHEALTHY,
        ended=Step.REPORT_END,
    ),
    **_cases(
        observed=(ObservedState.READY,),
        desired=(DesiredState.RUNNING,),
        absent=Step.PREPARE,
        created=Step.START,
        starting=Step.AWAIT_HEALTH,
        running=Step.REPORT_RUNNING,
        unhealthy=Step.STOP_UNHEALTHY,
        ended=Step.REPORT_END,
    ),
    **_cases(
        observed=(ObservedState.STARTING,),
        desired=_WANTED,
        absent=Step.REPORT_END,
        created=Step.START,
        starting=Step.AWAIT_HEALTH,
        running=Step.REPORT_RUNNING,
        unhealthy=Step.STOP_UNHEALTHY,
        ended=Step.REPORT_END,
    ),
    **_cases(
        observed=(ObservedState.RUNNING,),
        desired=_WANTED,
        absent=Step.REPORT_END,
        created=Step.REPORT_END,
        starting=Step.WATCH,
        running=Step.WATCH,
        unhealthy=Step.STOP_UNHEALTHY,
        ended=Step.REPORT_END,
    ),
    **_cases(
        observed=_ALIVE,
        desired=(DesiredState.SHUTDOWN,),
        absent=Step.REPORT_SHUTDOWN,
        created=Step.REPORT_SHUTDOWN,
        starting=Step.STOP,
        running=Step.STOP,
        unhealthy=Step.STOP,
        ended=Step.REPORT_SHUTDOWN,
    ),
    **_cases(
        observed=_ALIVE,
        desired=(DesiredState.REMOVE,),
        absent=Step.REPORT_SHUTDOWN,
        created=Step.REMOVE,
        starting=Step.STOP,
        running=Step.STOP,
        unhealthy=Step.STOP,
        ended=Step.REMOVE,
    ),
    # A stopped container keeps its logs until its task leaves the node. One that runs although its
    # task has ended, because a user started it, would be a duplicate.
    **_cases(
        observed=(ObservedState.ENDED,),
        desired=(*_WANTED, DesiredState.SHUTDOWN),
        absent=Step.IDLE,
        created=Step.IDLE,
        starting=Step.STOP,
        running=Step.STOP,
        unhealthy=Step.STOP,
        ended=Step.IDLE,
    ),
    **_cases(
        observed=(ObservedState.ENDED,),
        desired=(DesiredState.REMOVE,),
        absent=Step.IDLE,
        created=Step.REMOVE,
        starting=Step.STOP,
        running=Step.STOP,
        unhealthy=Step.STOP,
        ended=Step.REMOVE,
    ),
}
"""Every case: (observed state, desired state, container) -> step."""


def is_waiting(step: Step) -> bool:
    """Whether the step is to wait for a change of the assignment or of the container."""
    return step in {Step.HOLD, Step.AWAIT_HEALTH, Step.WATCH, Step.IDLE}


def reports_before(step: Step, state: TaskState) -> tuple[Report, ...]:
    """Return what to report when a step begins, in order, without states already reached."""
    passed = []
    if step is Step.PREPARE:
        passed = [TaskState.ACCEPTED, TaskState.PREPARING]
    elif step in {Step.START, Step.POST_START, Step.AWAIT_HEALTH}:
        passed = [TaskState.STARTING]
    return tuple(Report(later, later.spelled) for later in passed if later > state)


def report_of_success(step: Step, container: ObservedContainer | None) -> Report | None:
    """Return what to report when a step has succeeded, None if nothing follows from it."""
    match step:
        case Step.PREPARE:
            return Report(TaskState.READY, "prepared")
        case Step.REPORT_RUNNING:
            return Report(TaskState.RUNNING, "started")
        case Step.REPORT_END:
            return report_of_exit(container)
        case Step.STOP_UNHEALTHY:
            return _unhealthy(container)
        case Step.REPORT_SHUTDOWN:
            return Report(TaskState.SHUTDOWN, "shutdown")
        case _:
            return None


def report_of_failure(step: Step, failure: ClusterError) -> Report | None:
    """Return what to report when a step has failed for good; None if the step must succeed."""
    error = TaskError(failure.task_reason or "not-started", str(failure))
    if failure.hint:
        error = error._replace(detail=failure.text, remedy=failure.hint)
    match step:
        case Step.PREPARE:
            return Report(TaskState.REJECTED, None, error)
        case Step.START:
            text = f"starting container failed: {failure}"
            return Report(TaskState.FAILED, None, error._replace(text=text))
        case Step.POST_START:  # its container is then stopped
            return Report(TaskState.FAILED, None, error)
        case _:
            return None


def report_of_exit(container: ObservedContainer | None) -> Report:
    """Return complete for exit code 0, otherwise failed."""
    if container is None or container.exit_code is None:
        gone = TaskError("container-gone", "task: the container is gone")
        return Report(TaskState.FAILED, None, gone)
    if container.exit_code == 0:
        return Report(TaskState.COMPLETE, "finished")
    text = _non_zero_exit(container.exit_code, container.cause)
    detail = "" if container.reason == "out-of-memory" else container.cause
    return Report(TaskState.FAILED, None, TaskError(container.reason, text, detail))


def _unhealthy(container: ObservedContainer | None) -> Report:
    exit_code = container.exit_code if container is not None else None
    code = _EXIT_CODE_OF_SIGKILL if exit_code is None else exit_code
    text = _non_zero_exit(code, UNHEALTHY) if code else f"task: stopped: {UNHEALTHY}"
    return Report(TaskState.FAILED, None, TaskError("stopped-unhealthy", text))


def _non_zero_exit(code: int, cause: str) -> str:
    return f"{NON_ZERO_EXIT} ({code}): {cause}" if cause else f"{NON_ZERO_EXIT} ({code})"


def _observed_state(state: TaskState) -> ObservedState:
    if state < TaskState.READY:
        return ObservedState.BEFORE_READY
    return ObservedState.ENDED if state.is_terminal else ObservedState[state.name]


def _desired_state(desired: TaskState) -> DesiredState:
    if desired <= TaskState.READY:
        return DesiredState.READY
    if desired <= TaskState.COMPLETE:  # a job is desired COMPLETE, and runs until it is
        return DesiredState.RUNNING
    return DesiredState.REMOVE if desired >= TaskState.REMOVE else DesiredState.SHUTDOWN


def _container_state(container: ObservedContainer | None) -> ContainerState:
    if container is None or container.phase == "removed":
        return ContainerState.ABSENT
    if container.phase == "running" and container.health not in {"none", "healthy"}:
        return ContainerState(container.health)
    return ContainerState(container.phase)
