"""Runs the computations of this node's tasks outside the event loop, for `container`.

Filling in the templates of one task may take minutes. The tasks of a stack take turns, so that they
hold up neither other stacks nor the threads that a manager needs for its requests.
"""

import asyncio
from collections.abc import Callable
from typing import Final
from weakref import WeakValueDictionary

from cluster.model.stack import stack_of
from cluster.model.tasks.task import Task
from cluster.runtime.computation import compute

_MOST_STACKS: Final = 4  # at the same time; each busy thread slows the event loop down a little


class TaskComputations:
    """The queues of one node."""

    def __init__(self) -> None:
        self._of_stack: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._places = asyncio.Semaphore(_MOST_STACKS)

    async def run[T](self, task: Task, work: Callable[[], T]) -> T:
        """Do as `cluster.runtime.computation.compute`, when it is the turn of the task's stack."""
        turn = self._of_stack.setdefault(stack_of(task.service_labels), asyncio.Lock())
        async with turn, self._places:
            return await compute(work)
