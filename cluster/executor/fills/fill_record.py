"""Defines the record of the files that a volume has received from the project, and its encoding.

Copying those files into the volume is called a delivery. `fill_rules` bases its decisions on the
record, and `volume_files` stores it with the volume.

Paths are relative to the volume's top directory, whose own path is "". A part is a path in the
volume that a task delivers, with all below it.
"""

import copy
import hashlib
import zlib
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Final, Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from cluster.executor.fills.file_access import Access, access_of
from stack.engine_api.file_comparison import DIGEST_BYTES
from stack.engine_api.project_files import DEEPEST, Entry, Origin, size_of

MOST_RECORD_BYTES: Final = 32 << 20
"""Before compression; enough for 50,000 long paths that are all being replaced."""

Source = Literal["project", "first fill", "found"]
"""Who has put a file into the volume.

A "found" file was already there and equal to the project's, so a container may have written it. A
"first fill" file comes from a record of format 1, which promised never to remove it.
"""


def digest_of(kind: str, content: bytes = b"") -> bytes:
    """Return the digest of a file. It omits the mode, which containers change when they start."""
    return short_digest(kind, hashlib.sha256(content).digest())


def short_digest(kind: str, sha256: bytes) -> bytes:
    """Return what `digest_of` does, for a content with this hash."""
    return kind[:1].encode() + sha256[:DIGEST_BYTES]


DIRECTORY: Final = digest_of("directory")


class Delivered(NamedTuple):
    """A file, link or directory as it was delivered. The size is None in records of format 1."""

    digest: bytes
    size_bytes: int | None = None
    access: Access = Access()
    origin: Origin = ""
    source: Source = "project"

    @property
    def is_directory(self) -> bool:
        """Whether it is a directory."""
        return self.digest == DIRECTORY

    @property
    def is_file(self) -> bool:
        """Whether it is a regular file."""
        return self.digest.startswith(b"f")


class Stamp(NamedTuple):
    """Orders tasks: the store's revisions of a task's spec and of the task, and its creation."""

    cluster: str = ""
    spec_version: int = 0
    version: int = 0
    created_at: int = 0

    def is_before(self, last: Stamp) -> bool:
        """Whether this stamp's spec is older than that of `last`. A rollback counts as newer.

        The revisions of another cluster, or from before a restore of this one, do not count.
        """
        is_restored = self.created_at > last.created_at and self.version < last.spec_version
        is_comparable = self.cluster == last.cluster and not is_restored
        return is_comparable and self.spec_version < last.spec_version

    def is_of_same_task(self, other: Stamp) -> bool:
        """Whether two stamps are one task's, whose revision changes with its status."""
        return self._replace(version=other.version) == other


class Obeyed(NamedTuple):
    """An `Overwrite` that has been carried out for a part of the volume."""

    id: str
    part: str
    until: int


class Record(msgspec.Struct, omit_defaults=True, tag_field="format", tag=2):
    """The files that were delivered to a volume.

    Containers can tamper with the record, so it must never affect anything outside that volume.
    """

    files: dict[str, Delivered] = {}
    stamps: dict[str, Stamp] = {}  # for each part, of the task that brought its present files
    obeyed: set[Obeyed] = set()
    pending: dict[str, Delivered | None] = {}  # may have been written or removed before a crash
    torn: str = ""  # may have been written in part
    mounted: set[str] = set()  # paths that containers mount by themselves
    mount_points: set[str] = set()  # paths that the engine creates for containers
    users: set[tuple[int, str]] = set()  # who has been given access to which path
    has_leftovers: bool = False  # format 1 has files that its last archive did not have

    def copy(self) -> Record:
        """Return a record that can be changed without changing this one."""
        return Record(*map(copy.copy, msgspec.structs.astuple(self)))


class _DeliveredOfFormat1(NamedTuple):
    digest: bytes
    mode: int
    is_first: bool


class _RecordOfFormat1(msgspec.Struct, tag_field="format", tag=1):
    files: dict[str, _DeliveredOfFormat1] = {}
    archive: bytes = b""
    stamp: Stamp = Stamp()
    pending: dict[str, _DeliveredOfFormat1] = {}
    torn: str = ""
    mounted: set[str] = set()
    users: set[tuple[int, str]] = set()


