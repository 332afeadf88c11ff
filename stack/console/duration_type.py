"""Options that take a time: seconds, or a duration as in compose files."""

from typing import Final

import click

from stack.console.option_groups import Decorator

TASKS_TIMEOUT_S: Final = 300.0
"""How long commands wait for tasks by default; that leaves time to pull a large image."""


def duration(value: str | float) -> float:
    """Convert "90", "1.5" and "1m30s" to seconds.

    Raises:
        click.BadParameter: it is negative or no duration.
    """
    try:
        seconds = float(value)
    except ValueError:
        from stack.compose.quantities import duration_ns  # slow to import

        try:
            seconds = duration_ns(str(value)) / 1e9
        except ValueError:
            problem = f"{value!r} is not a time: write seconds, or a duration such as 1m30s"
            raise click.BadParameter(problem) from None
    if not seconds >= 0:  # also for nan
        raise click.BadParameter(f"{value} is below 0")
    return seconds


def seconds_option(*names: str, default: float, text: str) -> Decorator:
    """Return an option for a time in seconds."""
    return click.option(
        *names, type=duration, default=default, show_default=True, metavar="SECONDS", help=text
    )
