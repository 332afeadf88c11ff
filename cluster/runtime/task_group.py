"""The task group in which all tasks of the daemon live, and ways to wait for them.

A group raises a failure only when all its tasks have ended, which may be never.  So it tells the
`failure_watcher` at once; see `cluster.daemon.interpreter.ending`. A test keeps `asyncio.TaskGroup`
out of all other modules.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable
from contextvars import ContextVar
from types import TracebackType
from typing import Any, Protocol

from cluster.errors import Unavailable


class FailureWatcher(Protocol):
    """Learns of a failure in a group, and whether that group is vital."""

    def __call__(self, error: BaseException, *, is_vital: bool) -> None:
        """Handle it without waiting; the same failure comes again from each enclosing group."""


failure_watcher: ContextVar[FailureWatcher | None] = ContextVar("failure_watcher", default=None)


class TaskGroup(asyncio.TaskGroup):
    """Raises the failures of its tasks, and a cancellation at the next `await` after them."""

    def __init__(self, *, is_vital: bool = False) -> None:
        """Make a group; `is_vital` tells the watcher that no caller catches a bug in it."""
        super().__init__()
        self._is_vital = is_vital
        self._watcher = failure_watcher.get()

    def create_task[T](self, coro: Coroutine[Any, Any, T], **options: Any) -> asyncio.Task[T]:
        """Start a task in this group."""
        task = super().create_task(coro, **options)
        task.add_done_callback(self._note_end)
        return task

    async def __aexit__(
        self,
        et: type[BaseException] | None,
        exc: BaseException | None,
        tb: TracebackType | None,
    ) -> None:
        self._report(exc)
        await super().__aexit__(et, exc, tb)

    def _note_end(self, task: asyncio.Task[Any]) -> None:
        if not task.cancelled():
            self._report(task.exception())

    def _report(self, error: BaseException | None) -> None:
        if self._watcher is not None and isinstance(error, Exception):
            self._watcher(error, is_vital=self._is_vital)


async def run_beside[T](work: Awaitable[T], *beside: Coroutine[Any, Any, object]) -> T:
    """Return the result of `work`; the others run until then.  The first failure ends all.

    Raises:
        Exception: that failure itself, not a group.
    """
    try:
        async with TaskGroup() as group:
            others = [group.create_task(one) for one in beside]
            result = await work
            for task in others:
                task.cancel()
    except ExceptionGroup as failures:
        raise failures.exceptions[0] from None
    return result


async def results_of[T](works: Iterable[Coroutine[Any, Any, T]]) -> list[T]:
    """Run all at once in a `TaskGroup`, and return their results in order."""
    async with TaskGroup() as group:
        tasks = [group.create_task(work) for work in works]
    return [task.result() for task in tasks]


def errors_in[E: BaseException](group: BaseExceptionGroup[E]) -> list[E]:
    """Return the errors of a group and of the groups in it."""
    found: list[E] = []
    for error in group.exceptions:
        found += errors_in(error) if isinstance(error, BaseExceptionGroup) else [error]
    return found


async def listen(
    create: Callable[..., Awaitable[asyncio.Server]], *arguments: object, **options: object
) -> asyncio.Server:
    """Start a server with a function such as `create_server`, and close it if that is cancelled.

    Called directly, such a function leaves its port open when it is cancelled.
    """
    server = await create(*arguments, **options, start_serving=False)
    try:
        await server.start_serving()
    except BaseException:
        server.close()
        raise
    return server


async def wait_at_most(seconds: float | None, waiting: Awaitable[object]) -> None:
    """Wait for something, but give up silently after some seconds; None sets no limit."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await waiting


@contextlib.asynccontextmanager
async def unavailable_after(seconds: float, text: str) -> AsyncIterator[asyncio.Timeout]:
    """Limit the time of a block as `asyncio.timeout` does, but raise `Unavailable`."""
    try:
        async with asyncio.timeout(seconds) as limit:
            yield limit
    except TimeoutError:
        raise Unavailable(text) from None
