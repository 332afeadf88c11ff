"""Reads the status of tasks and updates as the API lists them."""

from collections.abc import Iterable

from stack.engine.payloads import Service, Task
from stack.engine_api.task_states import ENDED


def has_ended(task: Task) -> bool:
    """Whether a task has come to its end, and never runs again."""
    return state_of(task) in ENDED


def state_of(task: Task) -> str:
    """Return the state that a task has reached; "" if it has no status."""
    return task.get("Status", {}).get("State", "")


def update_state(service: Service) -> str:
    """Return the state of a service's last update; "" if it has had none."""
    return str((service.get("UpdateStatus") or {}).get("State", ""))


def by_age(tasks: Iterable[Task]) -> list[Task]:
    """Return tasks with the oldest first."""
    return sorted(tasks, key=lambda task: task.get("CreatedAt", ""))


def task_warnings(tasks: Iterable[Task]) -> tuple[str, ...]:
    """Return what the nodes warn of for the newest task of each slot, each text once."""
    newest = {}
    for task in by_age(tasks):
        place = task.get("Slot") or task.get("NodeID")
        newest[task.get("ServiceID"), place] = task
    reported = (task.get("Status", {}).get("Warnings", ()) for task in newest.values())
    return tuple(dict.fromkeys(one for warnings in reported for one in warnings))
