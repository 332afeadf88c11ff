"""The task group in which all tasks of the daemon live, and ways to wait for them.

When a task of `asyncio.TaskGroup` fails while the group is cancelled from outside, Python before
3.13 raises the failure and forgets the cancellation.  A loop that tries again after such failures
then runs for ever.  A test keeps that class out of all other modules.

A group raises a failure only when all its tasks have ended, which may be never.  So it tells the
`failure_watcher` at once; see `cluster.daemon.interpreter.ending`.
"""

import asyncio
import contextlib
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable
from contextvars import ContextVar
from types import TracebackType
from typing import Any, Protocol, TypeVar

from cluster.errors import Unavailable

T = TypeVar("T")
E = TypeVar("E", bound=BaseException)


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
        self._unfinished_count = 0
        self._has_finished = asyncio.Event()

    def create_task(self, coro: Coroutine[Any, Any, T], **options: Any) -> asyncio.Task[T]:  # type: ignore[override] # 3.11 takes generators too
        """Start a task in this group."""
        task = super().create_task(coro, **options)
        self._unfinished_count += 1
        task.add_done_callback(self._note_end)
        return task

    async def __aexit__(
        self,
        et: type[BaseException] | None,
        exc: BaseException | None,
        tb: TracebackType | None,
    ) -> None:
        self._report(exc)
        try:
            # A failed task makes the group cancel its parent. Python before 3.13 withdraws that
            # cancellation only if it came before its own `__aexit__`, so the waiting is done here.
            while exc is None and self._unfinished_count:
                self._has_finished.clear()
                await self._has_finished.wait()
        except asyncio.CancelledError as cancelled:
            await self._leave(type(cancelled), cancelled, cancelled.__traceback__)
            raise
        await self._leave(et, exc, tb)

    async def _leave(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        try:
            await super().__aexit__(kind, error, trace)
        except BaseExceptionGroup:
            task = asyncio.current_task()
            if sys.version_info < (3, 13) and task is not None and task.cancelling():
                # The cancellation is repeated later, as an enclosing group or time limit may yet
                # withdraw it.
                task.get_loop().call_soon(_cancel_again, task)
            raise

    def _note_end(self, task: asyncio.Task[Any]) -> None:
        self._unfinished_count -= 1
        if not self._unfinished_count:
            self._has_finished.set()
        if not task.cancelled():
            self._report(task.exception())

    def _report(self, error: BaseException | None) -> None:
        if self._watcher is not None and isinstance(error, Exception):
            self._watcher(error, is_vital=self._is_vital)


def _cancel_again(task: asyncio.Task[Any]) -> None:
    if task.cancelling() and task.cancel():
        task.uncancel()  # it is still one cancellation


async def run_beside(work: Awaitable[T], *beside: Coroutine[Any, Any, object]) -> T:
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


async def results_of(works: Iterable[Coroutine[Any, Any, T]]) -> list[T]:
    """Run all at once in a `TaskGroup`, and return their results in order."""
    async with TaskGroup() as group:
        tasks = [group.create_task(work) for work in works]
    return [task.result() for task in tasks]


def errors_in(group: BaseExceptionGroup[E]) -> list[E]:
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
