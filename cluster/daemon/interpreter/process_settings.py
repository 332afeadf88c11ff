"""Sets up and runs a daemon's process, with one heap that shrinks again and enough open files."""

import asyncio
import contextlib
import gc
import itertools
import resource
import sys
from collections.abc import Awaitable, Callable
from typing import Final

from cluster.daemon.interpreter.ending import Ending
from cluster.daemon.interpreter.watchdog import start_watchdog
from cluster.runtime.log import log
from cluster.runtime.task_group import TaskGroup
from cluster.system import libc, systemd
from cluster.system.locked_code import lock_own_code

_USUAL_FULL_EVERY: Final = 10  # collections of the middle generation; Python's own default
_RARE_FULL_EVERY: Final = 100


_LARGE_HEAP_BLOCKS: Final = 1_000_000
"""The leader of 2,000 nodes has allocated about 1.4 million."""

_PASSES_PER_LOCK: Final = 12
"""The C library loads libraries too, but looking for them in each pass is a tenth of idle work."""


def raise_file_limit() -> None:
    """Allow this process as many open files as it may allow itself.

    Each network needs open files, and on a manager so does each worker. Shells and systemd start a
    process with a limit of only 1024.
    """
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    with contextlib.suppress(OSError, ValueError):  # the kernel's own limit was lowered since
        resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))


def prepare_process(log_level: str) -> None:
    """Make the settings that both daemons have, before any thread has started."""
    log.setLevel(log_level.upper())
    systemd.take_variables()
    raise_file_limit()
    # glibc gives each thread its own heap, and what one of them frees is of no use to the others.
    # Python lets its threads take turns, so that they hardly wait for each other on a single one.
    libc.mallopt(libc.M_ARENA_MAX, 1)


async def run_process(run: Callable[[asyncio.Event], Awaitable[None]], trim_s: float) -> None:
    """Run a daemon whose modules are loaded; `run` gets the event that tells it to stop."""
    gc.freeze()  # or each full collection would visit all modules
    lock_own_code()
    start_watchdog()
    async with TaskGroup() as group:
        trimming = group.create_task(_return_free_memory(trim_s))
        await run(Ending().stop)
        trimming.cancel()


def pace_collections() -> None:
    """Make full garbage collections rarer while the heap is large.

    With 2,000 nodes, each blocks the event loop for half a second and finds almost no garbage.
    """
    young, middle, _ = gc.get_threshold()
    is_large = sys.getallocatedblocks() > _LARGE_HEAP_BLOCKS
    gc.set_threshold(young, middle, _RARE_FULL_EVERY if is_large else _USUAL_FULL_EVERY)


async def _return_free_memory(interval_s: float) -> None:
    """Periodically return free memory inside the heap to the system, until cancelled.

    The C library does that only at the heap's end, so a process would stay as large as it ever was.
    Each pass also calls `pace_collections`, and locks the libraries that new modules have loaded.
    """
    modules = len(sys.modules)
    for number in itertools.count(1):
        await asyncio.sleep(interval_s)
        libc.malloc_trim()
        pace_collections()
        if len(sys.modules) != modules or number % _PASSES_PER_LOCK == 0:
            modules = len(sys.modules)
            lock_own_code()
