"""Counts durations by their length, as Prometheus's histograms do.

The `Histogram` of prometheus-client would load that library at the start of both daemons, as they
measure their event loops from then on.
"""

from bisect import bisect_left
from itertools import accumulate
from typing import Final

SECONDS: Final = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)
"""From the sync of a fast disk to a stalled one."""

MINUTES: Final = (0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 300.0)
"""For what users wait for, such as the start of a task."""


class Histogram:
    """Durations in seconds by the smallest bound that is not below them.

    One thread observes. Others may read meanwhile; they miss at most the newest duration.
    """

    __slots__ = ("_counts", "bounds", "total_s")

    def __init__(self, bounds: tuple[float, ...] = SECONDS) -> None:
        """Start empty; `bounds` are ascending."""
        self.bounds = bounds
        self.total_s = 0.0
        self._counts = [0] * (len(bounds) + 1)  # the last is for durations above all bounds

    def observe(self, seconds: float) -> None:
        """Count one duration."""
        self._counts[bisect_left(self.bounds, seconds)] += 1
        self.total_s += seconds

    def cumulative(self) -> tuple[int, ...]:
        """Return how many durations were within each bound, and at the end how many there were."""
        return tuple(accumulate(self._counts))
