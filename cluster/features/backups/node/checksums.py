"""Lists the files of a volume with checksums of their contents and attributes.

Both ends of a transfer make the list, and a backup counts only if the digests of the two are equal.
Each end reads only the files that have changed since its last list. The receiver keeps its list
beside the backup, so that damage can be found later.

These lists serve the formats 1 and 2 (`stored_backup`). `pages` have the same checksums of data.
In a *block-wise* list, the checksum of a large file is made from those of its blocks (`segments`).
"""

import contextlib
import hashlib
import os
import stat
from collections import defaultdict
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from cluster.features.backups.node import segments
from cluster.features.volumes.node.confinement import closed_directory, path_of
from cluster.features.volumes.node.files import next_data, walk
from cluster.model.units import SECOND_NS
from cluster.model.volumes.volume import BLOCKWISE
from cluster.system.durable_files import closing_descriptor

Known = Mapping[bytes, bytes]
"""The checksums of files' contents, by a key of inode, size and times that changes with a file."""

Large = Callable[[bytes, bytes, os.stat_result], bytes]
"""Returns the checksum of a large file's content; it gets each name with its path and status."""

_BLOCK_BYTES: Final = 512
_CHUNK_BYTES: Final = 1024 * 1024
_ZEROS: Final = bytes(_CHUNK_BYTES)


class Summary(NamedTuple):
    """What a `FrozenVolume` says of the files of a volume."""

    digest: str
    size_bytes: int
    is_empty: bool


class Listing(NamedTuple):
    """`files` has a checksum of attributes and content for each name, directories and links too."""

    files: Mapping[bytes, bytes]
    known: Known
    size_bytes: int

    @property
    def digest(self) -> str:
        """One checksum of everything."""
        return hashlib.sha256(b"".join(self.files.values())).hexdigest()

    @property
    def blockwise_digest(self) -> str:
        """The digest of a block-wise list that has large files; it is as long as any other."""
        return BLOCKWISE + self.digest[len(BLOCKWISE) :]

    def summary(self, *, has_large_files: bool = False) -> Summary:
        """Sum the list up; only a block-wise one `has_large_files`."""
        digest = self.blockwise_digest if has_large_files else self.digest
        return Summary(digest, self.size_bytes, is_empty=not (self.known or has_large_files))


def list_files(
    root: Path, known: Known, *, is_written: bool = False, large: Large | None = None
) -> Listing:
    """List a directory that nothing writes to now; files are read unless they are `known`.

    With `is_written`, files are changed in place, as in the local snapshot of a volume, so a new
    change time means that a file must be read. In backups the change time is ignored: a new content
    is a new file there, and each new hard link sets that time.

    With `large`, the list is block-wise, and its `known` has no large files.
    """
    files = {}
    sums = dict[bytes, bytes]()
    large_sizes = {}  # by inode
    size_bytes = 0
    with closed_directory(root) as directory:
        for name, path, status, facts in walk(os.fsencode(path_of(directory))):
            content = b""
            is_file = stat.S_ISREG(status.st_mode)
            if is_file and large is not None and status.st_size >= segments.LARGE_BYTES:
                content = large(name, path, status)
                large_sizes[status.st_ino] = status.st_blocks * _BLOCK_BYTES
            elif is_file:
                key = _key(status, is_written=is_written)
                if key not in sums:  # further hard links are neither read nor counted
                    sums[key] = known.get(key) or read_content(path)
                    size_bytes += status.st_blocks * _BLOCK_BYTES
                content = sums[key]
            files[name] = hashlib.sha256(facts + content).digest()
    return Listing(files, sums, size_bytes + sum(large_sizes.values()))


def read_large(_name: bytes, path: bytes, _status: os.stat_result) -> bytes:
    """Read a large file, and return its checksum for a block-wise list."""
    with closing_descriptor(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NOATIME)) as file:
        found = segments.read_segments(file)
        digests = {number: segments.segment_digest(blocks) for number, blocks in found}
    return segments.content_digest(digests)


def write_listing(path: Path, listing: Listing) -> None:
    """Write a list to a file."""
    path.write_bytes(msgspec.msgpack.encode(listing))


def read_listing(path: Path) -> Listing:
    """Return the list in a file; an empty one if that is missing or damaged."""
    try:
        return msgspec.msgpack.decode(path.read_bytes(), type=Listing)
    except OSError, msgspec.DecodeError:
        return Listing({}, {}, 0)


def damaged_files(root: Path, checksums: Path, large: Large | None = None) -> list[str]:
    """Read all files below `root`, and return those that differ from the list, or are missing."""
    names = differing_names(read_listing(checksums), list_files(root, {}, large=large))
    return list(map(shown_file_name, names))


def differing_names(expected: Listing, found: Listing) -> list[bytes]:
    """Return the names that only one of two lists has, or that have different checksums."""
    names = {*expected.files, *found.files}
    return sorted(name for name in names if expected.files.get(name) != found.files.get(name))


def shown_file_name(name: bytes) -> str:
    """Return a name of a list for users."""
    return name.removeprefix(b"./").decode(errors="replace")


def has_listed_content(path: Path, listing: Listing) -> bool:
    """Read a small file of a backup, and return whether it is as it was when it was listed."""
    status = path.lstat()
    known = listing.known.get(_key(status, is_written=False))
    return (
        stat.S_ISREG(status.st_mode)
        and known is not None
        and known == read_content(os.fsencode(path))
    )


def restore_times(root: Path, expected: Listing, found: Listing) -> None:
    """Give small files their exact times back, where a copy of the backup has rounded them.

    The keys of `expected.known` have the times, and a file's checksum shows which one is its own.
    """
    times = defaultdict[tuple[bytes, int], set[int]](set)  # by content and second
    for key, content in expected.known.items():
        with contextlib.suppress(ValueError, IndexError):  # the list is damaged
            time_ns = int(key.split()[2], 16)
            times[content, time_ns - time_ns % SECOND_NS].add(time_ns)
    for name, path, status, facts in walk(os.fsencode(root)):
        content = found.known.get(_key(status, is_written=False), b"")
        for time_ns in times.get((content, status.st_mtime_ns), ()):
            exact = facts.replace(b", %d, " % status.st_mtime_ns, b", %d, " % time_ns)
            if hashlib.sha256(exact + content).digest() == expected.files.get(name):
                os.utime(path, ns=(time_ns, time_ns), follow_symlinks=False)


def checksum_of(data: bytes) -> bytes:
    """Return what `read_content` would for a file with this data."""
    total = hashlib.sha256()
    for offset in range(0, len(data), _CHUNK_BYTES):
        chunk = memoryview(data)[offset : offset + _CHUNK_BYTES]
        if not _ZEROS.startswith(chunk):
            total.update(b"%d " % offset)
            total.update(chunk)
    return total.digest()


def read_content(path: bytes) -> bytes:
    """Return the checksum of a file's chunks that are not all zeros: holes may be terabytes."""
    total = hashlib.sha256()
    offset = 0
    with closing_descriptor(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NOATIME)) as file:
        while data := os.pread(file, _CHUNK_BYTES, offset):
            if not _ZEROS.startswith(data):
                total.update(b"%d " % offset)
                total.update(data)
                offset += len(data)
            else:
                found = next_data((file,), offset + len(data))
                if found >= os.fstat(file).st_size:
                    break
                offset = found - found % _CHUNK_BYTES
    return total.digest()


def _key(status: os.stat_result, *, is_written: bool) -> bytes:
    changed_ns = status.st_ctime_ns if is_written else 0
    return b"%x %x %x %x" % (status.st_ino, status.st_size, status.st_mtime_ns, changed_ns)
