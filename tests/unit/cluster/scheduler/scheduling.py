"""Runs the scheduler on pending tasks."""

from typing import Any

from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.scheduler.schedule import PENDING_TASKS, Scheduler
from cluster.store.change import StoredObject
from cluster.store.state import ClusterState
from tools.support.builders import (
    counting_ids,
    make_state,
    make_task,
    seconds,
)

S = TaskState
NOW = 1000


def schedule_in(state: ClusterState) -> dict[str, Task]:
    plan = Scheduler().reconcile(state, PENDING_TASKS, seconds(NOW), counting_ids())
    assert not plan.create
    assert not plan.delete
    return {t.id: t for t in plan.update if isinstance(t, Task)}


def schedule(*objects: StoredObject) -> dict[str, Task]:
    return schedule_in(make_state(*objects))


def where(tasks: dict[str, Task]) -> dict[str, str]:
    return {task_id: task.node_id for task_id, task in sorted(tasks.items())}


def pending(service: Any, number: int, first: int = 1) -> list[Task]:
    return [
        make_task(f"{service.id}-{i}", service, slot=i, state=S.PENDING)
        for i in range(first, first + number)
    ]
