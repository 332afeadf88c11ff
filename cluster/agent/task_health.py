"""Decides what a failed health check or a closed port means for a task on its node; pure.

A node cannot tell a container that hangs from one that is busy or misses its database. So it only
reports what it sees, and the leader decides (`cluster.orchestrator.unhealthy_tasks`). A task
without `Task.checks` is stopped when it is unhealthy, as in Docker Swarm. `task_runner` applies
these rules.
"""

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from cluster.agent.first_start import FIRST_LOOK_S, starting_s, with_advice
from cluster.model.tasks.observed_container import ObservedContainer, PortState
from cluster.model.tasks.task import NO_ERROR, FailedCheck, Task, TaskError, TaskStatus
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import Timestamp
from stack.engine_api.docker_phrases import UNHEALTHY

PORTS_PAUSE_S: Final = 2.0
"""The ports of a task's domains are looked at so often."""

_FIRST_PORTS_PAUSE_S: Final = 0.05
_MAX_START_DELAY: Final = 0.02
"""While a port is closed, the pause grows by this share of the time that the start has taken."""


def is_spared(task: Task, status: TaskStatus, container: ObservedContainer | None) -> bool:
    """Whether the node leaves a container running although it is unhealthy.

    A new release without data that has never passed its check is stopped, as nothing is lost.
    """
    if task.checks is None or container is None or status.is_unhealthy:
        return False
    if status.state >= TaskState.RUNNING:
        return task.checks.may_recover
    return container.has_data or (task.is_proven and task.checks.may_recover)


def with_failed_check(
    task: Task, status: TaskStatus, failed: FailedCheck, output: str
) -> TaskStatus:
    """Return the status of a task whose unhealthy container is left running."""
    status = replace(status, failed_check=failed)
    output = with_advice(output, task, status, is_broken=failed.is_broken)
    if status.state is not TaskState.RUNNING:
        return replace(status, open_ports=(), closed_ports=()).with_error(not_healthy_yet(output))
    text = f"{UNHEALTHY}: {output}" if output else UNHEALTHY
    return status.with_error(TaskError("unhealthy", text, detail=output))


def not_healthy_yet(output: str) -> TaskError:
    """Return the error of a starting task whose last check has failed with some output."""
    return TaskError("not-healthy-yet", f"not healthy yet: {output}")


def with_ports(status: TaskStatus, ports: Sequence[PortState], now: Timestamp) -> TaskStatus:
    """Return a status with the states of the domains' ports; a quick start gets no error."""
    closed = [state for state in ports if not state.is_open]
    # The flags count, and not the reason: a status that release 0.7.0 has saved has none.
    if status.closed_ports and status.failed_check is None:
        status = status.with_error(NO_ERROR)
    is_overdue = status.state is TaskState.RUNNING or starting_s(status, now) >= FIRST_LOOK_S
    if closed and is_overdue and status.failed_check is None:
        status = status.with_error(TaskError("port-closed", "; ".join(map(_port_error, closed))))
    return replace(
        status,
        open_ports=tuple(state.port for state in ports if state.is_open),
        closed_ports=tuple(state.port for state in closed),
        busy_ports=tuple(state.port for state in closed if state.is_busy),
    )


def must_await(task: Task, ports: Sequence[PortState]) -> bool:
    """Whether a closed port keeps a task from counting as running."""
    awaited = task.checks.awaited_ports if task.checks is not None else ()
    return any(state.port in awaited and not state.is_open for state in ports)


def ports_pause_s(status: TaskStatus, now: Timestamp) -> float:
    """Return when to look at the ports again: soon, while a new container has yet to open one."""
    if not status.closed_ports:
        return PORTS_PAUSE_S
    waited_s = max(0, starting_s(status, now))
    return min(PORTS_PAUSE_S, _FIRST_PORTS_PAUSE_S + waited_s * _MAX_START_DELAY)


def _port_error(state: PortState) -> str:
    if state.is_busy:
        return f"has no free worker on port {state.port}: all are busy or hang"
    error = f"accepts no connections on port {state.port}"
    return f"{error}: {state.reason}" if state.reason else error
