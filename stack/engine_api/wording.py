"""Formats byte sizes and long lists of names for the messages of client and daemon."""

from __future__ import annotations

from collections.abc import Iterable


def format_size(size_bytes: float) -> str:
    """Return a size with three digits, in units of 1000 as Docker shows it: "12.3 MB"."""
    for unit in ("B", "kB", "MB", "GB"):
        if abs(size_bytes) < 999.5:
            return f"{size_bytes:.3g} {unit}"
        size_bytes /= 1000
    return f"{size_bytes:.3g} TB"


def name_some(names: Iterable[str], most: int) -> str:
    """Return the first `most` names and the number of the others: "a, b and 3 more"."""
    listed = list(names)
    shown = ", ".join(listed[:most])
    return f"{shown} and {len(listed) - most} more" if len(listed) > most else shown
