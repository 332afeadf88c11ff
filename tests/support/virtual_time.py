"""An event loop in virtual time: it skips all waiting, so tests are fast and deterministic.

It supports timers, tasks and sockets. What is meant for a thread runs at once instead.
"""

import asyncio
import functools
import selectors
from collections.abc import Callable, Coroutine
from typing import Any

from cluster.model.units import SECOND_NS, Timestamp
from tests.support.manual_clock import START


class VirtualLoop(asyncio.SelectorEventLoop):
    """Skips to the next timer when no task can run."""

    def __init__(self) -> None:
        self._now_s = 0.0
        super().__init__(_JumpingSelector(self))

    def time(self) -> float:
        return self._now_s

    def run_in_executor(self, executor: Any, func: Any, *args: Any) -> asyncio.Future[Any]:
        """Run at once: beside a real thread, virtual time would pass at random."""
        done = self.create_future()
        try:
            done.set_result(func(*args))
        except Exception as error:
            done.set_exception(error)
        return done

    def jump(self, seconds: float) -> None:
        """Advance the time as if this process had been frozen."""
        self._now_s += seconds


class VirtualClock:
    """A `cluster.runtime.clock.Clock` with the virtual time of the running loop."""

    def now(self) -> Timestamp:
        return self.now_at(self.monotonic_s())

    @staticmethod
    def now_at(monotonic_s: float) -> Timestamp:
        return Timestamp(START + round(monotonic_s * SECOND_NS))

    def monotonic_s(self) -> float:
        return asyncio.get_running_loop().time()


def run_virtual[T](main: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine in virtual time; raise if it would wait forever."""
    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        return runner.run(main)


def in_virtual_time[**P, T](test: Callable[P, Coroutine[Any, Any, T]]) -> Callable[P, T]:
    """Decorate an asynchronous test to run in virtual time."""

    @functools.wraps(test)
    def run(*args: P.args, **kwargs: P.kwargs) -> T:
        return run_virtual(test(*args, **kwargs))

    return run


def jump(seconds: float) -> None:
    """Advance the running virtual loop as if its process had been frozen."""
    loop = asyncio.get_running_loop()
    assert isinstance(loop, VirtualLoop)
    loop.jump(seconds)


class _JumpingSelector(selectors.DefaultSelector):
    def __init__(self, loop: VirtualLoop) -> None:
        super().__init__()
        self._loop = loop

    def select(self, timeout: float | None = None) -> list[Any]:
        ready = super().select(0)
        if ready or timeout == 0:
            return ready
        if timeout is None:
            raise RuntimeError("deadlock: all tasks wait, and there is no timer")
        self._loop.jump(timeout)
        return ready
