"""Defines the clock from which all decisions take the time, and the pause before a retry.

Tests pass a clock that they control.
"""

import time
from typing import Final, Protocol

from cluster.model.units import SECOND_NS, DurationNs, Timestamp

_FIRST_PAUSE_NS: Final = SECOND_NS // 10
_LONGEST_PAUSE_NS: Final = 10 * SECOND_NS
_MOST_DOUBLINGS: Final = 16  # this only keeps the number small after many failures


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
    doublings = min(failures - 1, _MOST_DOUBLINGS)
    return min(_LONGEST_PAUSE_NS, _FIRST_PAUSE_NS << doublings)
