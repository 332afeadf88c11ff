"""Reads typed values from a mapping of a compose file; errors name their file, line and path.

`stack.compose.structure` has checked the files. This module adds the checks that ``stack config``
leaves out, because that command also prints projects that cannot be deployed.

`Reader.read` builds whole structs of the model. It reads each member as the row of its key in the
key table (`stack.compose.keys`) says, so a new key needs no code here.
"""

import re
from collections.abc import Callable, Collection, Iterator
from collections.abc import Mapping as AbstractMapping
from typing import Any

import msgspec

from stack.compose.casts import FALSE, TRUE
from stack.compose.keys import ANY, Key, Value
from stack.compose.own_keys import near_key, usage
from stack.compose.quantities import size_bytes
from stack.compose.shell_words import split_words
from stack.compose.structure import one_of
from stack.compose.tree import (
    EMPTY,
    Mapping,
    Mark,
    Node,
    Notice,
    Scalar,
    Sequence,
    fail,
    is_null,
    kind_of,
)
from stack.compose.typed_forms import usual_schedule
from stack.engine_api.durations import duration_ns
from stack.errors import ComposeError

ANY_INTEGER = -(2**63)
"""No lower bound."""


class Reader:
    """Reads the values of one mapping; `path` is its place, such as "services.web"."""

    def __init__(self, node: Node | None, path: str, row: Key = ANY) -> None:
        if not (isinstance(node, Mapping) or node is None or is_null(node)):
            raise fail(node.mark, path, f"must be a mapping, not {kind_of(node)}")
        self.node = node if isinstance(node, Mapping) else EMPTY
        self.is_given = self.node is not EMPTY
        self.path = path
        self.row = row

    def read[S: msgspec.Struct](self, kind: type[S], lowest: int = 0, /, **given: Any) -> S:
        """Make a structure of the keys that have the names of its members.

        Args:
            kind: its type.
            lowest: the minimum of its integers.
            given: members that mean something else than the key of their name.
        """
        return kind(**self.members(kind, lowest, given), **given)

    def members(
        self, kind: type[msgspec.Struct], lowest: int = 0, given: Collection[str] = ()
    ) -> dict[str, Any]:
        """The values for `read`; those that the file does not set are left out."""
        found: dict[str, Any] = {}
        for key, entry in self.node.entries.items():
            if key in kind.__struct_fields__ and key not in given and not is_null(entry.value):
                value = self.row.child(key).value
                is_integer = value in ("integer", "mode")
                found[key] = self.integer(key, lowest) if is_integer else _READ[value](self, key)
        return found

    def get(self, key: str) -> Node | None:
        """The value of a key; None if it is missing or null."""
        entry = self.node.entries.get(key)
        return None if entry is None or is_null(entry.value) else entry.value

    def has(self, key: str) -> bool:
        """Whether the key has a value other than null."""
        return self.get(key) is not None

    def mark(self, key: str) -> Mark:
        """The place of a key."""
        return self.node.entries[key].key_mark

    def fail(self, key: str, problem: str) -> ComposeError:
        """An error about a key."""
        path = f"{self.path}.{key}" if self.path else key
        return fail(self.mark(key), path, problem)

    def notice(
        self, key: str, problem: str, *, harmless: bool = False, in_deploy: bool = True
    ) -> Notice:
        """A warning about a key."""
        return Notice(
            self.mark(key), f"{self.path}.{key}: {problem}", harmless, in_deploy=in_deploy
        )

    def below(self, key: str) -> Reader:
        """A reader of the mapping under a key; an empty one if the key is missing."""
        value = self.get(key)
        if value is None:
            return _NOTHING
        path = f"{self.path}.{key}" if self.path else key
        return Reader(value, path, self.row.child(key))

    def children(self) -> Iterator[tuple[str, Reader]]:
        """A reader for each value, all of which must be mappings or null."""
        for name, entry in self.node.entries.items():
            yield name, Reader(entry.value, f"{self.path}.{name}", self.row.child(name))

    def string(self, key: str) -> str:
        """A string; numbers and booleans are formatted like in Go; "" if missing."""
        return self.node.text_at(key)

    def choice(self, key: str, allowed: tuple[str, ...]) -> str:
        """One of the allowed strings; "" if missing."""
        value = self.string(key)
        if self.has(key) and value not in allowed:
            raise self.fail(key, f"invalid value {value!r}: expected {one_of(allowed)}")
        return value

    def boolean(self, key: str) -> bool | None:
        """A boolean; None if missing."""
        value = self.get(key)
        if value is None:
            return None
        text = value.text.lower() if isinstance(value, Scalar) else ""
        if text in TRUE + FALSE:
            return text in TRUE
        raise self.fail(key, f"must be a boolean, not {_shown(value)}")

    def integer(self, key: str, lowest: int = 0) -> int | None:
        """An integer of at least `lowest`; None if missing."""
        value = self.get(key)
        if value is None:
            return None
        given = value.value if isinstance(value, Scalar) else None
        if isinstance(given, str) and re.fullmatch(r"-?[0-9]{1,19}", given):
            given = int(given)
        if isinstance(given, bool) or not isinstance(given, int | float) or given % 1:
            raise self.fail(key, f"must be an integer, not {_shown(value)}")
        number = int(given)
        if number < lowest:
            raise self.fail(key, f"{number} is below the minimum of {lowest}")
        return number

    def number(self, key: str) -> float:
        """A finite number; 0 if missing."""
        number = self.parsed(key, float, 0.0, "must be a number")
        if not abs(number) < float("inf"):
            raise self.fail(key, f"must be a number, not {number}")
        return number

    def schedule(self, key: str) -> str:
        """A schedule in its usual spelling; "" if missing. The managers check its syntax."""
        text = usual_schedule(self.string(key))
        if isinstance(self.get(key), Sequence | Mapping):
            problem = f"must be one schedule, not {kind_of(self.node.entries[key].value)}"
            raise self.fail(key, f'{problem}: write several times like "0 3,15 * * *"')
        if key in self.node.entries and not text.strip():  # a job would run at once instead
            raise self.fail(key, 'is empty: write it like "0 3 * * *", or remove the key')
        return text

    def size(self, key: str) -> int:
        """A size in bytes; 0 if missing."""
        return self.parsed(key, size_bytes, 0)

    def strings(self, key: str) -> tuple[str, ...]:
        """A list of strings; () if missing."""
        for item in self.node.items_at(key):
            if isinstance(item, Scalar) and item.value is None:  # the structure allows "!reset"
                path = f"{self.path}.{key}"
                raise fail(item.mark, path, "must be a list of strings, not of null")
        return self.node.texts_at(key)

    def words(self, key: str) -> tuple[str, ...]:
        """A command: a list of strings, or one string that is split; () if missing."""
        if isinstance(self.get(key), Scalar):
            return self.parsed(key, split_words, ())
        return self.strings(key)

    def maps(self, key: str) -> list[tuple[Mark, Reader]]:
        """A list of mappings, each with its place; [] if missing."""
        row = self.row.child(key).items or ANY
        return [
            (item.mark, Reader(item, f"{self.path}.{key}[{index}]", row))
            for index, item in enumerate(self.node.items_at(key))
        ]

    def string_map(self, key: str) -> dict[str, str]:
        """A mapping of strings, with "" for null; {} if missing.

        Variables that neither the file nor the environment gives a value are left out.
        """
        reader = self.below(key)
        row = self.row.child(key)
        keeps_nulls = not row.nullable or row.value != "text_map"
        names = reader.node.entries
        return {name: reader.string(name) for name in names if keeps_nulls or reader.has(name)}

    def only(self, *known: str) -> Reader:
        """Return this reader, after checking that the mapping has only `known` keys, none empty.

        This is for mappings such as ``x-stack``, which the key table does not describe.
        """
        for name in self.node.entries:
            if name not in known:
                near = near_key(name, known)
                own = near_key(name)
                hint = f" (did you mean {near or usage(own)}?)" if near or own else ""
                raise self.fail(name, f"unknown; there are {', '.join(known)}{hint}")
            if not self.has(name):
                raise self.fail(name, "is empty: give it a value, or remove the key")
        return self

    def parsed[T](
        self, key: str, parse: Callable[[str], T], absent: T | None, problem: str = ""
    ) -> T:
        """What `parse` makes of a string; its `ValueError` becomes an error about the key."""
        value = self.get(key)
        if value is None:
            return absent  # type: ignore[return-value]  # T includes None where absent is None
        try:
            return parse(self.string(key))
        except ValueError as error:
            raise self.fail(key, problem or str(error)) from None


_NOTHING = Reader(None, "")

_READ: AbstractMapping[Value, Callable[[Reader, str], Any]] = {
    "text": Reader.string,
    "boolean": Reader.boolean,
    "size": Reader.size,
    "duration": lambda reader, key: reader.parsed(key, duration_ns, None),
    "texts": Reader.strings,
    "text_map": Reader.string_map,
    "option_map": Reader.string_map,
    "map": Reader.string_map,  # with free keys
}


def _shown(value: Node) -> str:
    return repr(value.text) if isinstance(value, Scalar) else kind_of(value)
