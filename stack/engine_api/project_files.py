"""Defines the archive in which files of a project's directory travel to the nodes.

An archive is the content of a secret. It has no times, and owners and modes only where they are
unusual, so every checkout of a project gives the same bytes. It is written in format 1 unless it
needs a member of format 2.

Services refer to an archive by a target below `TARGETS`, which is not mounted; the settings
`project_files` and `volume_fills` of `stack.engine_api.extensions` say what becomes of it. No
client can read it back, so its labels say which paths it holds, and in which versions.

To deliver an archive is to unpack it into the volume that stands for a writable path.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain
from typing import Final, Literal, NamedTuple

import msgspec

ARCHIVE_LABEL: Final = "com.stackyard.project-files"
"""On a secret that holds an archive: a JSON list of the paths at its top, such as ``conf.d``."""

PATH_DIGESTS_LABEL: Final = "com.stackyard.path-digests"
"""On an archive: the start of a `content_digest` for each of its paths, separated by spaces."""

FILES_LABEL: Final = "com.stackyard.files-digest"
SOURCE_LABEL: Final = "com.stackyard.source-digest"
"""On the archive for a volume: the digest of all its files, and the digest of its source files."""

TARGETS: Final = "/.project-files/"
MOST_BYTES: Final = 8 << 20
"""The limit of an archive, and of all archives of a stack, which must fit into one request."""
MOST_ENTRIES: Final = 5000
DEEPEST: Final = 128
"""The most names in a path; a node opens them one by one."""
MOST_PARTS: Final = 1000
"""The limit of an archive's `parts`, and of the paths of its `Overwrite`."""

_HEADER: Final = b"stackyard files 1\n"
_HEADER_2: Final = b"stackyard files 2\n"
_MEMBERS_OF_FORMAT_1: Final = 6
_OWNER_NUMBERS: Final = range(2**31)

Origin = Literal["", "tracked", "untracked"]
"""Whether git tracks a file; "" outside a repository, and for paths that are only read."""


class TaskLimit(NamedTuple):
    """How much the archives for some `paths` of one task may have together."""

    paths: str
    entries: int
    size_bytes: int


READ_ONLY_OF_TASK: Final = TaskLimit("read-only paths", 60_000, 256 << 20)
"""Each task has these in its node's memory."""

WRITABLE_OF_TASK: Final = TaskLimit("writable paths", 200_000, 4 << 30)


