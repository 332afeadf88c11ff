"""Measures whether the time for an operation grows faster than its input."""

import gc
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager


@contextmanager
def no_garbage_collection() -> Iterator[None]:
    """Keep the objects that earlier tests have left, and their finalizers, out of a measurement."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


def seconds_of(work: Callable[[], object]) -> float:
    """Do something and return the processor's time for it, which other processes do not change."""
    with no_garbage_collection():
        start = time.thread_time()
        work()
        return time.thread_time() - start


def lines_of(work: Callable[[], object]) -> int:
    """Do something and return how many lines of Python that has executed."""
    lines = 0

    def trace(*_):
        nonlocal lines
        lines += 1
        return trace

    before = sys.gettrace()
    with no_garbage_collection():
        sys.settrace(trace)
        try:
            work()
        finally:
            sys.settrace(before)
    return lines


def grows_too_fast(seconds: Callable[[int], float], size: int, *, noticeable_s: float) -> bool:
    """Return whether four times the size needs more than eight times as long.

    Work that grows with its square needs sixteen times as long.

    Args:
        seconds: does the work for a size, and returns its time.
        size: a size for which work that grows with its square takes longer than `noticeable_s`.
        noticeable_s: what takes less time is not looked at again.
    """
    first_s = seconds(size)
    if first_s < noticeable_s:
        return False
    warm_s = min(first_s, seconds(size))  # the first call may have filled caches
    if seconds(4 * size) <= 6 * warm_s:  # so clearly even that more samples would only cost time
        return False
    for _ in range(3):  # a busy machine is slow by chance, but not each time
        short, long = (min(seconds(one) for _ in range(3)) for one in (size, 4 * size))
        if long <= 8 * short:
            return False
    return True
