"""Fixes `asyncio.timeout` of Python before 3.11.4, such as that of Debian 12.

In a task that was cancelled earlier, a timeout raises `CancelledError` instead of `TimeoutError`.
So a task that cleans up after a cancellation would skip the rest of its work.
"""

from __future__ import annotations

import asyncio
import sys
from asyncio import timeouts
from types import TracebackType

FIXED_IN = (3, 11, 4)


class ReliableTimeout(timeouts.Timeout):  # type: ignore[misc] # it is final for type checkers
    """Counts only those cancellations that came after it was entered, as newer releases do."""

    async def __aenter__(self) -> ReliableTimeout:
        task = asyncio.current_task()
        assert task is not None
        self._owner = task
        self._cancelled_before = task.cancelling()
        await super().__aenter__()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await super().__aexit__(kind, error, trace)
        is_own = self.expired() and self._owner.cancelling() <= self._cancelled_before
        if is_own and kind is asyncio.CancelledError:
            raise TimeoutError from error


def fix_timeouts() -> None:
    """Have `asyncio.timeout` and `asyncio.timeout_at` work in this process."""
    if sys.version_info < FIXED_IN:
        timeouts.Timeout = ReliableTimeout  # type: ignore[misc]
