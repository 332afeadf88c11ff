"""Formats byte sizes, numbers of things and long lists of names for client and daemon."""

from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

_MAX_LINE_LENGTH = 800  # our own words are shorter, so a longer line quotes a long input
_KEPT_LENGTH = 160  # at each end, which is enough for the place and for the remedy


class SizeStyle(NamedTuple):
    """How `format_size` writes a size."""

    units: Mapping[str, int]  # the bytes of each, ascending
    digits: str  # the format of the number; bytes are always whole
    next_unit_from: float


DECIMAL: Final = SizeStyle(
    {"B": 1, "kB": 10**3, "MB": 10**6, "GB": 10**9, "TB": 10**12}, ".3g", 999.5
)
"""As Docker shows images and volumes: "12.3 MB". From 999.5 on, three digits would be 1e+03."""

BINARY: Final = SizeStyle(
    {"B": 1, "KiB": 2**10, "MiB": 2**20, "GiB": 2**30, "TiB": 2**40}, ".1f", 1024
)
"""As Docker shows memory, and beside limits that are powers of two: "5.3 MiB"."""


def format_size(size_bytes: float, style: SizeStyle = DECIMAL) -> str:
    """Return a size with its unit."""
    *smaller, largest = style.units
    numbers = {unit: size_bytes / unit_bytes for unit, unit_bytes in style.units.items()}
    unit = next((unit for unit in smaller if abs(numbers[unit]) < style.next_unit_from), largest)
    digits = ".0f" if unit == "B" else style.digits
    return f"{numbers[unit]:{digits}} {unit}"


def name_some(names: Iterable[str], most: int) -> str:
    """Return the first `most` names and the number of the others: "a, b and 3 more"."""
    listed = list(names)
    shown = ", ".join(listed[:most])
    return f"{shown} and {len(listed) - most} more" if len(listed) > most else shown


def abridged(message: str) -> str:
    """Return a message without the middle of each line that quotes a long input."""
    return "\n".join(map(_abridged_line, message.split("\n")))


def _abridged_line(line: str) -> str:
    if len(line) <= _MAX_LINE_LENGTH:
        return line
    # Only whole words stay, as a part of a secret would not be recognised and hidden.
    start = line[:_KEPT_LENGTH].rpartition(" ")[0]
    end = line[-_KEPT_LENGTH:].partition(" ")[2]
    return f"{start} [… {len(line) - len(start) - len(end)} characters …] {end}".strip()


def counted(number: int, noun: str) -> str:
    """Return a number with its noun: "1 task", "2 tasks"."""
    return f"{number} {noun}{'' if number == 1 else 's'}"


def as_sentence(clause: str) -> str:
    """Make a sentence of a clause; "" stays as it is."""
    return f"{clause[0].upper()}{clause[1:]}." if clause else ""


def float_text(value: float) -> str:
    """Return a number as Go prints it: 1.0 is "1", 1e6 is "1e+06"."""
    text = repr(value).removesuffix(".0")  # the fewest digits that identify the number, as in Go
    if not 1e6 <= abs(value) < 1e16:  # in this range Go has an exponent, and Python has none
        return text
    digits = text.replace(".", "").strip("-0")
    return f"{value:.{len(digits) - 1}e}"
