"""The tree of a YAML document, in which every node knows its file and line.

Nodes are immutable and may be shared: an alias is the same node as its anchor.  Each step of the
loader takes a tree and returns a new one, so that even the last step can name the line of an error.
"""

from __future__ import annotations

from collections.abc import Callable
from collections.abc import Mapping as AbstractMapping
from typing import TypeVar, cast

import msgspec

from stack.engine_api.wording import float_text
from stack.errors import ComposeError

ScalarValue = str | int | float | bool | None


class Mark(msgspec.Struct, frozen=True, gc=False):
    """A place in a file; line and column count from 1, line 0 stands for the whole file."""

    file: str
    line: int = 0
    column: int = 0
    has_anchor: bool = False  # the value here begins with &name

    def __str__(self) -> str:
        return f"{self.file}:{self.line}" if self.line else self.file


class Notice(msgspec.Struct, frozen=True):
    """A warning; loading continues."""

    mark: Mark
    text: str
    harmless: bool = False  # not an error with --strict, as the stack runs as the file says

    def __str__(self) -> str:
        return f"{self.mark}: {self.text}"


class Scalar(msgspec.Struct, frozen=True, eq=False, gc=False):
    """A string, number, boolean or null."""

    value: ScalarValue
    mark: Mark
    tag: str = ""
    is_cut: bool = False  # YAML took the beginning of the text for a tag, anchor or comment
    is_relative: bool = False  # a path that was written relative to a directory of the project

    @property
    def text(self) -> str:
        """The value as a string, formatted like in Go; "" for null."""
        value = self.value
        return value if isinstance(value, str) else go_text(value)


class Sequence(msgspec.Struct, frozen=True, eq=False):
    """A list."""

    items: tuple[Node, ...]
    mark: Mark
    tag: str = ""


class Entry(msgspec.Struct, frozen=True, eq=False):
    """The value of a key, and the place of the key."""

    key_mark: Mark
    value: Node


class Mapping(msgspec.Struct, frozen=True, eq=False):
    """A mapping with string keys, in the order of the file."""

    entries: AbstractMapping[str, Entry]
    mark: Mark
    tag: str = ""

    def get(self, key: str) -> Node | None:
        """The value of a key; None if it is missing."""
        entry = self.entries.get(key)
        return entry.value if entry else None


Node = Scalar | Sequence | Mapping
N = TypeVar("N", bound=Node)


def is_null(node: Node | None) -> bool:
    """Whether a value is missing or null."""
    return node is None or (isinstance(node, Scalar) and node.value is None)


def kind_of(node: Node) -> str:
    """The type of a node, for messages."""
    match node:
        case Mapping():
            return "a mapping"
        case Sequence():
            return "a list"
        case Scalar(value=None):
            return "null"
        case Scalar(value=bool()):
            return "a boolean"
        case Scalar(value=int() | float()):
            return "a number"
        case Scalar():
            return "a string"


_NOT_FINITE = {"nan": "NaN", "inf": "+Inf", "-inf": "-Inf"}


def go_text(value: ScalarValue) -> str:
    """Format a scalar like Go's ``fmt.Sprint``: 1.0 is "1", 1e6 is "1e+06"."""
    match value:
        case None:
            return ""
        case bool():
            return "true" if value else "false"
        case int() | str():
            return str(value)
        case float():
            return _NOT_FINITE.get(repr(value)) or float_text(value)


def fail(mark: Mark, path: str, problem: str) -> ComposeError:
    """Return an error with the file, line and path of the problem."""
    return ComposeError(f"{mark}: {path}: {problem}" if path else f"{mark}: {problem}")


RESET = "!reset"
OVERRIDE = "!override"
"""Tags with which a later file removes a value, or replaces it without merging."""

DATE = "!date"
"""The tag of an unquoted date; its value is a string."""


def placed(value: object, mark: Mark) -> Node:
    """Make a tree of plain Python values, all with the same place; nodes among them are kept."""
    if value is None or isinstance(value, str | int | float):
        return Scalar(value, mark)
    if isinstance(value, dict):
        return Mapping({k: Entry(mark, placed(v, mark)) for k, v in value.items()}, mark)
    if isinstance(value, list | tuple):
        return Sequence(tuple([placed(item, mark) for item in value]), mark)
    assert isinstance(value, Scalar | Sequence | Mapping)
    return value


