"""Defines the tree of a YAML document, in which every node knows its file and line.

Nodes are immutable and may be shared: an alias is the same node as its anchor.  Each step of the
loader takes a tree and returns a new one, so that even the last step can name the line of an error.
"""

from collections.abc import Callable
from collections.abc import Mapping as AbstractMapping
from typing import Self, cast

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
    has_alias: bool = False  # and *name refers to it somewhere

    def __str__(self) -> str:
        return f"{self.file}:{self.line}" if self.line else self.file

    def seen_from(self, named: Mark) -> str:
        """Return it for a message that has `named` another place: within one file, as "line 7"."""
        return f"line {self.line}" if self.line and self.file == named.file else str(self)


class Notice(msgspec.Struct, frozen=True):
    """A warning; loading continues.

    A deployment prints it only with `in_deploy`, which says that the user has to act, as for the
    rules of ``stack check``. That command reports all notices, and --strict counts all.
    """

    mark: Mark
    text: str
    harmless: bool = False  # not an error with --strict, as the stack runs as the file says
    unset_variable: str = ""
    in_deploy: bool = True
    hides_unset_variable: bool = False  # its name may be part of a secret, so `text` lacks it

    def __str__(self) -> str:
        return f"{self.mark}: {self.text}"


class _Value(msgspec.Struct, frozen=True, eq=False):
    """The accessors that all nodes have; a node of an unexpected type counts as empty."""

    @property
    def text(self) -> str:
        """A scalar as a string; "" for anything else."""
        return ""

    def get(self, key: str) -> Node | None:
        """The value of a key of a mapping; None if it is missing."""
        entry = self.entries.get(key) if isinstance(self, Mapping) else None
        return entry.value if entry else None

    def map_at(self, key: str) -> Mapping | None:
        """The mapping under a key; None if there is none."""
        value = self.get(key)
        return value if isinstance(value, Mapping) else None

    def below(self, key: str) -> Mapping:
        """The mapping under a key; `EMPTY` if there is none."""
        return self.map_at(key) or EMPTY

    def entries_at(self, key: str) -> AbstractMapping[str, Entry]:
        """The entries of the mapping under a key."""
        return self.below(key).entries

    def text_at(self, key: str) -> str:
        """The scalar under a key as a string; "" if there is none."""
        return (self.get(key) or EMPTY).text

    def items_at(self, key: str) -> tuple[Node, ...]:
        """The items of the list under a key; () if there is none."""
        value = self.get(key)
        return value.items if isinstance(value, Sequence) else ()

    def texts_at(self, key: str) -> tuple[str, ...]:
        """The scalars in the list under a key, as strings."""
        return tuple(item.text for item in self.items_at(key) if isinstance(item, Scalar))

    def change_at(self, path: str, change: Callable[[Node], Node]) -> Self:
        """Return a tree with the values at a path replaced by those of `change`.

        The path is like "services.*.ports.*"; a star stands for every value of a mapping or list.
        """
        first, _, rest = path.partition(".")

        def changed(step: str | int, value: Node) -> Node:
            if first not in ("*", step):
                return value
            return value.change_at(rest, change) if rest else change(value)

        if isinstance(self, Mapping) and (first == "*" or first in self.entries):
            return cast("Self", self.map_values(changed))
        return cast("Self", self.map_list(changed)) if isinstance(self, Sequence) else self

    def change_maps(self, path: str, change: Callable[[Mapping], Node]) -> Self:
        """Like `change_at`, but only for values that are mappings; others are left alone."""
        return self.change_at(path, lambda one: change(one) if isinstance(one, Mapping) else one)


class Scalar(_Value, frozen=True, eq=False, gc=False):
    """A string, number, boolean or null."""

    value: ScalarValue
    mark: Mark
    tag: str = ""
    is_cut: bool = False  # YAML took the beginning of the text for a tag, anchor or comment
    is_relative: bool = False  # a path that was written relative to a directory of the project
    home: str = ""  # the directory that such a path has named as "~"

    @property
    def text(self) -> str:
        """The value as a string, formatted like in Go; "" for null."""
        value = self.value
        return value if isinstance(value, str) else go_text(value)


class Sequence(_Value, frozen=True, eq=False):
    """A list."""

    items: tuple[Node, ...]
    mark: Mark
    tag: str = ""

    def map_list(self, change: Callable[[int, Node], Node]) -> Sequence:
        """Return a list with every item replaced by that of `change`."""
        items = tuple([change(index, item) for index, item in enumerate(self.items)])
        return Sequence(items, self.mark, self.tag)


class Entry(msgspec.Struct, frozen=True, eq=False):
    """The value of a key, and the place of the key."""

    key_mark: Mark
    value: Node


class Mapping(_Value, frozen=True, eq=False):
    """A mapping with string keys, in the order of the file."""

    entries: AbstractMapping[str, Entry]
    mark: Mark
    tag: str = ""

    def with_values(self, values: AbstractMapping[str, object]) -> Mapping:
        """Return a mapping with some values set; new keys get the place of the mapping."""
        entries = dict(self.entries)
        for key, value in values.items():
            mark = entries[key].key_mark if key in entries else self.mark
            entries[key] = Entry(mark, placed(value, mark))
        return Mapping(entries, self.mark, self.tag)

    def without(self, *keys: str) -> Mapping:
        """Return a mapping without some keys."""
        left_out = set(keys)
        entries = {key: entry for key, entry in self.entries.items() if key not in left_out}
        return Mapping(entries, self.mark, self.tag)

    def map_values(self, change: Callable[[str, Node], Node]) -> Mapping:
        """Return a mapping with every value replaced by that of `change`."""
        entries = {key: Entry(e.key_mark, change(key, e.value)) for key, e in self.entries.items()}
        return Mapping(entries, self.mark, self.tag)

    def change_services(self, change: Callable[[str, Mapping], Node]) -> Mapping:
        """Return a project with every service replaced by that of `change`, given its name too."""

        def changed(name: str, service: Node) -> Node:
            return change(name, service) if isinstance(service, Mapping) else service

        return self.change_maps("services", lambda services: services.map_values(changed))


Node = Scalar | Sequence | Mapping
EMPTY = Mapping({}, Mark(""))


def is_null(node: Node | None) -> bool:
    """Whether a value is missing or null."""
    return node is None or (isinstance(node, Scalar) and node.value is None)


_KINDS = {bool: "a boolean", int: "a number", float: "a number", type(None): "null"}


def kind_of(node: Node) -> str:
    """The type of a node, for messages."""
    if isinstance(node, Scalar):
        return _KINDS.get(type(node.value), "a string")
    return "a mapping" if isinstance(node, Mapping) else "a list"


_NOT_FINITE = {"nan": "NaN", "inf": "+Inf", "-inf": "-Inf"}


def go_text(value: ScalarValue) -> str:
    """Format a scalar like Go's ``fmt.Sprint``: 1.0 is "1", 1e6 is "1e+06"."""
    if isinstance(value, float):
        return _NOT_FINITE.get(repr(value)) or float_text(value)
    if isinstance(value, bool):
        return "true" if value else "false"
    return "" if value is None else str(value)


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


def to_plain(node: Node) -> object:
    """Convert a tree to plain Python values."""
    if isinstance(node, Scalar):
        return node.value
    if isinstance(node, Sequence):
        return [to_plain(item) for item in node.items]
    return {key: to_plain(entry.value) for key, entry in node.entries.items()}
