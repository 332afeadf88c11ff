"""Periodic loops share their wake-ups."""

import asyncio

from cluster.runtime.periods import next_period
from cluster.runtime.task_group import results_of
from tests.support.virtual_time import in_virtual_time


@in_virtual_time
async def test_loops_that_began_apart_wake_up_together_once_a_period():
    loop = asyncio.get_running_loop()
    await next_period(2.0)
    began_s = loop.time()

    async def wake_ups(delay_s: float, period_s: float) -> list[float]:
        await asyncio.sleep(delay_s)
        times_s = []
        for _ in range(2):
            await next_period(period_s)
            times_s.append(round(loop.time() - began_s, 3))
        return times_s

    woken = await results_of([wake_ups(0.1, 1.0), wake_ups(0.7, 1.0), wake_ups(0.3, 2.0)])
    assert woken == [[1, 2], [1, 2], [2, 4]]
