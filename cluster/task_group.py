"""The task group in which all tasks of the daemon live.

When a task of `asyncio.TaskGroup` fails while the group is cancelled from outside, Python before
3.13 raises the failure and forgets the cancellation.  A loop that tries again after such failures
then runs for ever.  A test keeps that class out of all other modules.
"""

from __future__ import annotations

import asyncio
import sys
from types import TracebackType
from typing import Any, Self


class TaskGroup(asyncio.TaskGroup):
    """Raises the failures of its tasks, and a cancellation at the next `await` after them."""

    if sys.version_info < (3, 13):
        _parent_task: asyncio.Task[Any]
        _parent_cancel_requested: bool

        async def __aenter__(self) -> Self:
            await super().__aenter__()
            self._cancellations_before = self._parent_task.cancelling()
            return self

        async def __aexit__(
            self,
            et: type[BaseException] | None,
            exc: BaseException | None,
            tb: TracebackType | None,
        ) -> None:
            task = self._parent_task
            was_cancelled_by_group = self._parent_cancel_requested
            try:
                await super().__aexit__(et, exc, tb)
            except BaseExceptionGroup:
                if self._parent_cancel_requested and not was_cancelled_by_group:
                    task.uncancel()  # the group's own, which these versions leave counted
                if task.cancelling() > self._cancellations_before:
                    # Not at once: an enclosing group or time limit may yet withdraw it.
                    task.get_loop().call_soon(self._cancel_again, task)
                raise

        def _cancel_again(self, task: asyncio.Task[Any]) -> None:
            if task.cancelling() > self._cancellations_before and task.cancel():
                task.uncancel()  # it is still one cancellation
