"""Prints rows by a template, as ``--format`` of Docker's commands does.

`stack.engine_api.go_template` carries out the template; the functions that Docker's command line
adds to Go's are here.
"""

import json
import re
from collections.abc import Callable, Mapping, Sequence
from itertools import groupby
from typing import Final

from stack.console.output.rows import Columns, Row, is_table
from stack.engine_api.go_template.builtin_functions import text_of
from stack.engine_api.go_template.execution import Execution
from stack.engine_api.go_template.expressions import Function
from stack.engine_api.go_template.parser import Action, parse
from stack.engine_api.go_template.printf import MAX_LENGTH
from stack.engine_api.go_template.values import (
    Record,
    TemplateError,
    UnknownFunction,
    UnknownName,
    Value,
    kind,
)
from stack.errors import UsageError

_MIN_WIDTH = 10
_PADDING = 3


def check_template(form: str) -> None:
    """Check the template of a form.

    Raises:
        UsageError: it is invalid, or not supported.
    """
    _parse(form, _FUNCTIONS)


def filled_in(form: str, rows: Sequence[Row], columns: Columns) -> str:
    """Return the template filled in for each row, one after another.

    After ``table `` there are the headings of `columns`, and columns are aligned.

    Raises:
        UsageError: the template is invalid, or names what rows do not have.
    """
    lines = _lines(form, _FUNCTIONS, [_record(row) for row in rows])
    if not is_table(form):
        return "".join(f"{line}\n" for line in lines)
    known = rows[0] if rows else dict.fromkeys(columns)
    headings = {name: columns.get(name, name.upper()) for name in known}
    top = _lines(form, _HEADING_FUNCTIONS, [Record(headings, {"Label": _label_heading})])
    return aligned("".join(f"{line}\n" for line in (*top, *lines)))


def _lines(form: str, functions: Mapping[str, Function], records: Sequence[Record]) -> list[str]:
    template = _parse(form, functions)
    lines = []
    for record in records:
        run = Execution(record)
        try:
            template(run)
        except TemplateError as error:
            raise _usage_error(form, error) from None
        lines.append(run.text())
    return lines


def _parse(form: str, functions: Mapping[str, Function]) -> Action:
    if form == "raw":
        raise UsageError("--format raw is not supported: use table, json or a template")
    try:
        return parse(_text(form), functions)
    except TemplateError as error:
        raise _usage_error(form, error) from None


def _text(form: str) -> str:
    text = form.removeprefix("table ") if is_table(form) else form
    return text.strip().replace("\\t", "\t").replace("\\n", "\n")


def _usage_error(form: str, error: TemplateError) -> UsageError:
    """Name the problem and the word of the template that has it."""
    found = re.match(r"[^\s}]+", _text(form)[error.at :]) if error.at else None
    word = found[0] if found else ""
    if isinstance(error, UnknownName):
        noun = "function" if isinstance(error, UnknownFunction) else "field"
        known = f": expected one of {', '.join(error.known)}" if error.known else ""
        return UsageError(f"--format {form!r}: unknown {noun} {word!r}{known}")
    near = f" near {word!r}" if word else ""
    return UsageError(f"--format {form!r}: {error.problem}{near}")


def _record(row: Row) -> Record:
    """The row, with the method ``.Label "key"`` where it has labels."""
    labels = row.get("Labels")
    if labels is None:
        return Record(row)
    if not isinstance(labels, Mapping):
        parts = (pair.partition("=") for pair in labels.split(","))
        labels = {key: value for key, _, value in parts}
    return Record(row, {"Label": lambda key: str(labels.get(key, ""))})


def _label_heading(key: str) -> str:
    """The heading of ``.Label "com.example.a-b"`` is ``a b``."""
    return re.sub("[-_]", " ", key.rsplit(".", 1)[-1])


def _json(value: Value) -> str:
    plain = value.members if isinstance(value, Record) else value
    return json.dumps(plain, sort_keys=True, ensure_ascii=False, separators=(",", ":"))


def _split(text: Value, separator: Value) -> list[str]:
    text = text_of(text)
    separator = text_of(separator)
    return text.split(separator) if separator else list(text)


def _join(parts: Value, separator: Value) -> str:
    if not isinstance(parts, list | tuple):
        raise TemplateError(f"wrong type of argument: expected []string; got {kind(parts)}")
    return text_of(separator).join(map(text_of, parts))


def _title(text: str) -> str:
    return re.sub(r"(?<!\w)\w", lambda found: found[0].upper(), text)


def _pad(text: Value, before: Value, after: Value) -> str:
    left = " " * _length(before)
    right = " " * _length(after)
    return left + text_of(text) + right if text else ""


def _length(value: Value) -> int:
    if not isinstance(value, int) or isinstance(value, bool) or not 0 <= value <= MAX_LENGTH:
        raise TemplateError(f"expected a number from 0 to {MAX_LENGTH}")
    return value


def _on_text(function: Callable[[str], str]) -> Function:
    return lambda value: function(text_of(value)), 1, 1


_FUNCTIONS: Final[Mapping[str, Function]] = {
    "join": (_join, 2, 2),
    "json": (_json, 1, 1),
    "lower": _on_text(str.lower),
    "pad": (_pad, 3, 3),
    "split": (_split, 2, 2),
    "title": _on_text(_title),
    "truncate": (lambda text, length: text_of(text)[: _length(length)], 2, 2),
    "upper": _on_text(str.upper),
}

_HEADING_FUNCTIONS: Final[Mapping[str, Function]] = {
    **_FUNCTIONS,
    **{name: _on_text(str) for name in ("json", "lower", "title", "upper")},
    "truncate": (lambda text, _: text, 2, 2),
}
"""These leave a heading as it is."""


def aligned(text: str) -> str:
    """Replace tabs by blanks so that what lies between them stands in columns.

    A column is as wide as its widest cell in lines that follow each other, as with Go's tabwriter.
    """
    lines = [line.split("\t") for line in text.split("\n")]
    for column in range(max(map(len, lines))):
        for has_tab, group in groupby(lines, key=lambda cells: column < len(cells) - 1):
            run = list(group) if has_tab else []
            widest = max((len(cells[column]) for cells in run), default=0)
            for cells in run:
                cells[column] = cells[column].ljust(max(widest + _PADDING, _MIN_WIDTH))
    return "\n".join(map("".join, lines))
