"""The clock from which all decisions take the time; tests pass one that they control.

Beside it is the pause before a retry.
"""

import time
from typing import Protocol

from cluster.model.units import SECOND_NS, DurationNs, Timestamp


class Clock(Protocol):
    """A source of wall-clock and monotonic time."""

    def now(self) -> Timestamp:
        """Return the wall clock in nanoseconds since 1970 (UTC)."""

    def monotonic_s(self) -> float:
        """Return a monotonic time in seconds, for deadlines within this process."""


class SystemClock:
    """The clock of the operating system."""

    def now(self) -> Timestamp:
        """Return the wall clock in nanoseconds since 1970 (UTC)."""
        return Timestamp(time.time_ns())

    def monotonic_s(self) -> float:
        """Return a monotonic time in seconds."""
        return time.monotonic()


def pause_ns(failures: int) -> DurationNs:
    """Return the pause after one or more failures in a row: 0.1 s, doubling up to 10 s."""
    return min(10 * SECOND_NS, SECOND_NS // 10 << min(failures - 1, 16))
