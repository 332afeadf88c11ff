"""Reads the durations of options, compose files, schedules and filters.

A duration is written as in Go, with days and weeks too ("1d12h"), or in words ("2 days", "daily").
A number without a unit is no duration here: only `option_s` takes it for seconds.

A duration is sent and stored as a number. The exception is the interval of a schedule, which
managers read with `stored_interval_s`.
"""

import re
from fractions import Fraction
from typing import Final

_SECOND_NS: Final = 10**9
_LIMIT_NS: Final = 2**63  # of signed 64-bit integers
_MAX_CHARACTERS: Final = 256  # longer texts are slow to match and to compute

_UNITS_NS: Final = {
    "ns": 1,
    "us": 10**3,
    "µs": 10**3,
    "μs": 10**3,
    "ms": 10**6,
    "s": _SECOND_NS,
    "m": 60 * _SECOND_NS,
    "h": 3600 * _SECOND_NS,
    "d": 24 * 3600 * _SECOND_NS,
    "w": 7 * 24 * 3600 * _SECOND_NS,
}
_SHORT_PART: Final = rf"(?<![0-9])([0-9]+(?:\.[0-9]*)?|\.[0-9]+)({'|'.join(_UNITS_NS)})"
_PART_IN_WORDS: Final = (
    r"([0-9]{1,9}(?:\.[0-9]{1,9})?) ?(s(?:ec(?:ond)?s?)?|m(?:in(?:ute)?s?)?|h(?:(?:ou)?rs?)?"
    r"|d(?:ays?)?|w(?:eeks?)?),? ?"
)
_SINGLE_WORDS: Final = {
    "minute": "1m",
    "hour": "1h",
    "hourly": "1h",
    "day": "1d",
    "daily": "1d",
    "week": "1w",
    "weekly": "1w",
}


def duration_s(text: str) -> Fraction:
    """Return the exact seconds of a duration, which may be negative or of any size.

    Raises:
        ValueError: the text is no duration.
    """
    short = short_form(text)
    sign = -1 if short.startswith("-") else 1
    rest = short[1:] if short.startswith(("-", "+")) else short
    if len(text) > _MAX_CHARACTERS or not re.fullmatch(f"0|(?:{_SHORT_PART})+", rest):
        raise ValueError(f"invalid duration {text!r}: write it like 10s or 1m30s")
    parts = re.findall(_SHORT_PART, rest)
    total_ns = sum(Fraction(number) * _UNITS_NS[unit] for number, unit in parts)
    return Fraction(sign * total_ns, _SECOND_NS)


def duration_ns(text: str) -> int:
    """Return a duration in the nanoseconds of the Engine API.

    Raises:
        ValueError: the text is no duration, or one that is too long for the API.
    """
    return _for_api(text, duration_s(text))


def option_s(text: str) -> float:
    """Return the seconds of an option's value, which is a duration or a number of seconds.

    The number may be "inf" or "nan", so the caller checks the range.

    Raises:
        ValueError: the text is neither.
    """
    if is_bare_number(text):
        return float(text)
    return int(duration_s(text) * _SECOND_NS) / float(_SECOND_NS)


def option_ns(text: str) -> int:
    """Return what `option_s` reads in the nanoseconds of the Engine API.

    Raises:
        ValueError: as for `duration_ns`.
    """
    return _for_api(text, float(text)) if is_bare_number(text) else duration_ns(text)


def is_bare_number(text: str) -> bool:
    """Whether a text is a number without a unit."""
    try:
        float(text)
    except ValueError:
        return False
    return True


def stored_interval_s(text: str) -> int:
    """Return the seconds after ``@every`` as managers read them, or else 0.

    The sum is one of floats, so that a stored schedule keeps the way it rounds half a second.
    """
    if not re.fullmatch(r"(?:[0-9]{1,8}(?:\.[0-9]{1,8})?[dhms])+", text):
        return 0
    parts = re.findall(_SHORT_PART, text)
    return round(sum(float(number) * (_UNITS_NS[unit] // _SECOND_NS) for number, unit in parts))


def short_form(text: str) -> str:
    """Return "1h30m" for "1 hour 30 min" or "1H30M", and any other text as it is.

    "1M" stays too, as it may be a month.
    """
    if len(text) > _MAX_CHARACTERS or re.fullmatch("[0-9 ]+M", text):
        return text
    words = " ".join(text.lower().split())
    words = _SINGLE_WORDS.get(words, words)
    if not re.fullmatch(f"(?:{_PART_IN_WORDS}){{1,5}}", words):
        return text
    return "".join(number + unit[0] for number, unit in re.findall(_PART_IN_WORDS, words))


def _for_api(text: str, seconds: Fraction | float) -> int:
    nanoseconds = seconds * _SECOND_NS
    if not -_LIMIT_NS < nanoseconds < _LIMIT_NS:  # also for nan
        raise ValueError(f"invalid duration {text!r}: the maximum is 292 years")
    return int(nanoseconds)
