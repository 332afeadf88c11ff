"""Declares options that take a time, which `stack.engine_api.durations` reads.

A *lifetime* says how long something is kept or valid. People count that in days, so a number
without a unit is refused there.
"""

import math
from typing import Final

import click

from stack.console.option_groups import Decorator
from stack.engine_api.durations import is_bare_number, option_s
from stack.errors import UsageError

TASKS_TIMEOUT_S: Final = 300.0
"""How long commands wait for tasks by default; that leaves time to pull a large image."""


def duration(value: str | float) -> float:
    """Convert "90", "1.5" and "1m30s" to seconds.

    Raises:
        click.BadParameter: it is negative or no duration.
    """
    try:
        seconds = option_s(str(value))
    except ValueError:
        problem = f"{value!r} is not a time: write seconds, or a duration such as 1m30s"
        raise click.BadParameter(problem) from None
    if not seconds >= 0:  # also for nan
        raise click.BadParameter(f"{value} is below 0")
    return seconds


class WholeSeconds(click.IntRange):
    """A time within a range, rounded up to whole seconds."""

    def convert(
        self, value: str | int, param: click.Parameter | None, ctx: click.Context | None
    ) -> int:
        """Return the seconds."""
        seconds = duration(value)
        if math.isinf(seconds):
            self.fail(f"{value} is above {self.max}", param, ctx)
        return int(super().convert(math.ceil(seconds), param, ctx))


def read_lifetime(ctx: click.Context, option: click.Parameter, text: str | None) -> float | None:
    """Return the seconds of a lifetime, as the callback of its option."""
    if text is None or ctx.resilient_parsing:  # the shell's completion must print nothing
        return None
    seconds = duration(text)
    require_unit(option.opts[0], text)
    return seconds


def require_unit(option: str, text: str) -> None:
    """Refuse a lifetime without a unit: as seconds, it would end long before the user expects it.

    Raises:
        UsageError: the text is a number above 0.
    """
    if is_bare_number(text) and 0 < float(text) < math.inf:
        number = f"{float(text):.12g}"
        raise UsageError(
            f"{option} {number} has no unit: write {number}d for days, {number}h for hours,"
            f" or {number}s for seconds"
        )


def seconds_option(*names: str, default: float, text: str) -> Decorator:
    """Return an option for a time in seconds."""
    return click.option(
        *names, type=duration, default=default, show_default=True, metavar="SECONDS", help=text
    )
