"""Tells whether a task may have left data, for the rules of `cluster.locality`."""

from cluster.model.tasks.task import Task


def has_worked(task: Task) -> bool:
    """Whether a task has been running, or its container was left at work while it was starting."""
    status = task.status
    has_awaited_ports = status.awaits_ports or status.port_wait_ns > 0
    return bool(task.running_since) or has_awaited_ports or status.failed_check is not None