def delivered(entry: Entry) -> Delivered:
    """Return an entry as it is delivered."""
    if entry.stored is None:
        digest = DIRECTORY if entry.kind == "directory" else digest_of(entry.kind, entry.content)
    else:
        digest = short_digest(entry.kind, entry.stored.sha256)
    return Delivered(digest, size_of(entry), access_of(entry), entry.origin)


def encoded(record: Record) -> bytes:
    """Return a record as it is stored.

    Raises:
        ValueError: it could not be read back.
    """
    # msgspec takes most of a second to order 20,000 paths, so the large members come ordered.
    members: dict[str, Mapping[str, object]] = {"files": record.files, "pending": record.pending}
    ordered = {name: _in_order(paths) for name, paths in members.items() if paths}
    plain = msgspec.msgpack.encode(replace(record, **ordered), order="deterministic")
    if len(plain) > MOST_RECORD_BYTES:
        raise ValueError(f"the list of its files is larger than {MOST_RECORD_BYTES >> 20} MiB")
    return zlib.compress(plain, zlib.Z_BEST_SPEED)


def decoded(data: bytes) -> Record:
    """Decode a stored record. Invalid data gives an empty record, which puts no file at risk."""
    try:
        plain = zlib.decompressobj().decompress(data, MOST_RECORD_BYTES)
        stored = msgspec.msgpack.decode(plain, type=Record | _RecordOfFormat1)
    except zlib.error, msgspec.DecodeError, RecursionError, UnicodeDecodeError:
        return Record()
    record: Record = stored if isinstance(stored, Record) else _of_format_1(stored)
    paths = filter(None, (*record.files, *record.pending, record.torn))
    return record if all(map(is_inside, paths)) else Record()


def is_inside(path: str) -> bool:
    """Whether a path names something below the top of a volume."""
    if "\0" in path or path.count("/") >= DEEPEST:
        return False
    framed = f"/{path}/"
    return "//" not in framed and "/./" not in framed and "/../" not in framed


def lies_in(path: str, parts: Collection[str]) -> bool:
    """Whether a path equals one of `parts`, or lies below one."""
    if not parts:
        return False
    return "" in parts or path in parts or any(one in parts for one in directories_above(path))


def parent_of(path: str) -> str:
    """Return the directory that has a path."""
    return path.rpartition("/")[0]


def directories_above(path: str) -> Iterator[str]:
    """Yield the directories between a path and the top, the nearest first."""
    while path := parent_of(path):
        yield path


def by_directory(paths: Iterable[str]) -> dict[str, list[str]]:
    """Group paths by the directories that have them."""
    grouped = defaultdict(list)
    for path in paths:
        grouped[parent_of(path)].append(path)
    return grouped


def directories_of(paths: Iterable[str]) -> set[str]:
    """Return the directories between any of some paths and the top."""
    parents = set(map(parent_of, paths)) - {""}
    return parents.union(*map(directories_above, parents))


def _in_order(paths: Mapping[str, object]) -> msgspec.Raw:
    return msgspec.Raw(msgspec.msgpack.encode({path: paths[path] for path in sorted(paths)}))


def _of_format_1(old: _RecordOfFormat1) -> Record:
    listed = [(path, one.digest, one.mode) for path, one in sorted(old.files.items())]
    is_last_archive = old.archive == digest_of("", msgspec.msgpack.encode(listed))
    return Record(
        files={path: _file_of_format_1(one) for path, one in old.files.items()},
        stamps={"": old.stamp} if old.archive else {},
        pending={path: _file_of_format_1(one) for path, one in old.pending.items()},
        torn=old.torn,
        mounted=old.mounted,
        users=old.users,
        has_leftovers=bool(old.files) and not is_last_archive,
    )


def _file_of_format_1(old: _DeliveredOfFormat1) -> Delivered:
    source: Source = "first fill" if old.is_first else "project"
    return Delivered(old.digest, access=Access(old.mode), source=source)
