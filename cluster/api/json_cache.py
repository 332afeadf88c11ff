"""Caches the JSON of stored objects: clients that watch a deployment list them again and again."""

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final

import msgspec

from cluster.model.abort_flag import abort_if_asked
from cluster.store.change import StoredObject

_ENTRIES_PER_OBJECT: Final = 4  # an object may be cached in several variants

_SPARE_ENTRIES = 256


class JsonCache:
    """The JSON of objects, valid as long as the very same object is stored.

    Stored objects are immutable, so an object that is the same Python object has the same JSON.
    """

    def __init__(self) -> None:
        self._entries: dict[tuple[str, str], tuple[StoredObject, bytes]] = {}

    def encode(
        self, item: StoredObject, convert: Callable[[], dict[str, Any]], variant: str = ""
    ) -> bytes:
        """Return the object's JSON; `convert` is only called if that is not cached.

        The `variant` distinguishes several forms of one object.
        """
        abort_if_asked()
        key = (item.id, variant)
        known, json = self._entries.get(key, (None, b""))
        if known is not item:
            json = msgspec.json.encode(convert())
            self._entries[key] = item, json
        return json

    def trim(self, count: int) -> None:
        """Empty the cache if it holds far more than `count` objects, most of them deleted ones."""
        if len(self._entries) > _ENTRIES_PER_OBJECT * count + _SPARE_ENTRIES:
            self._entries.clear()


def json_list(items: Iterable[bytes]) -> bytes:
    """Return encoded objects as one JSON list."""
    return b"[" + b",".join(items) + b"]"


def with_members(encoded: bytes, members: Mapping[str, bytes]) -> bytes:
    """Return a JSON object, which must not be empty, with encoded members at its end."""
    added = [b',"' + name.encode() + b'":' + value for name, value in members.items()]
    return b"".join((encoded[:-1], *added, b"}"))
