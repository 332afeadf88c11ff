"""Calculates the times of a schedule, such as ``0 3 * * *`` or ``@every 15m``.

`cronsim` matches the fields, and has Debian's rule for daylight saving time. This module adds the
forms that swarm-cronjob accepts. It reads no clock; time zones are the host's, else `tzdata`'s.
"""

import functools
import re
from contextlib import suppress
from datetime import UTC, datetime, tzinfo
from typing import Final
lazy from zoneinfo import ZoneInfo

lazy from cronsim import CronSim, CronSimError  # few clusters have schedules

from cluster.model.units import SECOND_NS, Timestamp
from stack.engine_api.durations import stored_interval_s

_FIELDS: Final = 5  # minute, hour, day of the month, month and day of the week
_DAY_OF_MONTH: Final = -3  # counted from the end, since a time zone or seconds may come first
_DAY_OF_WEEK: Final = -1
_CACHED_SCHEDULES: Final = 1024  # each deployment and each quota asks about the same ones

_MAX_LENGTH: Final = 256
_WORDS: Final = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
_LONGEST_S: Final = 366 * 86_400
_FORMS: Final = 'write it like "0 3 * * *" (minute, hour, day, month, weekday) or "@every 15m"'


def next_time(schedule: str, after: Timestamp) -> Timestamp:
    """Return the first time of a schedule that is later than `after`.

    Raises:
        ValueError: the schedule is invalid, or has no further time; the message says why.
    """
    if len(schedule) > _MAX_LENGTH:
        raise ValueError(f"it has more than {_MAX_LENGTH} characters")
    fields = schedule.split()
    zone: tzinfo = UTC
    if fields and fields[0].startswith(("CRON_TZ=", "TZ=")):
        zone = _zone(fields.pop(0).partition("=")[2])
    if fields[:1] == ["@every"]:
        step_ns = _interval_s(" ".join(fields[1:])) * SECOND_NS
        return Timestamp((after // step_ns + 1) * step_ns)
    if fields and "=" in fields[0]:
        raise ValueError("a time zone is written like CRON_TZ=Europe/Berlin, in capitals and once")
    if fields and fields[0][0] not in "0123456789*?" and " ".join(fields) not in _WORDS:
        raise ValueError(f"the known words are {', '.join(_WORDS)} and @every; or {_FORMS}")
    if len(fields) > _FIELDS and re.match("[./]|[a-z]+ ", " ".join(fields[_FIELDS:])):
        raise ValueError("it has a command, as in a crontab: write that as the service's command")
    fields = _WORDS.get(" ".join(fields), " ".join(fields)).replace("?", "*").split()
    second = 0
    if len(fields) == _FIELDS + 1 and re.fullmatch("[0-5]?[0-9]", fields[0]):
        second = int(fields.pop(0))  # cronsim has Debian's rule for five fields only
    found_s = _next_s(" ".join(fields), zone, after // SECOND_NS - second)
    return Timestamp((found_s + second) * SECOND_NS)


@functools.lru_cache(maxsize=_CACHED_SCHEDULES)
def schedule_problem(schedule: str) -> str:
    """Return why a schedule is invalid; "" if it is valid."""
    try:
        next_time(schedule, Timestamp(0))
    except ValueError as error:
        return f"{schedule[:_MAX_LENGTH]!r} is not a valid schedule: {error}"
    return ""


@functools.lru_cache(maxsize=_CACHED_SCHEDULES)
def runs_a_minute(schedule: str) -> int:
    """Return how often a schedule is due in its first active minute; 0 if it is invalid."""
    count = 0
    with suppress(ValueError):
        first = next_time(schedule, Timestamp(-1))
        at = first
        while at < first + 60 * SECOND_NS:
            at = next_time(schedule, at)
            count += 1
    return count


def from_swarm_cronjob(schedule: str) -> str:
    """Rewrite a valid schedule so that it runs on the same days as under swarm-cronjob.

    There ``*/2`` restricts a day field as a list does, so either field may match, and steps through
    the week end on Saturday.
    """
    fields = schedule.replace("?", "*").split()
    if len(fields) >= _FIELDS:
        fields[_DAY_OF_MONTH] = _as_restriction(fields[_DAY_OF_MONTH], all_days="1-31")
        fields[_DAY_OF_WEEK] = _as_restriction(fields[_DAY_OF_WEEK], all_days="0-6")
    # A step from one day, such as 1/2, becomes one within a range: 1-6/2.
    fields[_DAY_OF_WEEK] = re.sub("(^|,)(0?[0-6]|[A-Za-z]+)/", r"\1\2-6/", fields[_DAY_OF_WEEK])
    return " ".join(fields)


def _as_restriction(field: str, *, all_days: str) -> str:
    """Return a day field that has a star only if it allows every day."""
    parts = field.split(",")
    if "*" in parts or "*/1" in parts:
        return "*"
    return field.replace("*", all_days)


def time_text(at: Timestamp) -> str:
    """Return a time for messages."""
    return f"{datetime.fromtimestamp(at // SECOND_NS, UTC):%Y-%m-%d %H:%M:%S} UTC"


def name_stamp(at: Timestamp) -> str:
    """Return a time in UTC as a part of a name, such as ``20260131-140200``."""
    return f"{datetime.fromtimestamp(at // SECOND_NS, UTC):%Y%m%d-%H%M%S}"


def time_of_stamp(stamp: str) -> Timestamp:
    """Return the time in a `name_stamp`; 0 for any other text."""
    try:
        moment = datetime.strptime(stamp, "%Y%m%d-%H%M%S").replace(tzinfo=UTC)
    except ValueError:
        return Timestamp(0)
    return Timestamp(max(0, int(moment.timestamp())) * SECOND_NS)


def _next_s(fields: str, zone: tzinfo, after_s: int) -> int:
    try:
        for moment in CronSim(fields, datetime.fromtimestamp(after_s, zone)):
            if moment.timestamp() > after_s:  # in a repeated hour, cronsim starts in the first pass
                return int(moment.timestamp())
    except (CronSimError, TypeError, AssertionError) as error:  # the last two for "5L/2"
        problem = str(error).lower() if isinstance(error, CronSimError) else "bad day-of-week"
        raise ValueError(f"{problem}; {_FORMS}") from None
    raise ValueError("no day matches it")


def _interval_s(text: str) -> int:
    # Only the forms that are stored pass; `stack` rewrites the others.
    seconds = stored_interval_s(text)
    if not 1 <= seconds <= _LONGEST_S:
        raise ValueError("@every needs a duration from 1s to 366d, such as 15m or 1h30m")
    return seconds


def _zone(name: str) -> tzinfo:
    try:
        if name[:1].isupper():  # "localtime" would differ between managers
            return UTC if name == "UTC" else ZoneInfo(name)
    except KeyError, ValueError, OSError:
        pass
    raise ValueError(f"time zone {name!r} is unknown: name one like Europe/Berlin")
