"""Reads the values of --since and --until, in the forms that Docker's client accepts."""

import re
from collections.abc import Callable
from datetime import datetime
from typing import Final

from stack.engine_api.durations import duration_ns
from stack.errors import UsageError

_UNIX_TIME: Final = re.compile(r"[0-9]+(?:\.[0-9]*)?")
_DATE: Final = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}")
_DATE_WITH_ZONE: Final = re.compile(rf"({_DATE.pattern})(Z|[+-][0-9]{{2}}:[0-9]{{2}})")


def unix_time_of(option: str, text: str, now_s: Callable[[], float]) -> str:
    """Convert an age, a date or a Unix time to a Unix time; "" stays "".

    A date without a zone is in this machine's. An age is counted back from `now_s`.

    Raises:
        UsageError: the text is none of these.
    """
    if not text or _UNIX_TIME.fullmatch(text):
        return text
    try:
        seconds = _date_s(text) if _DATE.match(text) else now_s() - duration_ns(text) / 1e9
    except ValueError, OverflowError:
        raise UsageError(
            f"{option}: {text!r} is no time: write an age such as 1h30m, a date such as"
            " 2026-01-31T19:00:00, or a Unix time"
        ) from None
    return f"{max(seconds, 0):.6f}"


def _date_s(text: str) -> float:
    if found := _DATE_WITH_ZONE.fullmatch(text):  # Python would take the zone for the time of day
        text = f"{found[1]}T00:00{found[2]}"
    return datetime.fromisoformat(text).timestamp()
