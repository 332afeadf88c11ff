"""Defines what `tables` prints: the types of rows and columns, and the names of the formats."""

from collections.abc import Mapping
from typing import Any

Row = Mapping[str, Any]
Columns = Mapping[str, str]
"""Maps JSON members to column headings."""

WORDS = ("table", "json", "markdown")
"""The formats that are not templates."""


def table_columns(*names: str) -> dict[str, str]:
    """Return the columns of some members; "Name" has the heading NAME, and "At=TIME" has TIME."""
    parts = (name.partition("=") for name in names)
    return {member: heading or member.upper() for member, _, heading in parts}


def is_table(form: str) -> bool:
    """Whether the format is a table with headings."""
    return form == "table" or form.startswith("table ")
