"""Measures how late a daemon's event loop runs; `cluster.daemon.node_metrics` publishes it.

The watch sets a timer again and again, and notes by how much it is late. That delay has two causes:
the loop was busy with other work, or the machine gave the process no CPU. The CPU time of the
loop's thread tells them apart.
"""

import asyncio
import time
from collections import deque
from typing import Final

from cluster.metrics.histogram import Histogram
from cluster.model.messages.loop_times import Durations, LoopTimes
from cluster.runtime.log import log
from cluster.runtime.periods import rest_of_period_s

PERIOD_S: Final = 0.25
"""A stall may seem shorter by this much. A shorter period would wake an idle node more often."""

STALL_S: Final = 1.0
"""A longer delay is logged, as an election may begin after this time."""

_KEPT_STALLS: Final = 8


class LoopWatch:
    """The delays of one event loop since the process started."""

    def __init__(self) -> None:
        self._delays = Histogram()
        self._busy = Histogram()
        self._stalls: deque[tuple[float, float]] = deque(maxlen=_KEPT_STALLS)  # end and length

    async def run(self) -> None:
        """Measure the running loop until cancelled."""
        loop = asyncio.get_running_loop()
        while True:
            pause_s = rest_of_period_s(PERIOD_S)
            due_s = loop.time() + pause_s
            began_cpu_s = time.thread_time()
            await asyncio.sleep(pause_s)
            delay_s = max(0.0, loop.time() - due_s)
            busy_s = min(delay_s, time.thread_time() - began_cpu_s)
            self._delays.observe(delay_s)
            self._busy.observe(busy_s)
            if delay_s > STALL_S:
                self._stalls.append((loop.time(), delay_s))
                log.warning("event loop stalled", delay_s=round(delay_s, 2), cpu_s=round(busy_s, 2))

    def longest_stall_s(self, within_s: float) -> float:
        """Return the longest stall that has ended within the last seconds, 0 for none."""
        since_s = asyncio.get_running_loop().time() - within_s
        return max((length_s for end_s, length_s in self._stalls if end_s >= since_s), default=0.0)

    def times(self) -> LoopTimes:
        """Return what has been measured so far."""
        return LoopTimes(delays=_durations(self._delays), busy=_durations(self._busy))


def _durations(histogram: Histogram) -> Durations:
    return Durations(
        bounds=histogram.bounds, counts=histogram.cumulative(), total_s=histogram.total_s
    )
