"""Checks the numbers and strings of decoded payloads against limits that hold for every member.

Python's integers are unbounded, but clients, written in Go, read them into 32 or 64 bits: a single
larger number would keep those clients from reading any list that contains it. A NUL character ends
a string for the kernel, so no container could be created with it.

This module matches text of msgspec.
"""

import functools
import typing
from collections.abc import Iterator, Mapping
from typing import Any, Final

import msgspec
from msgspec.structs import astuple

from cluster.model.abort_flag import abort_if_asked
from cluster.model.units import WholeNumbers
from cluster.rules.problem import Problem, refuse

_SIGNED: Final = WholeNumbers(-(2**63), 2**63 - 1)
_ALWAYS_ALLOWED: Final = 2**31
_ANY: Final = ("Any", Any)

_Member = tuple[type[msgspec.Struct], int]  # a structure, and the number of one of its members


def check_values(value: Any, place: str = "") -> None:
    """Check all numbers and strings of a decoded structure.

    Raises:
        InvalidArgument: a number out of its range, a NUL character, or a line break in a map's key;
            the message names the member, and never shows a string, which may be secret.
    """
    refuse(value_problems(value, place))


def readable(message: str) -> str:
    """Turn msgspec's "... - at `$.A.B`" into "A.B: ..."."""
    what, at, place = message.rpartition(" - at `")
    if not at:
        return message
    where = place.rpartition("$")[2].removeprefix(".").removesuffix("`")
    return f"{where}: {what[:1].lower()}{what[1:]}" if where else what


def value_problems(value: Any, place: str = "", member: _Member | None = None) -> Iterator[Problem]:
    """Yield what `check_values` refuses; `member` is the one that has the value."""
    if isinstance(value, str):
        if "\0" in value:
            yield Problem(place, "contains a NUL character (\\0): remove it")
    elif isinstance(value, msgspec.Struct):
        yield from _of_members(value, place)
    elif isinstance(value, int):
        if not 0 <= value < _ALWAYS_ALLOWED:
            yield from _of_number(value, _range(member), place)
    elif isinstance(value, tuple):
        for number, item in enumerate(value):
            yield from value_problems(item, f"{place}[{number}]", member)
    elif isinstance(value, Mapping):
        for key, item in value.items():
            inner = f"{place}[{key!r}]"
            yield from _of_key(key, inner)
            yield from value_problems(item, inner)


def _of_members(value: msgspec.Struct, place: str) -> Iterator[Problem]:
    abort_if_asked()
    kind = type(value)
    for number, member in enumerate(astuple(value)):
        if not member or (type(member) is str and "\0" not in member):
            continue  # most members are absent, empty or plain texts
        if kind.__struct_fields__[number] not in _undecoded(kind):
            inner = f"{place}.{kind.__struct_encode_fields__[number]}".removeprefix(".")
            yield from value_problems(member, inner, (kind, number))


@functools.cache
def _undecoded(kind: type[msgspec.Struct]) -> frozenset[str]:
    """Return the members of type `Any`, by their annotations: evaluating those is slow."""
    return frozenset(name for name, text in kind.__annotations__.items() if text in _ANY)


def _of_key(key: str, place: str) -> Iterator[Problem]:
    if "\0" in key:
        yield Problem(place, "the key contains a NUL character (\\0): remove it")
    if "\n" in key or "\r" in key:
        yield Problem(place, "the key contains a line break: remove it")


def _of_number(value: int, allowed: WholeNumbers, place: str) -> Iterator[Problem]:
    if not allowed.low <= value <= allowed.high:
        bound = f"below {allowed.low}" if value < allowed.low else f"above {allowed.high}"
        yield Problem(place, f"{value} is {bound}: allowed are {allowed}")


@functools.cache
def members_of(kind: type[msgspec.Struct]) -> tuple[msgspec.structs.FieldInfo, ...]:
    """Return the members of a structure; msgspec makes them anew each time."""
    return msgspec.structs.fields(kind)


def _range(member: _Member | None) -> WholeNumbers:
    """Return the range in a member's type, also for an optional member."""
    kind = None if member is None else members_of(member[0])[member[1]].type
    for part in (kind, *typing.get_args(kind)):
        for note in getattr(part, "__metadata__", ()):
            if isinstance(note, WholeNumbers):
                return note
    return _SIGNED
