"""Converts the Engine API's times to Unix times.

It avoids `datetime`, which the pure packages that use this module must not import.
"""

import re
from calendar import timegm


def unix_time(timestamp: str) -> int:
    """Return the Unix time of a UTC time such as 2026-12-22T01:02:03.4Z, without the fraction."""
    return timegm(tuple(int(number) for number in re.findall("[0-9]+", timestamp)))
