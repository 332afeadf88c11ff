"""Formats byte sizes, numbers of things and long lists of names for client and daemon."""

from collections.abc import Iterable

_ROUNDS_TO_1000 = 999.5  # from here on, three digits would show as 1e+03


def format_size(size_bytes: float) -> str:
    """Return a size with three digits, in units of 1000 as Docker shows it: "12.3 MB"."""
    for unit in ("B", "kB", "MB", "GB"):
        if abs(size_bytes) < _ROUNDS_TO_1000:
            return f"{size_bytes:.3g} {unit}"
        size_bytes /= 1000
    return f"{size_bytes:.3g} TB"


def name_some(names: Iterable[str], most: int) -> str:
    """Return the first `most` names and the number of the others: "a, b and 3 more"."""
    listed = list(names)
    shown = ", ".join(listed[:most])
    return f"{shown} and {len(listed) - most} more" if len(listed) > most else shown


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
