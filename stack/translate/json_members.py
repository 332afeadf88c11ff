"""Makes the Engine API's JSON of parts of the compose model, and gets and sets members by path."""

from collections.abc import Mapping
from typing import Any

import msgspec

from stack.engine.payloads import Json


def plain(members: Mapping[str, Any] | msgspec.Struct) -> Json:
    """Return a deep copy in plain JSON types: structs become dicts, and tuples become lists."""
    encoded: Json = msgspec.json.decode(msgspec.json.encode(members))
    return encoded


def filled(members: Mapping[str, Any]) -> Json:
    """Leave out members that are 0, false or empty."""
    return {name: value for name, value in members.items() if value}


def without_empty(members: Mapping[str, Any]) -> Json:
    """Leave out members that are None or empty; unlike with `filled`, 0 and false stay."""
    return {name: value for name, value in members.items() if value not in (None, "", [], {})}


def member_at(members: Json, path: str) -> Any:
    """The member at a path such as "TaskTemplate.Placement"; None if there is none."""
    found: Any = members
    for part in path.split("."):
        found = (found or {}).get(part)
    return found


def set_member(members: Json, path: str, value: object) -> None:
    """Set the member at a path, and make the objects above it."""
    *parents, last = path.split(".")
    for part in parents:
        if members.get(part) is None:
            members[part] = {}
        members = members[part]
    members[last] = value
