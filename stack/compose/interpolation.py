"""Interpolates variables: ``$V ${V} ${V:-d} ${V-d} ${V:?e} ${V?e} ${V:+a} ${V+a}``.

Follows the Compose Specification as compose-go implements it: defaults, error messages and
alternatives may have variables themselves, and are only evaluated if they are used; ``$$`` is a
dollar sign; a dollar sign that begins no variable is kept.  No value is interpolated twice.
"""

import re
from collections.abc import Callable, Iterator

from stack.compose.tree import RESET, Mapping, Mark, Node, Scalar, Sequence, fail

Lookup = Callable[[str], str | None]
"""Returns a variable's value, or None if it is not set."""

Unset = Callable[[str, Mark], None]
"""Called for each variable that is not set and has no default, with the place of its use."""

_NAME = "(?P<name>[_a-zA-Z][_a-zA-Z0-9]*)"
_DOLLAR = re.compile(rf"\$(?:[${{]|{_NAME})")
_IN_BRACES = re.compile(rf"{_NAME}(?P<operator>:?[-+?]|\Z)")


class BadTemplate(Exception):
    """Invalid interpolation syntax."""


class TooLong(BadTemplate):
    """The values are too long; the message has nothing of them."""


class RequiredVariable(Exception):
    """A required variable (``:?``) is missing."""


class Unfilled(str):
    """A string whose variables are not filled in, so that no step may validate or split it."""

    __slots__ = ()


def with_unfilled(node: Node) -> Node:
    """Mark the values that `interpolate_tree` would change, for a project that is not filled in."""
    return _map_templates(node, lambda text, _mark: Unfilled(text))


def interpolate_tree(root: Node, lookup: Lookup, unset: Unset) -> Node:
    """Replace the variables in all values of a tree, but not in keys.

    Raises:
        ComposeError: invalid syntax, or a required variable is missing.
    """
    lookup = limited(lookup)

    def fill(text: str, mark: Mark) -> str:
        return interpolate(text, lookup, lambda name: unset(name, mark))

    return _map_templates(root, fill)


def _map_templates(node: Node, change: Callable[[str, Mark], str], path: str = "") -> Node:
    """Replace the values with a dollar sign by those of `change`; its errors get their place."""
    if node.tag == RESET:
        return Scalar(None, node.mark, RESET)
    if isinstance(node, Mapping):
        return node.map_values(lambda key, value: _map_templates(value, change, f"{path}.{key}"))
    if isinstance(node, Sequence):
        return node.map_list(lambda index, item: _map_templates(item, change, f"{path}[{index}]"))
    if not isinstance(node.value, str) or "$" not in node.value:
        return node
    try:
        return Scalar(change(node.value, node.mark), node.mark, node.tag)
    except (BadTemplate, RequiredVariable) as error:
        raise fail(node.mark, path.removeprefix("."), str(error)) from None


_SHOWN = 80
_BRACE = re.compile("[{}]")
MAX_DEPTH = 50
"""Maximum nesting of defaults."""

MAX_LENGTH = 64 * 1024 * 1024
"""Maximum length of the values in one file, each counted as often as it is used."""


def limited(lookup: Lookup) -> Lookup:
    """Wrap a lookup so that it raises `TooLong` once it has returned `MAX_LENGTH` characters.

    Variables may refer to each other, so a small file could otherwise expand to a huge text.
    """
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

    `unset` is called for each variable without a value or default, which is replaced by "".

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
        text = self._text
        position = start
        while found := _DOLLAR.search(text, position, end):
            dollar = found.start()
            yield text[position:dollar]
            position = found.end()
            if found[0] == "${":
                close = self._closing.get(dollar + 1)
                if close is None:
                    raise _malformed(text[start:end])
                if text.find("\n", dollar, close) >= 0:
                    raise _malformed(text[dollar : close + 1])
                yield self._braced(position, close, depth)
                position = close + 1
            else:
                yield self._value(found["name"]) if found["name"] else "$"
        yield text[position:end]

    def _braced(self, start: int, end: int, depth: int) -> str:
        found = _IN_BRACES.match(self._text, start, end)
        if not found:
            raise _malformed(self._text[start - 2 : end + 1])
        name = found["name"]
        operator = found["operator"]
        argument = found.end()
        if not operator:
            return self._value(name)
        value = self._lookup(name)
        given = value is not None and (value != "" or not operator.startswith(":"))
        if operator[-1] == "+":
            return self.filled(argument, end, depth + 1) if given else ""
        if given and value is not None:
            return value
        filled = self.filled(argument, end, depth + 1)
        if operator[-1] == "-":
            return filled
        advice = filled or "set it in the environment or in .env"
        raise RequiredVariable(f"required variable {name} is missing a value: {advice}")

    def _value(self, name: str) -> str:
        value = self._lookup(name)
        if value is None:
            self._unset(name)
        return value or ""


def _closing_braces(text: str) -> dict[int, int]:
    """Return the position of the matching closing brace, by the position of each opening one."""
    found: dict[int, int] = {}
    opened: list[int] = []
    for brace in _BRACE.finditer(text):
        if brace[0] == "{":
            opened.append(brace.start())
        elif opened:
            found[opened.pop()] = brace.start()
    return found


def _malformed(text: str) -> BadTemplate:
    shown = text if len(text) <= _SHOWN else f"{text[:_SHOWN]}…"
    return BadTemplate(
        f"invalid interpolation format: {shown!r} (write $$ for a literal dollar sign)"
    )
