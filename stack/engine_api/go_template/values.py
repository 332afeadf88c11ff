"""Defines the values that templates work with, and the errors that they raise.

Strings are Go's, which are bytes: what is not UTF-8 is kept as ``surrogateescape`` has it, so that
it goes through a template unchanged.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

_ESCAPED: Final = "surrogateescape"

RAW_BYTES: Final = range(0xDC80, 0xDD00)
"""The code points by which a string keeps the bytes from 0x80 on that are not UTF-8."""

_CODE_POINTS: Final = range(0x110000)
_SURROGATES: Final = range(0xD800, 0xE000)


@dataclass(frozen=True)
class Record:
    """A structure: naming a member that it does not have is an error.

    Templates call `methods` as ``.Name "argument"``; they are not printed.
    """

    members: Mapping[str, Value]  # in the order in which they are printed
    methods: Mapping[str, Callable[[str], Value]] = field(default_factory=dict)


type Value = str | int | float | Record | Mapping[str, Any] | Sequence[Any] | None
"""Mappings and sequences hold such values again."""


class TemplateError(Exception):
    """An invalid template, whatever its values are."""

    def __init__(self, problem: str, at: int = 0) -> None:
        super().__init__(problem)
        self.problem = problem  # has nothing of the template's text, which may be secret
        self.at = at  # the index in the text


class UnknownName(TemplateError):
    """A name that does not exist."""

    def __init__(self, at: int, name: str, known: Iterable[str] = ()) -> None:
        super().__init__("a name is unknown", at)
        self.name = name  # "" if it must not be shown
        self.known = tuple(known)  # the names that exist, if there are any


class UnknownMember(UnknownName):
    """A member that a value does not have."""


class UnknownFunction(UnknownName):
    """A function that does not exist."""


class UnfitValue(TemplateError):
    """A template that cannot be carried out with these values; with others it may."""


def to_bytes(text: str) -> bytes:
    """Return the bytes of a string."""
    return text.encode(errors=_ESCAPED)


def from_bytes(data: bytes) -> str:
    """Return the string that consists of these bytes."""
    return data.decode(errors=_ESCAPED)


def is_character(code: int) -> bool:
    """Whether a number is a code point that UTF-8 can encode."""
    return code in _CODE_POINTS and code not in _SURROGATES


_KINDS: Final = {bool: "bool", int: "int", float: "float64", str: "string", Record: "struct"}


def kind(value: Value) -> str:
    """Return Go's name of a value's type."""
    if isinstance(value, Mapping):
        return f"map[string]{_kind_of_items(value.values())}"
    if isinstance(value, Sequence) and not isinstance(value, str):
        return f"[]{_kind_of_items(value)}"
    return next((name for one, name in _KINDS.items() if isinstance(value, one)), "nil")


def _kind_of_items(items: Iterable[Any]) -> str:
    return "string" if all(isinstance(item, str) for item in items) else "interface {}"


def size(value: Value) -> int:
    """Return about how many characters a value has when it is printed."""
    match value:
        case str():
            return len(value)
        case Record():
            return sum(map(size, value.members.values()))
        case Mapping():
            return sum(len(key) + size(item) for key, item in value.items())
        case Sequence():
            return sum(map(size, value))
        case _:
            return 1
