"""Lays out tables for a terminal: in colour, and shortened to its width.

`stack.console.output.tables` prints them. Files and pipes get its plain `table` instead.
"""

import re
from collections.abc import Sequence

from stack.console.terminal import BOLD, GREEN, RED, YELLOW, ellipsis, paint, text_width

_GAP = 3
_NARROW_GAP = 2
_MIN_WIDTHS = {"ID": 99, "NAME": 13, "HOSTNAME": 13, "VOLUME NAME": 13, "ERROR": 12}
_DEFAULT_MIN_WIDTH = 7
"""The least widths of columns; IDs stay whole, since commands take them."""

_SHORT_HEADINGS = {
    "DESIRED STATE": "DESIRED",
    "CURRENT STATE": "STATE",
    "MANAGER STATUS": "MANAGER",
    "ENGINE VERSION": "ENGINE",
}
AGO = "ago"
UNDER_A_SECOND = "less than a second"
"""The words with which `stack.console.output.tables` writes an age, and `_AGE` finds it."""

_AGE = re.compile(rf" ({UNDER_A_SECOND}|second|minute|hour|day|week)s? {AGO}\Z")
_SHORT_UNITS = {UNDER_A_SECOND: "0 s", "minute": "min"}  # others keep their first letter
_ENDS_MATTER = ("IMAGE",)
"""Columns that are shortened at their beginning: the end of an image names what it is."""

_COLORED = ("CURRENT STATE", "PHASE", "STATUS", "STATE", "MANAGER STATUS")
_COLORS = {
    **dict.fromkeys(("running", "ready", "complete", "completed", "leader", "reachable"), GREEN),
    **dict.fromkeys(("failed", "rejected", "orphaned", "down", "unreachable", "stopped"), RED),
    **dict.fromkeys(
        ("new", "pending", "assigned", "accepted", "preparing", "starting", "waiting", "updating"),
        YELLOW,
    ),
}


def terminal_table(
    rows: Sequence[Sequence[str]], headings: Sequence[str], columns: int | None, sentences: int = 0
) -> str:
    """Return a table whose cells are shortened to fit the terminal's `columns`, if given.

    If rows end with some `sentences`, a table that does not fit becomes a paragraph for each row.
    """
    widths = _widths(headings, rows)
    gap = _GAP
    shown_headings = headings
    if columns is not None and sum(widths) + gap * (len(widths) - 1) > columns:
        if sentences:
            return "\n".join(_paragraph(row, headings, sentences) for row in rows)
        kept = [at for at in range(len(headings)) if not rows or any(row[at] for row in rows)]
        headings = [headings[at] for at in kept]
        rows = [[_short_age(row[at]) for at in kept] for row in rows]
        shown_headings = [_SHORT_HEADINGS.get(heading, heading) for heading in headings]
        gap = _NARROW_GAP
        available = columns - gap * (len(headings) - 1)
        widths = fitted(_widths(shown_headings, rows), headings, available)
    shown = []
    for number, line in enumerate([shown_headings, *rows]):
        cells = [
            _cell(text, heading, wide, is_heading=number == 0)
            for text, heading, wide in zip(line, headings, widths, strict=True)
        ]
        shown.append((" " * gap).join(cells).rstrip())
    return "\n".join(shown)


def _paragraph(row: Sequence[str], headings: Sequence[str], sentences: int) -> str:
    """Return a row as lines. The terminal wraps them, so that a command can be copied whole."""
    title = (" " * _NARROW_GAP).join(cell for cell in row[:-sentences] if cell)
    labelled = zip(headings[-sentences:], row[-sentences:], strict=True)
    lines = [f"  {heading.capitalize()}: {text}" for heading, text in labelled if text]
    return "\n".join([paint(title, BOLD), *lines, ""])


def _widths(headings: Sequence[str], lines: Sequence[Sequence[str]]) -> list[int]:
    return [max(map(text_width, column)) for column in zip(headings, *lines, strict=True)]


def _short_age(text: str) -> str:
    """Abbreviate an age at the end of a text: "Running 5 min"."""
    return _AGE.sub(lambda age: f" {_SHORT_UNITS.get(age[1], age[1][0])}", text)


def fitted(widths: Sequence[int], headings: Sequence[str], available: int) -> list[int]:
    """Return widths whose sum is `available` if possible: the widest columns give way first."""
    least = [
        min(wide, _MIN_WIDTHS.get(heading, _DEFAULT_MIN_WIDTH))
        for wide, heading in zip(widths, headings, strict=True)
    ]
    found = list(widths)
    while sum(found) > available:
        candidates = [number for number, wide in enumerate(found) if wide > least[number]]
        if not candidates:
            break
        found[max(candidates, key=found.__getitem__)] -= 1
    return found


def _cell(text: str, heading: str, wide: int, *, is_heading: bool) -> str:
    shown = shortened(text, wide, keeps_end=heading in _ENDS_MATTER and not is_heading)
    blanks = " " * (wide - text_width(shown))
    if is_heading:
        return paint(shown, BOLD) + blanks
    color = _COLORS.get(text.partition(" ")[0].rstrip(":").lower()) if heading in _COLORED else None
    if heading == "ERROR" and text:
        color = RED
    return (paint(shown, color) if color else shown) + blanks


def shortened(text: str, wide: int, *, keeps_end: bool = False) -> str:
    """Cut a text to a width, with an ellipsis where something is missing."""
    if text_width(text) <= wide:
        return text
    kept = ""
    for letter in reversed(text) if keeps_end else text:
        if text_width(kept + letter) >= wide:
            break
        kept += letter
    return f"{ellipsis()}{kept[::-1]}" if keeps_end else f"{kept}{ellipsis()}"
