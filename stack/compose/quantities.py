"""Parses sizes and CPU counts into the numbers of the Engine API, and formats its durations."""

import re
from fractions import Fraction

_MAX_LENGTH = 60  # characters; longer ones are slow to compute

_LIMIT = 2**63  # of signed 64-bit integers

_SIZE = re.compile(
    r"([0-9][0-9_]*(?:\.[0-9]*)?(?:e[-+]?[0-9]{1,2})?|\.[0-9]+) ?(?:([kmgtp])(?:i?b)?|b)?"
)
_POWERS = {None: 0, "k": 1, "m": 2, "g": 3, "t": 4, "p": 5}
_CPUS = re.compile(r"[+]?([0-9]+(?:\.[0-9]*)?|\.[0-9]+)(?:[eE][-+]?[0-9]{1,2})?")


def size_bytes(text: str) -> int:
    """Parse a size such as "512m", "1.5g", "64kb" or "1024" into bytes.

    Units are powers of 1024; fractions of a byte are rounded down.

    Raises:
        ValueError: invalid size.
    """
    match = _SIZE.fullmatch(text.removeprefix("+").lower())
    if not match or len(text) > _MAX_LENGTH:
        raise ValueError(f"invalid size {text!r}: write it like 512m or 1g")
    size = int(Fraction(match[1].replace("_", "")) * 1024 ** _POWERS[match[2]])
    if size >= _LIMIT:
        raise ValueError(f"invalid size {text!r}: it does not fit into 64 bits")
    return size


def nano_cpus(text: str) -> int:
    """Parse a CPU count such as "0.5" or "2" into billionths of a CPU.

    Raises:
        ValueError: invalid number, finer than a billionth, or too large.
    """
    if not _CPUS.fullmatch(text) or len(text) > _MAX_LENGTH:
        raise ValueError(f"invalid number of CPUs {text!r}: write it like 0.5")
    nano = Fraction(text) * 10**9
    if nano.denominator != 1:
        raise ValueError(f"invalid number of CPUs {text!r}: at most nine decimal places")
    if nano >= _LIMIT:
        raise ValueError(f"invalid number of CPUs {text!r}: it does not fit into 64 bits")
    return int(nano)


def duration_text(nanoseconds: int) -> str:
    """Format a duration like Go: "1m30s", "1.5s", "250ms", "0s"."""
    sign = "-" if nanoseconds < 0 else ""
    rest = abs(nanoseconds)
    if rest == 0:
        return "0s"
    for unit, size in (("ns", 1), ("µs", 10**3), ("ms", 10**6)):
        if rest < size * 1000:
            return f"{sign}{_decimal(rest, size)}{unit}"
    minutes, rest = divmod(rest, 60 * 10**9)
    hours, minutes = divmod(minutes, 60)
    seconds = f"{_decimal(rest, 10**9)}s"
    if hours:
        return f"{sign}{hours}h{minutes}m{seconds}"
    return f"{sign}{minutes}m{seconds}" if minutes else f"{sign}{seconds}"


def _decimal(amount: int, unit: int) -> str:
    whole, rest = divmod(amount, unit)
    width = len(str(unit)) - 1
    return f"{whole}.{rest:0{width}d}".rstrip("0").removesuffix(".")
