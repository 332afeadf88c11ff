"""Describes the large files of a volume, and creates such files from their descriptions.

The descriptions come from other nodes, so files are only created through `closed_directory`.
`segments` says which files are large, and what a segment is.
"""

import contextlib
import errno
import hashlib
import os
import stat
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Annotated, Final, Literal

import msgspec

from cluster.features.backups.node.segments import (
    LARGE_BYTES,
    SEGMENT_BYTES,
    SegmentDigest,
    SegmentNumber,
)
from cluster.features.volumes.node.confinement import closed_directory
from cluster.features.volumes.node.file_contents import opened

_CHECKSUM_BYTES: Final = 32  # before a stored list
_NO_NAMES: Final = frozenset({b"", b".", b".."})
_Id = Annotated[int, msgspec.Meta(ge=0, lt=2**32)]


class LargeFile(msgspec.Struct, frozen=True, kw_only=True):
    """A large file with its attributes. It has several `names` if it has hard links."""

    names: Annotated[list[bytes], msgspec.Meta(min_length=1)]  # each begins with "./"
    size: Annotated[int, msgspec.Meta(ge=LARGE_BYTES, le=2**62)]
    mode: Annotated[int, msgspec.Meta(ge=0, le=0o7777)]
    uid: _Id
    gid: _Id
    mtime_ns: int
    attributes: list[tuple[bytes, bytes]]  # the extended ones, which include ACLs
    segments: dict[SegmentNumber, SegmentDigest]

    def __post_init__(self) -> None:
        if not all(map(is_file_name, self.names)):
            raise ValueError("a name does not lead to a file of the volume")
        if any(b"\0" in key for key, _ in self.attributes):
            raise ValueError("an extended attribute has an invalid name")
        if max(self.segments, default=0) * SEGMENT_BYTES >= self.size:
            raise ValueError("a segment lies beyond the end of its file")


class _StoredList(msgspec.Struct):
    format: Literal[2]
    files: list[LargeFile]


def is_file_name(name: bytes) -> bool:
    """Whether a name begins with "./", and leads only downwards from there."""
    top, *parts = name.split(b"/")
    return top == b"." and bool(parts) and b"\0" not in name and _NO_NAMES.isdisjoint(parts)


def describe(name: bytes, file: int, segments: Mapping[int, bytes]) -> LargeFile:
    """Return the description of an open file that has these segments."""
    status = os.fstat(file)
    return LargeFile(
        names=[name],
        size=status.st_size,
        mode=stat.S_IMODE(status.st_mode),
        uid=status.st_uid,
        gid=status.st_gid,
        mtime_ns=status.st_mtime_ns,
        attributes=[(os.fsencode(key), os.getxattr(file, key)) for key in os.listxattr(file)],
        segments=dict(sorted(segments.items())),
    )


def write_list(path: Path, files: Sequence[LargeFile]) -> None:
    """Store the descriptions of a backup's large files."""
    encoded = msgspec.msgpack.encode(_StoredList(2, list(files)))
    path.write_bytes(hashlib.sha256(encoded).digest() + encoded)


def read_list(path: Path) -> list[LargeFile]:
    """Return what `write_list` has stored.

    Raises:
        OSError: the list is missing or damaged.
    """
    stored = path.read_bytes()
    encoded = stored[_CHECKSUM_BYTES:]
    if stored[:_CHECKSUM_BYTES] == hashlib.sha256(encoded).digest():
        with contextlib.suppress(msgspec.DecodeError):
            return msgspec.msgpack.decode(encoded, type=_StoredList).files
    raise OSError(errno.EBADMSG, "the backup's list of large files is damaged")


def create_empty(root: Path, files: Sequence[LargeFile]) -> None:
    """Create files that have all their names and attributes, and a hole in place of their content.

    Missing directories are created; they get their attributes with the other files.
    """
    with closed_directory(root) as directory:
        for file in files:
            for name in file.names:
                _make_parents(directory, name)
            first, *others = file.names
            with opened(first, os.O_WRONLY | os.O_CREAT | os.O_EXCL, directory) as descriptor:
                _set_attributes(descriptor, file)
            for name in others:
                os.link(first, name, src_dir_fd=directory, dst_dir_fd=directory)


@contextlib.contextmanager
def filling(root: Path, name: bytes, file: LargeFile) -> Iterator[int]:
    """Open an existing file below `root` to write its content, and restore its attributes after."""
    with closed_directory(root) as directory, opened(name, os.O_WRONLY, directory) as descriptor:
        if not stat.S_ISREG(os.fstat(descriptor).st_mode):
            raise OSError(errno.EBADMSG, "a large file of the backup is no regular file")
        yield descriptor
        _set_attributes(descriptor, file)


def _set_attributes(descriptor: int, file: LargeFile) -> None:
    """Give an open file the size and attributes of its description."""
    os.ftruncate(descriptor, file.size)
    os.fchown(descriptor, file.uid, file.gid)  # first, as it removes capabilities
    for key, value in file.attributes:
        os.setxattr(descriptor, key, value)
    wanted = {os.fsdecode(key) for key, _ in file.attributes}
    for inherited in set(os.listxattr(descriptor)) - wanted:
        os.removexattr(descriptor, inherited)
    os.fchmod(descriptor, file.mode)
    os.utime(descriptor, ns=(file.mtime_ns, file.mtime_ns))


def _make_parents(directory: int, name: bytes) -> None:
    parent = b"."
    for part in name.split(b"/")[1:-1]:
        parent += b"/" + part
        with contextlib.suppress(FileExistsError):
            os.mkdir(parent, 0o700, dir_fd=directory)
