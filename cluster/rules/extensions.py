"""Decodes the service label that carries settings which the Engine API has no member for.

Unlike a body of the Engine API, the label's JSON is decoded strictly. A member that this version
does not know is an error, because without it the service would run differently than intended.
"""

import types
import typing
from collections.abc import Iterator, Mapping
from typing import Any, Final

import msgspec

from cluster.errors import InvalidArgument
from cluster.rules.problem import Problem, suggestion
from cluster.rules.value_checks import check_values, members_of, readable
from stack.engine_api.extensions import Extensions
from stack.engine_api.well_known import EXTENSION_LABEL

MAX_LENGTH: Final = 64 * 1024
PLACE: Final = f'Labels["{EXTENSION_LABEL}"]'


def decode_extensions(labels: Mapping[str, str]) -> Extensions:
    """Return the settings that a service's labels carry; all at their defaults without the label.

    Raises:
        InvalidArgument: no JSON, a member that is not known, of a wrong type or out of its limits;
            the message names its place.
    """
    text = labels.get(EXTENSION_LABEL)
    if text is None:
        return Extensions()
    if len(text) > MAX_LENGTH:
        raise InvalidArgument(
            f"{PLACE}: the mounts of project files, hooks and other settings that Docker Swarm"
            f" lacks take {len(text)} characters, at most {MAX_LENGTH} are allowed: mount a"
            " directory in place of many single files, or move long commands into scripts"
        )
    with InvalidArgument.wraps(f"{PLACE}: not valid JSON", msgspec.DecodeError, RecursionError):
        tree = msgspec.json.decode(text)
    if not isinstance(tree, dict):
        raise InvalidArgument(f"{PLACE}: must be a JSON object")
    for problem in member_problems(tree, Extensions, PLACE):
        raise problem.error()
    try:
        extensions = msgspec.convert(tree, Extensions)
    except msgspec.ValidationError as error:
        raise InvalidArgument(f"{PLACE}.{readable(str(error))}") from None
    check_values(extensions, PLACE)
    return extensions


def member_problems(tree: Any, kind: Any, place: str) -> Iterator[Problem]:
    """Yield a problem for each unknown member, and for each word that is not allowed.

    The conversion of `tree` to `kind` reports other wrong types.
    """
    if typing.get_origin(kind) in {typing.Union, types.UnionType}:
        kind = next(part for part in typing.get_args(kind) if part is not types.NoneType)
    origin = typing.get_origin(kind)
    arguments = typing.get_args(kind)
    if isinstance(kind, type) and issubclass(kind, msgspec.Struct) and isinstance(tree, dict):
        known = {member.encode_name: member.type for member in members_of(kind)}
        for name, value in tree.items():
            if name in known:
                yield from member_problems(value, known[name], f"{place}.{name}")
            else:
                hint = suggestion(name, known)
                yield Problem(f"{place}.{name}", f"this version knows no such setting; {hint}")
    elif origin is tuple and isinstance(tree, list):
        for number, value in enumerate(tree):
            yield from member_problems(value, arguments[0], f"{place}[{number}]")
    elif origin is typing.Literal and isinstance(tree, str) and tree not in arguments:
        words = ", ".join(word for word in arguments if word)
        yield Problem(place, f"{tree!r} is not one of {words}")
    elif origin is Mapping and isinstance(tree, dict):
        for name, value in tree.items():
            yield from member_problems(value, arguments[1], f"{place}.{name}")
