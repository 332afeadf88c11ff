"""Finds the container of a task by whatever names it: an ID, its name, or the task."""

import re
from typing import Final, NamedTuple

from cluster.errors import InvalidArgument, NotFound
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.store.state import ClusterState
from stack.engine_api.docker_phrases import NO_SUCH_CONTAINER

_CONTAINER_ID: Final = re.compile(r"[0-9a-f]{6,64}")
"""Shorter prefixes are for the local engine only: a name such as "db" must not hit any task."""

_TASK_ID: Final = re.compile(r"[0-9a-z]{12,25}")
"""A whole ID, or what lists show of it."""

_FULL_ID_DIGITS: Final = 64


class FoundContainer(NamedTuple):
    """A task with a container, and what has named it."""

    task: Task
    container_id: str
    is_by_id: bool = False  # by the container's whole ID, which no other container has
    is_by_task_id: bool = False


def find_container(state: ClusterState, text: str) -> FoundContainer | None:
    """Return the container of a task, None if the text names no task.

    The text is a container's ID, the first 6 or more digits of it, its name, the name of a task
    such as ``shop_web.2``, a task's ID, or the first 12 or more characters of that. If a slot has
    several tasks, the running task is chosen, or else the newest.

    Raises:
        NotFound: the task has no container.
        InvalidArgument: several containers match.
    """
    text = text.removeprefix("/")
    if _CONTAINER_ID.fullmatch(text):
        found = [task for task in state.tasks if container_of(task).startswith(text)]
        if len(found) > 1:
            raise InvalidArgument(f"Multiple IDs found with provided prefix: {text}")
        if found:
            is_by_id = len(text) == _FULL_ID_DIGITS
            return FoundContainer(found[0], container_of(found[0]), is_by_id=is_by_id)
    named = [task for task in state.tasks if text in {task.name, task.container_name}]
    if named:
        task = max(named, key=_preference)
        return FoundContainer(task, _container_or_error(task))
    if _TASK_ID.fullmatch(text):
        begun = [task for task in state.tasks if task.id.startswith(text)]
        if len(begun) == 1:
            return FoundContainer(begun[0], _container_or_error(begun[0]), is_by_task_id=True)
    return None


def find_by_id(state: ClusterState, container_id: str) -> FoundContainer | None:
    """Return the task with a container, given the container's whole ID; None if there is none."""
    tasks = (task for task in state.tasks if container_of(task) == container_id)
    return next((FoundContainer(task, container_id, is_by_id=True) for task in tasks), None)


def container_of(task: Task) -> str:
    """Return the ID of a task's container, "" for none."""
    return task.status.container.container_id if task.status.container is not None else ""


def _preference(task: Task) -> tuple[bool, bool, int]:
    """Rank the tasks of a slot: running first, then those with a container, then newer ones."""
    return task.status.state is TaskState.RUNNING, bool(container_of(task)), task.meta.created_at


def _container_or_error(task: Task) -> str:
    container_id = container_of(task)
    if not container_id:
        reason = task.status.error or task.status.message
        state = f"{task.status.state.name.lower()}{f': {reason}' if reason else ''}"
        raise NotFound(f"{NO_SUCH_CONTAINER}: task {task.name} has none; it is {state}")
    return container_id
