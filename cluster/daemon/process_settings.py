"""Saves a daemon's memory with one heap that shrinks again, and allows it enough open files."""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import resource
from typing import Final

_ARENA_MAX: Final = -8
"""``M_ARENA_MAX`` of ``malloc.h``."""

_MMAP_THRESHOLD: Final = -3
"""``M_MMAP_THRESHOLD``."""

_LARGE_BYTES: Final = 128 << 10


def raise_file_limit() -> None:
    """Allow this process as many open files as it may allow itself.

    Each network takes some, and each worker of a manager some; shells and systemd begin with 1024.
    """
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    with contextlib.suppress(OSError, ValueError):  # the kernel's own limit was lowered since
        resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))


def share_heap() -> None:
    """Have all threads allocate from one heap, before any has started.

    glibc gives each thread one of its own, and what one of them frees is of no use to the others.
    Python lets its threads take turns, so that they hardly wait for each other.
    """
    with contextlib.suppress(AttributeError, OSError):  # other C libraries have one anyway
        ctypes.CDLL(None).mallopt(_ARENA_MAX, 1)


def return_large_blocks() -> None:
    """Have what is large go back to the system at once: on the heap it leaves gaps that stay.

    Not for `stack-netd`, where that doubles the CPU time of a change of rules.
    """
    with contextlib.suppress(AttributeError, OSError):  # only glibc has the setting
        ctypes.CDLL(None).mallopt(_MMAP_THRESHOLD, _LARGE_BYTES)


async def return_free_memory(interval_s: float) -> None:
    """Give the system back what is free between other things on the heap, until cancelled.

    The C library does that only at the heap's end, so a process would stay as large as it ever was.
    """
    trim = getattr(ctypes.CDLL(None), "malloc_trim", None)  # other C libraries have none
    while trim is not None:
        await asyncio.sleep(interval_s)
        trim(0)
