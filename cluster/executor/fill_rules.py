"""Decides how a volume that stands for a path of the project follows the project's files.

For each file it compares what was delivered last, what the project has now, and what the volume
has. `volume_files` acts on it, and keeps the `Record` in the volume.
"""

from __future__ import annotations

import hashlib
import zlib
from collections.abc import Iterable, Mapping
from typing import Final, Literal, NamedTuple

import msgspec

from stack.engine_api.project_files import Entry

RECORD_FILE: Final = ".stackyard-delivered"
MOST_RECORD_BYTES: Final = 8 << 20
MISSING: Final = b""
OTHER: Final = b"?"
"""The digests of nothing, and of what no archive can hold."""

Action = Literal["accept", "write", "remove", "forget", "conflict", "stay"]


class Delivered(NamedTuple):
    """A file, link or directory as the project had it; `is_first` if it came in the first fill."""

    digest: bytes
    mode: int
    is_first: bool


class Stamp(NamedTuple):
    """Orders tasks: the store's revisions of a task's spec and of the task, and its creation."""

    cluster: str = ""
    spec_version: int = 0
    version: int = 0
    created_at: int = 0

    def is_before(self, last: Stamp) -> bool:
        """Whether a task has an earlier spec than `last`; a rollback makes a later one.

        The revisions of another cluster, or from before a restore of this one, do not count.
        """
        is_restored = self.created_at > last.created_at and self.version < last.spec_version
        is_comparable = self.cluster == last.cluster and not is_restored
        return is_comparable and self.spec_version < last.spec_version


class Record(msgspec.Struct, omit_defaults=True, tag_field="format", tag=1):
    """What a volume has got. Containers can change it, so it decides about that volume alone."""

    files: dict[str, Delivered] = {}
    archive: bytes = b""  # a digest of the last delivery with files
    stamp: Stamp = Stamp()  # of the task that brought the present files
    pending: dict[str, Delivered] = {}  # may have been written before a crash
    torn: str = ""  # may have been written in part
    mounted: set[str] = set()  # paths that containers mount by themselves
    users: set[tuple[int, str]] = set()  # who has been given access to which path


def encoded(record: Record) -> bytes:
    """Return a record as it is stored."""
    return zlib.compress(msgspec.msgpack.encode(record, order="deterministic"))


def decoded(data: bytes) -> Record:
    """Return a stored record; an empty one for anything else, which loses no file."""
    try:
        plain = zlib.decompressobj().decompress(data, MOST_RECORD_BYTES)
        record = msgspec.msgpack.decode(plain, type=Record)
    except (zlib.error, msgspec.DecodeError, RecursionError, UnicodeDecodeError):
        return Record()
    return record if all(map(is_inside, (*record.files, *record.pending))) else Record()


def is_inside(path: str) -> bool:
    """Whether a path names something below the top of a volume."""
    return "\0" not in path and not {"", ".", ".."} & set(path.split("/"))


def files_of(entries: Iterable[Entry], top: str) -> dict[str, Entry]:
    """Return the entries of a project's path by their paths in its volume, parents first."""
    name = top.rpartition("/")[2]
    mine = (one for one in entries if one.top == top and (one.path or one.kind == "file"))
    files = {one.path or name: one for one in mine}
    return {path: one for path, one in files.items() if is_inside(path) and path != RECORD_FILE}


def wanted_of(entries: Mapping[str, Entry], record: Record) -> tuple[dict[str, Delivered], bytes]:
    """Return the entries as they are delivered, and their digest: "" until there have been any."""
    wanted = {}
    for path, entry in entries.items():
        last = record.files.get(path)
        wanted[path] = delivered(entry, is_first=last.is_first if last else not record.archive)
    listed = msgspec.msgpack.encode([(path, one.digest, one.mode) for path, one in wanted.items()])
    return wanted, digest_of("", listed) if entries or record.archive else b""


def digest_of(kind: str, content: bytes = b"") -> bytes:
    """Return what tells files apart. Modes do not count, as containers set them as they start."""
    return kind[:1].encode() + hashlib.sha256(content).digest()[:8]


def delivered(entry: Entry, *, is_first: bool) -> Delivered:
    """Return an entry as it is delivered. Others may not write to it, or MySQL would ignore it."""
    mode = 0o755 if entry.is_executable or entry.kind == "directory" else 0o644
    mode &= 0o700 if entry.is_private else 0o777
    return Delivered(digest_of(entry.kind, entry.content), mode, is_first)


def action_for(
    last: Delivered | None, wanted: Delivered | None, found: bytes, *, may_remove: bool
) -> Action:
    """Return what becomes of a path that the project has changed; the volume has `found` there.

    A file of the first fill is never removed: it may be data that another checkout lacks.
    """
    is_untouched = found == (last.digest if last else MISSING)
    if wanted is None:
        if last is None or found == MISSING:
            return "forget"
        return "remove" if is_untouched and may_remove and not last.is_first else "stay"
    if is_untouched:
        return "write"
    return "accept" if wanted.digest in (found, last and last.digest) else "conflict"
