"""Converts what many objects of the API have in common: versions, dates and names of members."""

from datetime import datetime, timedelta
from functools import cache, lru_cache
from typing import Any, Final

import msgspec

from cluster.model.meta import Meta
from cluster.model.units import SECOND_NS, Timestamp

_CACHED_SECONDS: Final = 64  # the log lines of one second share its text

ZERO_TIME = "0001-01-01T00:00:00Z"
"""What Go prints for a timestamp that was never set."""

_EPOCH: Final = datetime(1970, 1, 1)  # noqa: DTZ001 - UTC, written as Z
_ABBREVIATIONS: Final = {"id": "ID"}


def common_members(object_id: str, meta: Meta) -> dict[str, Any]:
    """Return the members with which every object begins."""
    return {
        "ID": object_id,
        "Version": {"Index": meta.version},
        "CreatedAt": rfc3339(meta.created_at),
        "UpdatedAt": rfc3339(meta.updated_at),
    }


def all_members(value: msgspec.Struct) -> dict[str, Any]:
    """Return a structure with all its members, under the API's names: `node_id` is ``NodeID``."""
    found = {}
    for name, shown in _names(type(value)):
        member = getattr(value, name)
        found[shown] = all_members(member) if isinstance(member, msgspec.Struct) else member
    return found


@cache
def _names(kind: type[msgspec.Struct]) -> tuple[tuple[str, str], ...]:
    def shown(name: str) -> str:
        return "".join(_ABBREVIATIONS.get(word, word.capitalize()) for word in name.split("_"))

    return tuple((name, shown(name)) for name in kind.__struct_fields__)


def rfc3339(timestamp: Timestamp) -> str:
    """Return a timestamp as text, without zeros at the end of the fraction."""
    if not timestamp:
        return ZERO_TIME
    whole, _, nanos = rfc3339_fixed(timestamp).rstrip("Z").partition(".")
    fraction = nanos.rstrip("0")
    return f"{whole}.{fraction}Z" if fraction else f"{whole}Z"


def rfc3339_fixed(timestamp: Timestamp) -> str:
    """Return a timestamp as text of a fixed length, with all nine digits of the fraction."""
    seconds, nanos = divmod(timestamp, SECOND_NS)
    return f"{_seconds(seconds)}.{nanos:09d}Z"


@lru_cache(maxsize=_CACHED_SECONDS)
def _seconds(seconds: int) -> str:
    return (_EPOCH + timedelta(seconds=seconds)).isoformat()
