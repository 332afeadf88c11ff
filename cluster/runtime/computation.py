"""Runs computations in a thread, so that the event loop stays responsive however long they take.

A computation is a function whose time grows with a user's input: decoding a request, a transaction,
a list in a response, the templates of a task. It cannot use the event loop, or objects that live
there, such as Raft and the dispatcher.

Nothing interrupts its thread. To end a computation early, the event loop sets a flag, and the work
raises `Aborted` at its next abort point (`cluster.model.abort_flag`). So an abort can come from any
use of the state, but never from within a library. A computation may read immutable values, such as
a `ClusterState`, and may change two kinds of objects:

- Those that only its caller uses, such as a transaction, the controller's queue, or a token's entry
  in a `WriteLimit`. The caller waits for the end of the computation, even if it is cancelled.
- Shared caches, such as `JsonCache`, `Sizes`, `TokenViews` and the index of `ImageStore`. They make
  an entry completely, and then store it with one assignment or under a lock of their own.

Python's threads take turns many times a millisecond (`stackd_command`), but not within one call of
a C function. Those calls stay short because the sizes of requests and objects are limited.

A task may have a `Budget`, which then pays for all its computations.
`cluster.api.tokens.token_time` gives one to each request with a token.
"""

import asyncio
import contextlib
import math
import threading
import time
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar
from typing import Final, Protocol

from cluster.errors import ClusterError
from cluster.model.abort_flag import Aborted, AbortFlag, abort_if_asked, current_flag

_IN_PLACE_S: Final = 0.005
"""The event loop waits this long for a result, which spares most requests two of its iterations.
It does not wait while other computations are under way, or the waits of many would add up."""

_CHECK_S: Final = 0.02  # how often the CPU time of a computation is read

_MOST_THREADS: Final = 16
"""A token has one computation at a time, so several tokens leave threads for administrators."""

_threads = ThreadPoolExecutor(_MOST_THREADS, "computation")
_threads_for_locks = ThreadPoolExecutor(_MOST_THREADS, "transaction")  # a store needs one
_unfinished: set[threading.Event] = set()  # the `has_ended` of each job


class Budget(Protocol):
    """The CPU time that a task's computations may use."""

    @property
    def limit_s(self) -> float:
        """The CPU time after which one computation is aborted."""

    def turn(self) -> contextlib.AbstractAsyncContextManager[None]:
        """Wait until a computation may begin; it runs within the context."""

    def charge(self, cpu_s: float) -> None:
        """Count the CPU time of a computation that has ended."""

    def exceeded(self) -> ClusterError:
        """Return the error for a computation that was aborted at `limit_s`."""


budget: ContextVar[Budget | None] = ContextVar("budget", default=None)


async def compute[T](work: Callable[[], T]) -> T:
    """Return the result of a computation; cancelling aborts it.

    Raises:
        ClusterError: the task's budget does not allow it.
    """
    async with turn():
        return await _run(work, _threads)


@contextlib.asynccontextmanager
async def turn() -> AsyncIterator[None]:
    """Wait until the task's budget allows a computation.

    A caller that computes under a lock takes its turn first, so that others do not wait with it.
    """
    paying = budget.get()
    async with paying.turn() if paying is not None else contextlib.nullcontext():
        yield


async def compute_in_turn[T](work: Callable[[], T]) -> T:
    """Do as `compute` inside `turn` and under a lock; it does not queue behind others' work."""
    return await _run(work, _threads_for_locks)


async def _run[T](work: Callable[[], T], threads: ThreadPoolExecutor) -> T:
    paying = budget.get()
    job = _Job(work)
    in_place_s = 0 if _unfinished else _IN_PLACE_S
    running = asyncio.get_running_loop().run_in_executor(threads, job.run)
    _unfinished.add(job.has_ended)
    try:
        if not job.has_ended.wait(in_place_s):
            await _watch(job, running, math.inf if paying is None else paying.limit_s)
    except asyncio.CancelledError:
        await _abort(job, running)  # or a client could start computations and hang up
        raise
    finally:
        _unfinished.discard(job.has_ended)
        if paying is not None:
            paying.charge(job.cpu_s)
    try:
        return job.result()
    except Aborted:
        assert paying is not None
        raise paying.exceeded() from None


class _Job[T]:
    """One computation. The event loop sets `flag`; its thread writes all else until the end."""

    def __init__(self, work: Callable[[], T]) -> None:
        self._work = work
        self._results: list[T] = []
        self._errors: list[BaseException] = []
        self._began_cpu_s = 0.0
        self._cpu_clock: int | None = None  # of its thread, once it has begun
        self.flag = AbortFlag()
        self.cpu_s = 0.0  # once it has ended
        self.has_ended = threading.Event()

    def run(self) -> None:
        """Run the computation in this thread, and keep its outcome."""
        self._began_cpu_s = time.thread_time()
        self._cpu_clock = time.pthread_getcpuclockid(threading.get_ident())
        former = current_flag.set(self.flag)
        try:
            abort_if_asked()  # it may have been cancelled while it waited for a thread
            self._results.append(self._work())
        except BaseException as error:  # noqa: BLE001 - `result` raises it
            self._errors.append(error)
        current_flag.reset(former)
        self.cpu_s = time.thread_time() - self._began_cpu_s
        self.has_ended.set()

    def result(self) -> T:
        """Return what the computation has returned, or raise what it has raised."""
        if self._errors:
            raise self._errors.pop()  # kept here, it would be in a cycle with its traceback
        return self._results.pop()

    def discard(self) -> None:
        """Free the outcome. An error's traceback would keep the work's data until a collection."""
        self._errors.clear()
        self._results.clear()

    def used_s(self) -> float:
        """Return the CPU time that the running computation has used so far."""
        if self._cpu_clock is None:
            return 0.0
        return time.clock_gettime(self._cpu_clock) - self._began_cpu_s


async def _watch[T](job: _Job[T], running: asyncio.Future[None], limit_s: float) -> None:
    """Wait for the end of a job, and set its flag after some CPU time."""
    while not job.has_ended.is_set():
        if job.used_s() >= limit_s:
            job.flag.is_set = True
        await asyncio.wait({running}, timeout=None if limit_s == math.inf else _CHECK_S)


async def _abort[T](job: _Job[T], running: asyncio.Future[None]) -> None:
    """Set the flag of a cancelled task's job, and wait for the job's end."""
    job.flag.is_set = True
    while not job.has_ended.is_set():
        try:
            await asyncio.wait({running})
        except asyncio.CancelledError:
            continue  # the caller raises the first cancellation
    job.discard()