class Stored(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Stands for the content of a file that is not in the archive itself."""

    sha256: bytes
    size_bytes: int


class Entry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A file, directory or symbolic link; the `content` of a link is its target.

    `top` is the mounted path, relative to the project's directory, and `path` is relative to that:
    "" for the mounted file or directory itself. Only its owner may read what `is_private`.

    The members from `origin` on are of format 2. `mode` has the permission bits if they give other
    access than those of a usual checkout, and `owner` the numbers of user and group if access
    depends on them. `is_deployers` says that this owner is the user who has deployed.
    """

    top: str
    path: str
    kind: Literal["file", "directory", "link"]
    content: bytes = b""
    is_executable: bool = False
    is_private: bool = False
    origin: Origin = ""
    mode: int | None = None
    owner: tuple[int, int] | None = None
    is_deployers: bool = False
    stored: Stored | None = None  # then `content` is empty

    def __repr__(self) -> str:
        """Hide the content, which may be a key."""
        return f"Entry({self.top!r}, {self.path!r}, {self.kind!r})"


class Overwrite(msgspec.Struct, frozen=True, kw_only=True):
    """A user's order to replace what containers have written at or below some paths of a volume.

    A volume obeys each `id` once, and none after the time `until`, in nanoseconds since 1970. So a
    restart or a rollback does not repeat it.

    `place` comes from the comparison that was shown to the user, and limits the order to that data.
    It does not apply after a move, a load or a restore, which may forget that the `id` was obeyed.
    """

    paths: tuple[str, ...]  # "" is the whole volume
    id: str
    until: int
    place: str = ""


class Archive(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The entries of some paths, and how they are delivered; the other members are of format 2.

    With `parts`, the entries are only those at, below and above these paths of a volume, and a
    delivery leaves the rest of the volume alone. `packs` tells where a large path's files are.
    """

    entries: tuple[Entry, ...] = ()
    parts: tuple[str, ...] = ()
    overwrite: Overwrite | None = None
    packs: bytes = b""

    def __repr__(self) -> str:
        """Hide the content, which may have keys."""
        return f"Archive({len(self.entries)} entries)"


class _Rows(msgspec.Struct):
    entries: list[msgspec.Raw] = []


def pack(entries: Iterable[Entry]) -> bytes:
    """Return the archive of some entries, in which a directory precedes what it contains."""
    return pack_archive(Archive(entries=tuple(entries)))


def pack_archive(archive: Archive) -> bytes:
    """Return the bytes of an archive, in the oldest format that can hold it."""
    entries = tuple(sorted(archive.entries, key=lambda entry: (entry.top, entry.path)))
    archive = msgspec.structs.replace(archive, entries=entries)
    rows = [msgspec.structs.astuple(entry)[:_MEMBERS_OF_FORMAT_1] for entry in entries]
    as_format_1 = Archive(entries=tuple(Entry(*row) for row in rows))
    if archive == as_format_1:  # nothing is lost
        return _HEADER + msgspec.msgpack.encode(rows)
    return _HEADER_2 + msgspec.msgpack.encode(archive)


def unpack(archive: bytes) -> Sequence[Entry]:
    """Return the entries of an archive; raises as `unpack_archive` does."""
    return unpack_archive(archive).entries


def unpack_archive(data: bytes, most_entries: int = MOST_ENTRIES) -> Archive:
    """Read an archive, and check that writing its entries in order stays within their `top`.

    Raises:
        ValueError: it is no such archive; the message has none of its content.
    """
    if not data.startswith((_HEADER, _HEADER_2)):
        raise ValueError("it is no archive of project files that this release knows")
    body = data[len(_HEADER) :]
    is_format_1 = data.startswith(_HEADER)
    decode = msgspec.msgpack.decode
    try:
        # The entries are counted before they are decoded, which bounds the memory.
        if is_format_1:
            rows = decode(body, type=list[msgspec.Raw])
        else:
            rows = decode(body, type=_Rows).entries
        if len(rows) > most_entries:
            raise ValueError(f"it has {len(rows)} files, and the limit is {most_entries}")
        if is_format_1:
            archive = Archive(entries=decode(body, type=tuple[Entry, ...]))
        else:
            archive = decode(body, type=Archive)
    except msgspec.DecodeError, RecursionError, UnicodeDecodeError:
        raise ValueError("the archive is damaged") from None
    problems = chain(_problems(archive.entries), _problems_of_parts(archive))
    if problem := next(problems, ""):
        raise ValueError(problem)
    return archive


def size_of(entry: Entry) -> int:
    """Return the bytes of an entry's content, wherever that is."""
    return entry.stored.size_bytes if entry.stored else len(entry.content)


def archived_paths(labels: Mapping[str, str] | None) -> tuple[str, ...]:
    """Return the paths that a secret holds; none unless it is an archive."""
    try:
        return msgspec.json.decode((labels or {})[ARCHIVE_LABEL], type=tuple[str, ...])
    except KeyError, msgspec.DecodeError:
        return ()


def path_versions(name: str, labels: Mapping[str, str] | None) -> dict[str, str]:
    """Return for each path in the secret `name` a text that differs when its content does."""
    paths = archived_paths(labels)
    digests = (labels or {}).get(PATH_DIGESTS_LABEL, "").split()
    return dict.fromkeys(paths, name) | dict(zip(paths, digests, strict=False))


def shown_path(path: str) -> str:
    """Return a path of the project as a compose file writes it."""
    return path if path.partition("/")[0] in {".", "..", "~"} else f"./{path}"


def _problems(entries: Iterable[Entry]) -> Iterator[str]:
    """Yield what makes entries unsafe to write in their order."""
    kinds: dict[tuple[str, str], str] = {}  # of the earlier entries, by top and path
    for number, entry in enumerate(entries):
        if not _is_placed(entry, kinds) or (entry.top, entry.path) in kinds:
            yield f"entry {number} is repeated, or lies in no directory of the archive"
        if entry.path.count("/") >= DEEPEST:
            yield f"entry {number} lies more than {DEEPEST} directories deep"
        if entry.kind == "link" and (not entry.content or b"\0" in entry.content):
            yield f"entry {number} is a link without a valid target"
        if not all(part in _OWNER_NUMBERS for part in entry.owner or ()):
            yield f"entry {number} has no valid owner"
        if entry.stored and (entry.kind != "file" or entry.stored.size_bytes < 0):
            yield f"entry {number} names stored content that it cannot have"
        kinds[entry.top, entry.path] = entry.kind


def _is_placed(entry: Entry, kinds: Mapping[tuple[str, str], str]) -> bool:
    """Whether an entry is a top, or has a plain name in a directory among the earlier `kinds`."""
    if not entry.path:
        return entry.kind != "link"  # the engine would follow it on the host
    parent, _, name = entry.path.rpartition("/")
    is_name = name not in {"", ".", ".."} and "\0" not in name and entry.path[0] != "/"
    return is_name and kinds.get((entry.top, parent)) == "directory"


def _problems_of_parts(archive: Archive) -> Iterator[str]:
    for paths in (archive.parts, archive.overwrite.paths if archive.overwrite else ()):
        if len(paths) > MOST_PARTS or any(one.count("/") >= DEEPEST for one in paths):
            yield f"it names more than {MOST_PARTS} parts, or one more than {DEEPEST} names deep"
