"""Remembers on this machine which blobs the layers of earlier pushes have become.

An engine names a layer by the digest of its plain content, its *diff ID*, and the cluster by the
digest of a compressed form. With this memory `stack.features.registry.push` asks the cluster about
all blobs of an image before the engine hands it over, and `export` compresses a layer only once.

The memory never says that a cluster has a blob. Without it, a push only takes longer.
"""

from collections.abc import Iterable
from contextlib import suppress
from typing import Final

import msgspec

from stack.project_files.digest_cache import Shelf, shelves_directory

_SHELF: Final = "layers"
_KEY: Final = b"all"  # a shelf would drop the entries that one command does not use
_MAX_ENTRIES: Final = 2000
"""These are the layers of a hundred images, and are read within milliseconds."""

_MAX_BLOBS_OF_ID: Final = 8
"""An ID has a blob for each platform, and for each kind of engine that has compressed it."""


class CompressedLayer(msgspec.Struct, frozen=True):
    """The digests of a layer before and after `export` has compressed it."""

    diff_id: str
    digest: str


class _Content(msgspec.Struct):
    """In both tables, the entry that was used last comes last."""

    blobs: dict[str, list[str]] = {}  # by the ID of a layer or of an image
    compressed: dict[str, CompressedLayer] = {}  # by the layer's name in an engine's archive


class KnownLayers:
    """The memory; `close` stores it. Of two commands at one time, the later one's is kept."""

    def __init__(self) -> None:
        self._shelf = Shelf(shelves_directory(), _SHELF)
        try:
            self._content = msgspec.msgpack.decode(self._shelf.get(_KEY) or b"", type=_Content)
        except msgspec.DecodeError:
            self._content = _Content()

    def likely_blobs(self, ids: Iterable[str]) -> list[str]:
        """Return the blobs that layers or images have become. They are only good for questions."""
        return [digest for key in ids for digest in self._content.blobs.get(key, ())]

    def note_blobs(self, key: str, digests: Iterable[str]) -> None:
        """Remember blobs under the ID of a layer or an image."""
        latest = dict.fromkeys((*digests, *self._content.blobs.get(key, ())))
        _put(self._content.blobs, key, list(latest)[:_MAX_BLOBS_OF_ID])

    def compressed(self, name: str) -> CompressedLayer | None:
        """Return the layer that last had this name in an archive; check its diff ID before use."""
        return self._content.compressed.get(name)

    def note_compressed(self, name: str, layer: CompressedLayer) -> None:
        """Remember a layer under its name in an archive."""
        _put(self._content.compressed, name, layer)

    def close(self) -> None:
        """Store the memory, unless the cache is full or read-only."""
        self._shelf.put(_KEY, msgspec.msgpack.encode(self._content))
        with suppress(OSError):
            self._shelf.save()


def _put[T](table: dict[str, T], key: str, value: T) -> None:
    table.pop(key, None)
    table[key] = value
    if len(table) > _MAX_ENTRIES:
        del table[next(iter(table))]
