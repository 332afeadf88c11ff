"""Interpolates variables: ``$V ${V} ${V:-d} ${V-d} ${V:?e} ${V?e} ${V:+a} ${V+a}``.

Follows the Compose Specification as compose-go implements it: defaults, error messages and
alternatives may have variables themselves, and are only evaluated if they are used; ``$$`` is a
dollar sign; a dollar sign that begins no variable is kept.  No value is interpolated twice.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator

from stack.compose.tree import (
    RESET,
    Mapping,
    Mark,
    Node,
    Scalar,
    Sequence,
    fail,
    map_list,
    map_values,
)

Lookup = Callable[[str], str | None]
"""Returns a variable's value, or None if it is not set."""

Unset = Callable[[str, Mark], None]
"""Called for each variable that is not set and has no default, with the place of its use."""

_NAME = re.compile(r"[_a-zA-Z][_a-zA-Z0-9]*")
_OPERATORS = (":?", ":-", ":+", "?", "-", "+")


class BadTemplate(Exception):
    """Invalid interpolation syntax."""


class TooLong(BadTemplate):
    """The values are too long; the message has nothing of them."""


class RequiredVariable(Exception):
    """A required variable (``:?``) is missing."""


class Unfilled(str):
    """A string whose variables are not filled in; no step may judge it or take it apart."""

    __slots__ = ()


def with_unfilled(node: Node) -> Node:
    """Mark the values that `interpolate_tree` would change, for a project that is not filled in."""
    if node.tag == RESET:
        return Scalar(None, node.mark, RESET)
    if isinstance(node, Mapping):
        return map_values(node, lambda _, value: with_unfilled(value))
    if isinstance(node, Sequence):
        return map_list(node, lambda _, item: with_unfilled(item))
    if isinstance(node.value, str) and "$" in node.value:
        return Scalar(Unfilled(node.value), node.mark, node.tag)
    return node


def interpolate_tree(root: Node, lookup: Lookup, unset: Unset) -> Node:
    """Replace the variables in all values of a tree, but not in keys.

    Raises:
        ComposeError: invalid syntax, or a required variable is missing.
    """
    lookup = limited(lookup)

    def visit(node: Node, path: str) -> Node:
        if node.tag == RESET:
            return Scalar(None, node.mark, RESET)
        if isinstance(node, Mapping):
            return map_values(node, lambda key, value: visit(value, f"{path}.{key}"))
        if isinstance(node, Sequence):
            return map_list(node, lambda index, item: visit(item, f"{path}[{index}]"))
        text = node.value
        if not isinstance(text, str) or "$" not in text:
            return node
        missing: list[str] = []
        try:
            replaced = interpolate(text, lookup, missing.append)
        except (BadTemplate, RequiredVariable) as error:
            raise fail(node.mark, path.removeprefix("."), str(error)) from None
        for name in missing:
            unset(name, node.mark)
        return Scalar(replaced, node.mark, node.tag)

    return visit(root, "")


_SHOWN = 80
_BRACE = re.compile("[{}]")
MAX_DEPTH = 50
"""Maximum nesting of defaults."""

MAX_LENGTH = 64 * 1024 * 1024
"""Maximum length of the values in one file, each counted as often as it is used."""


def limited(lookup: Lookup) -> Lookup:
    """Return a lookup for one file that raises `TooLong`: values may hold each other."""
    total = 0

    def find(name: str) -> str | None:
        nonlocal total
        value = lookup(name)
        total += len(value or "")
        if total > MAX_LENGTH:
            raise TooLong(f"the file's variables have more than {MAX_LENGTH} characters in all")
        return value

    return find


def interpolate(text: str, lookup: Lookup, unset: Callable[[str], None]) -> str:
    """Replace the variables of one string.

    Args:
        text: the string as written.
        lookup: returns the values.
        unset: called for each variable without a value or default, which is replaced by "".

    Raises:
        BadTemplate: an invalid ``${``, or too deep nesting.
        RequiredVariable: the variable of a ``${V:?message}`` is missing.
    """
    return _Template(text, lookup, unset).filled(0, len(text), 0)


class _Template:
    """One string; its braces are matched once, however deep defaults are nested."""

    def __init__(self, text: str, lookup: Lookup, unset: Callable[[str], None]) -> None:
        self._text = text
        self._lookup = lookup
        self._unset = unset
        self._closing = _closing_braces(text) if "${" in text else {}

    def filled(self, start: int, end: int, depth: int) -> str:
        """Return a part of the string with its variables replaced."""
        if depth > MAX_DEPTH:
            raise BadTemplate(f"variables nested more than {MAX_DEPTH} deep")
        return "".join(self._parts(start, end, depth))

    def _parts(self, start: int, end: int, depth: int) -> Iterator[str]:
        text, position = self._text, start
        while True:
            dollar = text.find("$", position, end)
            if dollar < 0 or dollar + 1 == end:
                yield text[position:end]
                return
            yield text[position:dollar]
            following = text[dollar + 1]
            name = _NAME.match(text, dollar + 1, end)
            if following == "$":
                yield "$"
                position = dollar + 2
            elif following == "{":
                close = self._closing.get(dollar + 1)
                if close is None:
                    raise _malformed(text[start:end])
                if text.find("\n", dollar, close) >= 0:
                    raise _malformed(text[dollar : close + 1])
                yield self._braced(dollar + 2, close, depth)
                position = close + 1
            elif name:
                yield _value(name[0], self._lookup, self._unset)
                position = name.end()
            else:
                yield "$"
                position = dollar + 1

    def _braced(self, start: int, end: int, depth: int) -> str:
        name = _NAME.match(self._text, start, end)
        if not name:
            raise _malformed(self._text[start - 2 : end + 1])
        if name.end() == end:
            return _value(name[0], self._lookup, self._unset)
        rest = self._text[name.end() : min(end, name.end() + 2)]
        operator = next((known for known in _OPERATORS if rest.startswith(known)), None)
        if operator is None:
            raise _malformed(self._text[start - 2 : end + 1])
        argument = name.end() + len(operator)
        value = self._lookup(name[0])
        given = value is not None and (value != "" or not operator.startswith(":"))
        if operator[-1] == "+":
            return self.filled(argument, end, depth + 1) if given else ""
        if given and value is not None:
            return value
        filled = self.filled(argument, end, depth + 1)
        if operator[-1] == "-":
            return filled
        detail = f": {filled}" if filled else ""
        raise RequiredVariable(f"required variable {name[0]} is missing a value{detail}")


def _closing_braces(text: str) -> dict[int, int]:
    """Return where each brace is closed that opens something."""
    found: dict[int, int] = {}
    opened: list[int] = []
    for brace in _BRACE.finditer(text):
        if brace[0] == "{":
            opened.append(brace.start())
        elif opened:
            found[opened.pop()] = brace.start()
    return found


def _value(name: str, lookup: Lookup, unset: Callable[[str], None]) -> str:
    value = lookup(name)
    if value is None:
        unset(name)
        return ""
    return value


def _malformed(text: str) -> BadTemplate:
    shown = text if len(text) <= _SHOWN else f"{text[:_SHOWN]}…"
    return BadTemplate(
        f"invalid interpolation format: {shown!r} (write $$ for a literal dollar sign)"
    )
