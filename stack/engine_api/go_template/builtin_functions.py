"""Implements the functions that Go's text/template has built in, such as ``index`` and ``len``.

``and`` and ``or`` are in `expressions`, since they do not evaluate all arguments.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from stack.engine_api.go_template.printf import printf, shown
from stack.engine_api.go_template.values import (
    RAW_BYTES,
    Record,
    TemplateError,
    UnfitValue,
    Value,
    from_bytes,
    kind,
    to_bytes,
)

_INCOMPATIBLE: Final = "incompatible types for comparison"
_HTML: Final = str.maketrans(
    {'"': "&#34;", "'": "&#39;", "&": "&amp;", "<": "&lt;", ">": "&gt;", "\0": "\ufffd"}
)
_JS_SPECIAL: Final = re.compile(r"""[\\'"<>&=\x00-\x1f]|[^\x00-\x7f]""")
_JS_ESCAPED: Final = frozenset("\\'\"")
_URL_SPECIAL: Final = re.compile(rb"[^A-Za-z0-9_.~-]")


def text_of(value: Value) -> str:
    """Return a value that has to be a text.

    Raises:
        TemplateError: it is none.
    """
    if not isinstance(value, str):
        raise TemplateError(f"wrong type of argument: expected string; got {kind(value)}")
    return value


def _index(item: Value, *keys: Value) -> Value:
    for key in keys:
        match item:
            case str():
                data = to_bytes(item)
                item = data[_position(key, len(data) - 1)]
            case Record() | None | int() | float():
                raise TemplateError(f"can't index item of type {kind(item)}")
            case Mapping():
                nothing = "" if kind(item) == "map[string]string" else None
                item = item.get(text_of(key), nothing)
            case _:
                item = item[_position(key, len(item) - 1)]
    return item


def _slice(item: Value, *bounds: Value) -> Value:
    is_list = isinstance(item, Sequence) and not isinstance(item, str)
    data: Any = item if is_list else to_bytes(text_of(item))
    positions = [_position(bound, len(data)) for bound in bounds]
    begin = positions[0] if positions else 0
    end = positions[1] if len(positions) > 1 else len(data)
    if begin > end:
        raise UnfitValue("invalid slice index: the begin is after the end")
    part = data[begin:end]
    return part if is_list else from_bytes(part)


def _position(value: Value, last: int) -> int:
    if not isinstance(value, int) or isinstance(value, bool):
        raise TemplateError(f"cannot index with type {kind(value)}")
    if not 0 <= value <= last:
        raise UnfitValue("index out of range")
    return value


def _length(item: Value) -> int:
    match item:
        case str():
            return len(to_bytes(item))
        case Record() | None | int() | float():
            raise TemplateError(f"len of type {kind(item)}")
        case _:
            return len(item)


def _is_same(first: Value, other: Value) -> bool:
    if first is None or other is None:
        # A map without entries is Go's nil where it comes from the API.
        return not any(one or isinstance(one, str | int | float | Record) for one in (first, other))
    if kind(first) != kind(other):
        raise TemplateError(f"{_INCOMPATIBLE}: {kind(first)} and {kind(other)}")
    if isinstance(first, Mapping | Sequence) and not isinstance(first, str):
        raise TemplateError(f"non-comparable type {kind(first)}")
    return first == other


def _is_less(first: Value, other: Value) -> bool:
    for one in (first, other):
        if isinstance(one, bool) or not isinstance(one, str | int | float):
            raise TemplateError(f"invalid type for comparison: {kind(one)}")
    if isinstance(first, str) and isinstance(other, str):
        return to_bytes(first) < to_bytes(other)
    if kind(first) != kind(other):
        raise TemplateError(f"{_INCOMPATIBLE}: {kind(first)} and {kind(other)}")
    return first < other  # type: ignore[operator]  # both are int, or both float


def _print(*values: Value) -> str:
    """As Go's: a blank between two values of which neither is a text."""
    pieces = []
    for number, value in enumerate(values):
        if number and not isinstance(value, str) and not isinstance(values[number - 1], str):
            pieces.append(" ")
        pieces.append(shown(value))
    return "".join(pieces)


def _js(*values: Value) -> str:
    def escaped(found: re.Match[str]) -> str:
        one = found[0]
        if one in _JS_ESCAPED:
            return f"\\{one}"
        is_kept = one.isprintable() or ord(one) in RAW_BYTES
        return one if is_kept and one not in "<>&=" else f"\\u{ord(one):04X}"

    return _JS_SPECIAL.sub(escaped, _print(*values))


def _urlquery(*values: Value) -> str:
    def escaped(found: re.Match[bytes]) -> bytes:
        return b"+" if found[0] == b" " else b"%%%02X" % found[0][0]

    return _URL_SPECIAL.sub(escaped, to_bytes(_print(*values))).decode()


ANY: Final = 1_000_000
"""As the number of arguments: as many as are given."""

BUILTINS: Final[Mapping[str, tuple[Callable[..., Value], int, int]]] = {
    "eq": (lambda first, *others: any(_is_same(first, other) for other in others), 2, ANY),
    "ge": (lambda first, other: not _is_less(first, other), 2, 2),
    "gt": (lambda first, other: _is_less(other, first), 2, 2),
    "html": (lambda *values: _print(*values).translate(_HTML), 0, ANY),
    "index": (_index, 1, ANY),
    "js": (_js, 0, ANY),
    "le": (lambda first, other: not _is_less(other, first), 2, 2),
    "len": (_length, 1, 1),
    "lt": (_is_less, 2, 2),
    "ne": (lambda first, other: not _is_same(first, other), 2, 2),
    "not": (lambda value: not value, 1, 1),
    "print": (_print, 0, ANY),
    "printf": (lambda form, *values: printf(text_of(form), *values), 1, ANY),
    "println": (lambda *values: " ".join(map(shown, values)) + "\n", 0, ANY),
    "slice": (_slice, 1, 3),
    "urlquery": (_urlquery, 0, ANY),
}
"""Each function with the least and the greatest number of its arguments."""
