"""Brings durations and schedules of our own keys from the forms that people type to the usual one.

Managers of every release get the form that they know. A text that they take stays as it is, so that
no service changes, and so does one that is not understood: the error then shows what was written.
"""

import re
from typing import Final

_PART: Final = (
    r"([0-9]{1,9}(?:\.[0-9]{1,9})?) ?(s(?:ec(?:ond)?s?)?|m(?:in(?:ute)?s?)?|h(?:(?:ou)?rs?)?"
    r"|d(?:ays?)?|w(?:eeks?)?),? ?"
)
_PERIODS: Final = {"hourly": "1h", "daily": "1d", "weekly": "1w"}
_WORDS: Final = (*_PERIODS, "midnight", "monthly", "yearly", "annually")
_LONGEST: Final = 256  # characters


def usual_duration(text: str) -> str:
    """Return "1h30m" for "1 hour 30 min" or "1H30M". "1M" stays, as it may be a month."""
    words = " ".join(text.lower().split())
    words = _PERIODS.get(
        words, f"1{words}" if words in ("minute", "hour", "day", "week") else words
    )
    if (
        len(text) > _LONGEST
        or re.fullmatch("[0-9 ]+M", text)
        or not re.fullmatch(f"(?:{_PART}){{1,5}}", words)
    ):
        return text
    return "".join(number + unit[0] for number, unit in re.findall(_PART, words))


def usual_schedule(text: str) -> str:
    """Return "CRON_TZ=UTC @daily" for "cron_tz=UTC Daily", and "@every 5m" for "every 5 min"."""
    fields = text.split()
    zone = []
    if fields and (named := re.fullmatch("(cron_tz=|tz=)(.*)", fields[0], re.IGNORECASE)):
        zone = [named[1].upper() + named[2]]
        fields = fields[1:]
    word = "".join(fields[:1]).lower().removeprefix("@")
    if word == "every":
        interval = usual_duration(" ".join(fields[1:]))
        fields = ["@every", re.sub("^([0-9]{1,2})w$", lambda n: f"{int(n[1]) * 7}d", interval)]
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
