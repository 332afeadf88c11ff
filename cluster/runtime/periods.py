"""Lets the periodic loops of a daemon wake up together.

Waking up costs an idle process more than most of its loops do, as its CPU's caches are cold then.
"""

import asyncio
import math
from typing import Final

_EARLY_S: Final = 1e-6
"""A timer may fire this much before its time, which must not count as the period before."""


async def next_period(period_s: float) -> None:
    """Sleep until the loop's time is the next multiple of the period, which may be at once.

    So this is for loops that look for work, and not for a pause that must have its full length.
    """
    await asyncio.sleep(rest_of_period_s(period_s))


def rest_of_period_s(period_s: float) -> float:
    """Return the time until the loop's time is the next multiple of the period."""
    if not period_s:
        return 0.0
    now_s = asyncio.get_running_loop().time()
    periods = math.floor((now_s + _EARLY_S) / period_s) + 1
    return periods * period_s - now_s
