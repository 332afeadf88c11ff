"""Lets systemd restart a daemon whose event loop hangs.

systemd aborts a process that sends no *ping* within the unit's ``WatchdogSec``. A thread sends the
pings through `cluster.system.systemd`, so a loop that is merely slow loses none. Before each ping,
the thread takes a *look* at the loop, and asks it for a *tick*: a callback that only counts.
"""

import asyncio
import faulthandler
import threading
import time
from typing import Final, NamedTuple

from cluster.runtime.log import log
from cluster.system import systemd

START_LIMIT_S: Final = 180.0
"""The ``WatchdogSec`` of both units, which is enough for a very slow start."""

LIMIT_S: Final = 20.0
"""The limit of a daemon that runs. A stall of the whole host of 15 s fits between two pings."""

LOOK_S: Final = 2.0

MAX_BUSY_S: Final = 180.0
"""A loop that computes for this long without a tick is taken for an endless one."""

_MAX_IDLE_LOOKS: Final = 2
"""So many looks may find no progress. They are counted, as a stalled host makes no looks."""

_LOOKS_PER_LIMIT: Final = 4  # at least, if an administrator has chosen a short limit
_STDERR: Final = 2


class Look(NamedTuple):
    """What the thread knows of the loop."""

    ticks: int
    cpu_s: float  # of the loop's thread
    ticked_s: float  # monotonic; when a look has last found a new tick
    idle_looks: int = 0

    @property
    def is_alive(self) -> bool:
        """Whether a ping is due."""
        return self.idle_looks <= _MAX_IDLE_LOOKS


def start_watchdog() -> None:
    """Watch the running loop until it is closed, if systemd watches this process."""
    limit_s = systemd.watchdog_limit_s()
    if limit_s is None:
        return
    faulthandler.enable(_STDERR)  # systemd's SIGABRT then prints the stacks of all threads
    ping = "WATCHDOG=1"
    if limit_s == START_LIMIT_S:  # any other is the administrator's choice
        ping += f"\nWATCHDOG_USEC={LIMIT_S * 1e6:.0f}"
    watch = _Watch(ping, min(LOOK_S, limit_s / _LOOKS_PER_LIMIT))
    threading.Thread(target=watch.run, name="watchdog", daemon=True).start()


def next_look(last: Look, ticks: int, cpu_s: float, now_s: float) -> Look:
    """Return what is known after a look. Progress is a tick, or computing for a limited time."""
    if ticks != last.ticks:
        return Look(ticks, cpu_s, ticked_s=now_s)
    is_busy = cpu_s > last.cpu_s and now_s - last.ticked_s < MAX_BUSY_S
    idle_looks = 0 if is_busy else last.idle_looks + 1
    return Look(ticks, cpu_s, last.ticked_s, idle_looks)


class _Watch:
    """It is made in the loop's thread, and runs in another."""

    def __init__(self, ping: str, interval_s: float) -> None:
        self._ping = ping
        self._interval_s = interval_s
        self._loop = asyncio.get_running_loop()
        self._cpu_clock = time.pthread_getcpuclockid(threading.get_ident())
        self._ticks = 0

    def run(self) -> None:
        look = Look(self._ticks, cpu_s=0.0, ticked_s=time.monotonic())
        while True:
            if look.is_alive:
                with log.warning_on(OSError, event="systemd's watchdog was not reached"):
                    systemd.notify(self._ping)
            try:
                self._loop.call_soon_threadsafe(self._tick)
            except RuntimeError:  # the loop is closed
                return
            time.sleep(self._interval_s)
            cpu_s = time.clock_gettime(self._cpu_clock)
            look = next_look(look, self._ticks, cpu_s, time.monotonic())

    def _tick(self) -> None:
        self._ticks += 1
