"""Normalizes the schedules that people write for our own keys, such as "every 1 hour".

The result is a form that the managers accept. A text that they accept already is not changed,
so that no service is updated. Neither is a text that is not understood, so that the error
shows what the user wrote.
"""

import re
from typing import Final

from stack.engine_api.durations import duration_s, short_form, stored_interval_s

_WORDS: Final = ("hourly", "daily", "weekly", "midnight", "monthly", "yearly", "annually")
_DAY_S: Final = 24 * 3600


def usual_schedule(text: str) -> str:
    """Return "CRON_TZ=UTC @daily" for "cron_tz=UTC Daily", and "@every 5m" for "every 5 min"."""
    fields = text.split()
    zone = []
    named = re.fullmatch("(cron_tz=|tz=)(.*)", fields[0], re.IGNORECASE) if fields else None
    if named:
        zone = [named[1].upper() + named[2]]
        fields = fields[1:]
    word = fields[0].lower().removeprefix("@") if fields else ""
    if word == "every":
        fields = ["@every", _portable_interval(" ".join(fields[1:]))]
    elif word in _WORDS:
        fields[0] = f"@{word}"
    return text if [*zone, *fields] == text.split() else " ".join((*zone, *fields))


def schedule_doubt(schedule: str) -> str:
    """Return a warning if a schedule looks like a daily one with a star too many, else ""."""
    found = re.fullmatch(
        r"((?:[A-Z_]+=\S+ )?)([0-5]?[0-9]) ([01]?[0-9]|2[0-3]) \* \* \* \*",
        " ".join(schedule.split()),
    )
    if not found:
        return ""
    zone, first, second = found.groups()
    return (
        f"runs every hour, as the first of six fields is the second: write "
        f'"{zone}{first} {second} * * *" for every day, or "{zone}{second} * * * *" for every hour'
    )


def _portable_interval(text: str) -> str:
    short = short_form(text)
    if stored_interval_s(short):
        return short
    try:
        seconds = round(duration_s(text))
    except ValueError:
        return text
    if seconds < 1:
        return text
    days, rest_s = divmod(seconds, _DAY_S)
    return f"{seconds}s" if rest_s else f"{days}d"
