"""Tells from the status of a task what is wrong with it."""

from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import Timestamp
from stack.engine_api.task_reasons import OF_CHECK, UNPLACED


def has_failed(task: Task) -> bool:
    """Whether a task has crashed, or has exited with 0 in place of serving its domain."""
    status = task.status
    has_given_up = status.state is TaskState.COMPLETE and status.port_wait_ns > 0
    return status.state is TaskState.FAILED or has_given_up


def is_unplaced(task: Task) -> bool:
    """Whether no node can take a task."""
    return task.status.state is TaskState.PENDING and task.status.reason in UNPLACED


def awaits_restore(task: Task) -> bool:
    """Whether a task waits for a lost volume that can be restored from a backup."""
    return task.status.reason == "data-restorable"


def has_check_error(task: Task) -> bool:
    """Whether the error of a task is that of a health check; a stopped task keeps that error."""
    return task.status.reason in OF_CHECK


def has_never_passed(task: Task) -> bool:
    """Whether a task was left running although it has not passed a health check yet."""
    return task.status.reason == "not-healthy-yet"


def has_turned_unhealthy(task: Task) -> bool:
    """Whether a task has failed its health check for good, or after it had passed."""
    return has_check_error(task) and not has_never_passed(task)


def has_broken_check(task: Task) -> bool:
    """Whether the health check of a task cannot run at all."""
    return task.status.failed_check is not None and task.status.failed_check.is_broken


def was_replaced_as_unhealthy(task: Task) -> bool:
    """Whether a task has had to make way for a new one while it failed its health check."""
    if not task.is_restarted or task.is_wanted:
        return False
    return has_turned_unhealthy(task) or (task.is_proven and has_never_passed(task))


def is_on_its_way(task: Task, since: Timestamp) -> bool:
    """Whether a task has no error, or only one from `since` on that says what it waits for."""
    status = task.status
    is_waiting = status.reason in {"hook-running", "port-closed", "not-healthy-yet"}
    return not status.error or (is_waiting and status.timestamp >= since)
