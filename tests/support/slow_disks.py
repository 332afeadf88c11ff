"""An event loop in virtual time in which every disk write takes long."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from cluster.replication.driver import Driver
from tests.support.virtual_time import VirtualLoop


class SlowDiskLoop(VirtualLoop):
    """Runs the work of other threads immediately, and reports its completion later."""

    def __init__(self, takes_s: float) -> None:
        super().__init__()
        self.hangs_next = False
        self.slower_s: dict[object, Callable[[], float]] = {}  # by executor
        self._takes_s = takes_s
        self._free_at_s: dict[int, float] = {}

    def run_in_executor[T](self, executor: Any, func: Callable[..., T], *args: Any) -> Any:
        """Run `func`; each executor has one thread."""
        future: asyncio.Future[T] = self.create_future()
        result = func(*args)
        begins_s = max(self.time(), self._free_at_s.get(id(executor), 0.0))
        takes_s = self._takes_s + self.slower_s.get(executor, float)()
        ends_s = self._free_at_s[id(executor)] = begins_s + (1e6 if self.hangs_next else takes_s)
        self.hangs_next = False
        self.call_at(ends_s, lambda: future.cancelled() or future.set_result(result))
        return future


def run_on_slow_disks[T](main: Coroutine[Any, Any, T], takes_s: float) -> T:
    """Run a coroutine in which each write takes `takes_s` of virtual time."""
    with asyncio.Runner(loop_factory=lambda: SlowDiskLoop(takes_s)) as runner:
        return runner.run(main)


def slow_down(member: Driver, by_s: Callable[[], float]) -> None:
    """Make each write of one member's log take longer."""
    loop = asyncio.get_running_loop()
    assert isinstance(loop, SlowDiskLoop)
    loop.slower_s[member._log_thread] = by_s


def hang_next_write() -> None:
    """Make the next write of the running loop hang forever."""
    loop = asyncio.get_running_loop()
    assert isinstance(loop, SlowDiskLoop)
    loop.hangs_next = True
