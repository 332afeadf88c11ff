"""Prints lists: as tables like Docker's client, Markdown, JSON, by a template, or as bare IDs."""

import json
import sys
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any, Final

import click
lazy import tabulate  # slow to import

from stack.console.option_groups import option_group
from stack.console.output.rows import WORDS, Columns, Row, is_table
from stack.console.terminal import ellipsis, harmless, one_line, say, size, text_width
from stack.engine_api.wording import counted
from stack.errors import UsageError
lazy from stack.console.output.row_templates import check_template, filled_in  # slow to import
lazy from stack.console.output.terminal_table import AGO, UNDER_A_SECOND, terminal_table

_SHORT_ID_LENGTH: Final = 12
"""Docker's client shows as many characters of an ID."""


def list_form(value: str) -> str:
    """Check the form of a list: a word, or a template.

    Raises:
        UsageError: the template is wrong.
    """
    if value not in WORDS:
        check_template(value)
    return value


_LONGEST_CELL = 1000
"""Longer cells are cut, because every cell of a column is padded to the longest one."""


class Listing:
    """How a command prints a list: the options --format, --json, --no-trunc and --quiet.

    Attributes:
        form: one of `WORDS` or a template.
        quiet: print only what names a row, unless there is a template.
        is_whole: cut no cell to the width of the terminal.
    """

    def __init__(self, form: str, *, is_json: bool, no_trunc: bool, quiet: bool = False) -> None:
        self.form = "json" if is_json else form
        self.quiet = quiet
        self.is_whole = no_trunc

    def show(
        self, rows: Sequence[Row], columns: Columns, identity: str = "ID", *, sentences: int = 0
    ) -> None:
        """Print rows, which may hold more than a table's columns; `identity` names a row.

        The last `sentences` columns are never cut. A narrow terminal gets a line for each of them.
        """
        if self.form not in WORDS:
            _write(filled_in(self.form, rows, columns))
        elif self.quiet:
            for row in rows:
                say(one_line(str(row[identity])))
        elif self.form == "json":
            say(json.dumps([dict(row) for row in rows], indent=2))
        else:
            whole = list(columns)[len(columns) - sentences :]
            cells = [
                [_cell(str(row[name]), is_whole=name in whole) for name in columns] for row in rows
            ]
            headings = [*columns.values()]
            if self.form == "markdown":
                say(markdown_table(cells, headings))
            elif sys.stdout.isatty():
                width = None if self.is_whole else size()[0]
                say(terminal_table(cells, headings, width, sentences))
            else:
                say(table(cells, headings))


_FORMAT_OPTIONS = (
    click.option(
        "--format",
        "form",
        type=list_form,
        shell_complete=lambda _ctx, _param, typed: [one for one in WORDS if one.startswith(typed)],
        metavar="FORM",
        default="table",
        help="Output format: table, json, markdown, or a Go template as in Docker, such as "
        "'{{.Name}}', 'table {{.ID}}\\t{{.Name}}'.",
    ),
    click.option("--json", "is_json", is_flag=True, hidden=True, help="As --format json."),
    click.option("--no-trunc", is_flag=True, help="Do not shorten columns to fit the terminal."),
)

format_options = option_group("listing", Listing, *_FORMAT_OPTIONS)
"""For a command that shows rows."""

list_options = option_group(
    "listing",
    Listing,
    *_FORMAT_OPTIONS,
    click.option("-q", "--quiet", is_flag=True, help="Print only IDs or names."),
)
"""For a command that lists objects."""


def object_form(value: str) -> str:
    """Check the --format of commands that show whole objects: json, or a template.

    An empty value means json, since a script may pass a variable that is not set.

    Raises:
        UsageError: the template is invalid, or the value is a format that only lists or other
            clients have.
    """
    if value in {"pretty", "raw"} or is_table(value):
        raise UsageError(f"--format {value} is not supported: use json or a template")
    return list_form(value or "json")


object_format_option = click.option(
    "-f",
    "--format",
    "form",
    type=object_form,
    metavar="FORM",
    default="json",
    help="Output format: json, or a Go template as in Docker, such as '{{.Spec.Name}}', "
    "'{{json .Spec}}'.",
)
"""For a command that shows objects as the API gives them."""


def show_objects(
    found: Sequence[Mapping[str, Any]], form: str, *, may_lack: Sequence[str] = ()
) -> None:
    """Print objects as the API gives them, or by a template.

    A template may name the members that an object `may_lack`.
    """
    if form == "json":
        say(json.dumps(found, indent=2))
        return
    rows = [dict.fromkeys(may_lack) | dict(one) for one in found]
    _write(filled_in(form, rows, {}))


def _write(text: str) -> None:
    """Print the output of a user's template; control characters are escaped only on a terminal."""
    sys.stdout.write(harmless(text) if sys.stdout.isatty() else text)


def _cell(text: str, *, is_whole: bool) -> str:
    text = one_line(text)
    if is_whole or len(text) <= _LONGEST_CELL:
        return text
    return text[: _LONGEST_CELL - 1] + ellipsis()


def table(rows: Sequence[Sequence[str]], headings: Sequence[str]) -> str:
    """A table with three blanks between columns and no lines, for files and pipes.

    Scripts read listings in loops, so this does without tabulate. Version 0.10 reads its own
    metadata when it is imported, which made `stack ls` take 141 ms of CPU time instead of 102.
    """
    lines = [[cell.strip() for cell in line] for line in (headings, *rows)]
    widths = [max(map(text_width, column)) for column in zip(*lines, strict=True)]
    return "\n".join(_aligned(line, widths) for line in lines)


def _aligned(cells: Sequence[str], widths: Sequence[int]) -> str:
    padded = (
        cell + " " * (width - text_width(cell)) for cell, width in zip(cells, widths, strict=True)
    )
    return "   ".join(padded).rstrip()


def markdown_table(rows: Sequence[Sequence[str]], headings: Sequence[str]) -> str:
    """A table for issues and the summaries of pipelines."""
    cells = [[" ".join(cell.replace("|", "\\|").split()) for cell in row] for row in rows]
    return tabulate.tabulate(cells, headings, tablefmt="github", disable_numparse=True)


def short_id(identifier: str) -> str:
    """An ID as tables show it; it still names the object in every command."""
    return identifier[:_SHORT_ID_LENGTH]


def date_and_time(timestamp: str) -> str:
    """An RFC 3339 time as tables show it, without fractions and zone: "2026-03-01 12:30:00"."""
    return timestamp[: len("YYYY-MM-DDThh:mm:ss")].replace("T", " ")


def label_list(labels: Mapping[str, str] | None) -> str:
    """Labels as Docker's client prints them: "a=1,b=2"."""
    return ",".join(f"{key}={value}" for key, value in sorted((labels or {}).items()))


_UNITS_S = {"week": 604800, "day": 86400, "hour": 3600, "minute": 60, "second": 1}
"""The units of ages, the longest first."""


def age(timestamp: str, now_s: float) -> str:
    """How long ago an RFC 3339 time was: "5 minutes ago"; "" when there is none."""
    if not timestamp:
        return ""
    moment = datetime.fromisoformat(timestamp).replace(microsecond=0)
    seconds = max(0, int(now_s - moment.timestamp()))
    if seconds < 1:
        return f"{UNDER_A_SECOND} {AGO}"
    unit = next(unit for unit, length_s in _UNITS_S.items() if seconds >= length_s)
    return f"{counted(seconds // _UNITS_S[unit], unit)} {AGO}"
