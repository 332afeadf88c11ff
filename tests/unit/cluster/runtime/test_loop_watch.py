import asyncio
import time
from collections.abc import Callable

import pytest

from cluster.model.messages.loop_times import LoopTimes
from cluster.runtime import loop_watch
from cluster.runtime.loop_watch import LoopWatch

STALL_S = 0.1


async def times_after(stall: Callable[[], None], monkeypatch: pytest.MonkeyPatch) -> LoopTimes:
    monkeypatch.setattr(loop_watch, "PERIOD_S", 0.01)
    watch = LoopWatch()
    async with asyncio.TaskGroup() as group:
        watching = group.create_task(watch.run())
        await asyncio.sleep(0)
        stall()
        while not watch.times().delays.counts[-1]:
            await asyncio.sleep(0)
        watching.cancel()
    return watch.times()


async def test_a_loop_that_computes_is_late_and_busy(monkeypatch: pytest.MonkeyPatch) -> None:
    def work() -> None:
        end_s = time.thread_time() + STALL_S
        while time.thread_time() < end_s:
            pass

    times = await times_after(work, monkeypatch)
    assert times.delays.total_s >= times.busy.total_s > STALL_S / 2


async def test_a_loop_without_cpu_is_late_but_not_busy(monkeypatch: pytest.MonkeyPatch) -> None:
    times = await times_after(lambda: time.sleep(STALL_S), monkeypatch)
    assert times.delays.total_s > STALL_S / 2 > times.busy.total_s
