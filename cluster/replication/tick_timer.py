"""Tells `driver` when to tick its Raft member, and wakes a quiet member less often.

A member is quiet once it has had no work but plain heartbeats for `QUIET_AFTER_TICKS`. Then:

- The leader takes two ticks at once, so it sends every second heartbeat.
- A follower starts its timer anew with each heartbeat, which resets the election timeout anyway. It
  takes the ticks only if the next heartbeat is missing.

A leader that stops is then replaced as soon as at other times, and may stall for as long. Its last
heartbeat is up to a tick older, but the followers count from that heartbeat and not from their tick
before it.
"""

import asyncio
from collections.abc import Callable
from typing import Final

QUIET_AFTER_TICKS: Final = 10

QUIET_LEADER_TICKS: Final = 2
QUIET_FOLLOWER_TICKS: Final = QUIET_LEADER_TICKS + 1
"""Longer than a quiet leader's pause, and no longer than `peers.PROBE_LEADER_S`."""


class TickTimer:
    """Calls a function when ticks are due; the owner then has to `start` it again."""

    def __init__(self, tick_s: float, on_ticks: Callable[[int], None]) -> None:
        """Do not start yet; `on_ticks` gets the number of ticks that are due."""
        self._tick_s = tick_s
        self._on_ticks = on_ticks
        self._timer: asyncio.TimerHandle | None = None
        self._started_s = 0.0
        self._ticks = 0  # for which the timer waits
        self._due_s = 0.0
        self._ticks_without_work = 0

    @property
    def is_quiet(self) -> bool:
        """Whether `note_work` has not been called for `QUIET_AFTER_TICKS`."""
        return self._ticks_without_work >= QUIET_AFTER_TICKS

    def start(self, ticks: int, *, slowed_by: int = 1) -> None:
        """Wait for so many ticks from now on, in place of the former wait."""
        self._started_s = asyncio.get_running_loop().time()
        self._wait(ticks, self._started_s + ticks * slowed_by * self._tick_s)

    def note_work(self) -> None:
        """End the quiet time, and shorten a longer wait to one tick."""
        self._ticks_without_work = 0
        due_s = self._started_s + self._tick_s
        if self._timer is not None and due_s < self._due_s:
            self._wait(1, due_s)

    def stop(self) -> None:
        """End the wait."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _wait(self, ticks: int, due_s: float) -> None:
        self.stop()
        self._ticks = ticks
        self._due_s = due_s
        self._timer = asyncio.get_running_loop().call_at(due_s, self._expire)

    def _expire(self) -> None:
        # The ticks are counted and not read from the clock. Otherwise a member that has stalled
        # itself would take its leader for silent.
        self._timer = None
        self._ticks_without_work += self._ticks
        self._on_ticks(self._ticks)
