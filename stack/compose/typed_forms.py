"""Normalizes the durations and schedules that people write for our own keys, such as "1 hour".

The result is a form that managers of every release accept. A text that they accept already is not
changed, so that no service is updated. Neither is a text that is not understood, so that the error
shows what the user wrote.
"""

import re
from typing import Final

_PART: Final = (
    r"([0-9]{1,9}(?:\.[0-9]{1,9})?) ?(s(?:ec(?:ond)?s?)?|m(?:in(?:ute)?s?)?|h(?:(?:ou)?rs?)?"
    r"|d(?:ays?)?|w(?:eeks?)?),? ?"
)
_PERIODS: Final = {"hourly": "1h", "daily": "1d", "weekly": "1w"}
_WORDS: Final = (*_PERIODS, "midnight", "monthly", "yearly", "annually")
_UNITS: Final = ("minute", "hour", "day", "week")
_LONGEST_CHARACTERS: Final = 256  # no duration is longer, and matching such a text would be slow
_DAYS_A_WEEK: Final = 7


def usual_duration(text: str) -> str:
    """Return "1h30m" for "1 hour 30 min" or "1H30M". "1M" stays, as it may be a month."""
    words = " ".join(text.lower().split())
    if words in _PERIODS:
        words = _PERIODS[words]
    elif words in _UNITS:
        words = f"1{words}"
    if len(text) > _LONGEST_CHARACTERS or re.fullmatch("[0-9 ]+M", text):
        return text
    if not re.fullmatch(f"(?:{_PART}){{1,5}}", words):
        return text
    return "".join(number + unit[0] for number, unit in re.findall(_PART, words))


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
        interval = usual_duration(" ".join(fields[1:]))
        if weeks := re.fullmatch("([0-9]{1,2})w", interval):  # managers know no weeks here
            interval = f"{int(weeks[1]) * _DAYS_A_WEEK}d"
        fields = ["@every", interval]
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