def with_values(node: Mapping, values: AbstractMapping[str, object]) -> Mapping:
    """Return a mapping with some values set; new keys get the place of the mapping."""
    entries = dict(node.entries)
    for key, value in values.items():
        mark = entries[key].key_mark if key in entries else node.mark
        entries[key] = Entry(mark, placed(value, mark))
    return Mapping(entries, node.mark, node.tag)


def without(node: Mapping, *keys: str) -> Mapping:
    """Return a mapping without some keys."""
    left_out = set(keys)
    entries = {key: entry for key, entry in node.entries.items() if key not in left_out}
    return Mapping(entries, node.mark, node.tag)


def map_values(node: Mapping, change: Callable[[str, Node], Node]) -> Mapping:
    """Return a mapping with every value replaced by that of `change`."""
    entries = {key: Entry(e.key_mark, change(key, e.value)) for key, e in node.entries.items()}
    return Mapping(entries, node.mark, node.tag)


def map_list(node: Sequence, change: Callable[[int, Node], Node]) -> Sequence:
    """Return a list with every item replaced by that of `change`."""
    items = tuple([change(index, item) for index, item in enumerate(node.items)])
    return Sequence(items, node.mark, node.tag)


def change_at(node: N, path: str, change: Callable[[Node], Node]) -> N:
    """Return a tree with the values at a path replaced by those of `change`.

    The path is like "services.*.ports.*"; a star stands for every value of a mapping or list.
    """
    first, _, rest = path.partition(".")

    def changed(step: str | int, value: Node) -> Node:
        if first not in ("*", step):
            return value
        return change_at(value, rest, change) if rest else change(value)

    if isinstance(node, Mapping) and (first == "*" or first in node.entries):
        return cast("N", map_values(node, changed))
    return cast("N", map_list(node, changed)) if isinstance(node, Sequence) else node


def change_maps(node: N, path: str, change: Callable[[Mapping], Node]) -> N:
    """The same for values that are mappings; others are left alone."""
    return change_at(node, path, lambda one: change(one) if isinstance(one, Mapping) else one)


def change_services(root: Mapping, change: Callable[[str, Mapping], Node]) -> Mapping:
    """Return a project with every service replaced by that of `change`, which gets its name too."""
    return change_maps(
        root,
        "services",
        lambda services: map_values(
            services, lambda name, one: change(name, one) if isinstance(one, Mapping) else one
        ),
    )


def map_at(node: Node | None, key: str) -> Mapping | None:
    """The mapping under a key of a mapping; None if there is none."""
    value = node.get(key) if isinstance(node, Mapping) else None
    return value if isinstance(value, Mapping) else None


def entries_at(node: Node | None, key: str) -> AbstractMapping[str, Entry]:
    """The entries of the mapping under a key of a mapping; {} if there is none."""
    value = map_at(node, key)
    return value.entries if value is not None else {}


def text_of(node: Node | None) -> str:
    """A scalar as a string; "" for anything else."""
    return node.text if isinstance(node, Scalar) else ""


def text_at(node: Node | None, key: str) -> str:
    """The scalar under a key of a mapping as a string; "" if there is none."""
    return text_of(node.get(key)) if isinstance(node, Mapping) else ""


def items_at(node: Node | None, key: str) -> tuple[Node, ...]:
    """The items of the list under a key of a mapping; () if there is none."""
    value = node.get(key) if isinstance(node, Mapping) else None
    return value.items if isinstance(value, Sequence) else ()


def texts_at(node: Node | None, key: str) -> tuple[str, ...]:
    """The scalars among those items as strings."""
    return tuple(item.text for item in items_at(node, key) if isinstance(item, Scalar))


def to_plain(node: Node) -> object:
    """Convert a tree to plain Python values."""
    if isinstance(node, Scalar):
        return node.value
    if isinstance(node, Sequence):
        return [to_plain(item) for item in node.items]
    return {key: to_plain(entry.value) for key, entry in node.entries.items()}
