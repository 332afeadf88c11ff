"""Stores the segments of a backup's large files, so that backups share all unchanged blocks.

    VOLUME/ID/segments/DIGEST.blocks   the blocks of all kept versions of a segment, in *slots*
                      /DIGEST.index    the digest and the slot of each block of this version

`segments` says what segments and blocks are. The backups of a volume share a file of blocks by hard
links, and each link has an index beside it. A new version writes its changed blocks only to slots
that no index names, so no crash can damage another backup. Removing a backup frees the slots that
only it has named. Nothing is ever merged or moved, and no backup depends on another one.

A slot counts as free only if every link of the file was found and every index could be read. That
is decided under a lock on the file, as threads outlive their steps. A file in which damage was
found loses its permission to be written, and no later backup builds on it.
"""

import contextlib
import errno
import fcntl
import hashlib
import os
import stat
import struct
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator
from itertools import chain, count, islice
from pathlib import Path
from typing import Final, NamedTuple, Self

from cluster.engine.directory_trees import remove_tree
from cluster.features.backups.node import segments
from cluster.features.backups.node.page_store import PagedBackup, own_pages
from cluster.features.backups.node.segments import (
    BLOCK_BYTES,
    SEGMENT_BLOCKS,
    SEGMENT_BYTES,
    ZERO_DIGESTS,
    Blocks,
)
from cluster.features.volumes.node.files import next_data
from cluster.system import libc
from cluster.system.durable_files import closing_descriptor, sync_entries

_SEGMENTS: Final = "segments"
_BLOCKS: Final = ".blocks"
_INDEX: Final = ".index"
_SLOTS: Final = struct.Struct(f"<{SEGMENT_BLOCKS}i")
_NO_SLOT: Final = -2  # of a block that has only zeros; unlike -1, it is in no run with a slot
_READ_AHEAD_BYTES: Final = 128 * 1024  # Linux may cut a longer request short
_DISK_BLOCK_BYTES: Final = 512


class _Index(NamedTuple):
    digests: bytes
    slots: tuple[int, ...]

    @property
    def positions(self) -> list[int]:
        """The blocks that have data."""
        return [position for position, slot in enumerate(self.slots) if slot != _NO_SLOT]


class Segment:
    """One version of a segment in one backup; its methods block, and may raise `OSError`."""

    def __init__(self, backup: Path, digest: bytes) -> None:
        """Name the segment with this digest in the directory of a backup; it need not exist."""
        self.digest = digest
        self.blocks_path = backup / _SEGMENTS / f"{digest.hex()}{_BLOCKS}"
        self.index_path = self.blocks_path.with_suffix(_INDEX)

    def digests(self) -> bytes:
        """Return the digests of the blocks."""
        return _read_index(self.index_path).digests

    def size_bytes(self) -> int:
        """Return how much data the segment has."""
        return len(_read_index(self.index_path).positions) * BLOCK_BYTES

    def read(self) -> Blocks:
        """Return all blocks that have data."""
        index = _read_index(self.index_path)
        positions = index.positions
        with self._read_ahead() as file:
            data = segments.read_blocks(file, [index.slots[position] for position in positions])
        return Blocks(positions, data)

    def read_or_zeros(self) -> Blocks:
        """Return the blocks as they are, and none if the segment cannot be read."""
        try:
            return self.read()
        except OSError:
            return Blocks([], b"")

    def repair(self, donor: Self) -> None:
        """Take what is damaged from another backup's version of the segment, if that has it.

        A crash leaves the segment no worse: only blocks with a wrong digest are written.
        """
        try:
            index = _read_index(self.index_path)
            bad = segments.differing(index.digests, segments.with_blocks(ZERO_DIGESTS, self.read()))
        except OSError:
            if donor.digest == self.digest and donor.check():
                self._replace_by(donor)
            return
        given = donor.read()
        unlike = segments.differing(index.digests, segments.with_blocks(ZERO_DIGESTS, given))
        wanted = set(bad).difference(unlike)
        with _locked(self.blocks_path) as file:
            for at, position in enumerate(given.positions):
                if position in wanted:
                    block = given.data[at * BLOCK_BYTES : (at + 1) * BLOCK_BYTES]
                    segments.write_blocks(file, [index.slots[position]], block)
            os.fsync(file)

    def _replace_by(self, same: Self) -> None:
        with _locked(same.blocks_path):  # so that none of its slots is freed meanwhile
            self.index_path.unlink(missing_ok=True)
            self.blocks_path.unlink(missing_ok=True)
            self.blocks_path.hardlink_to(same.blocks_path)
            self.index_path.hardlink_to(same.index_path)

    def copy_to(self, target: int, number: int) -> None:
        """Make this the segment `number` of a file; on one XFS or btrfs they share the blocks."""
        offset = number * SEGMENT_BYTES
        if os.fstat(target).st_dev != self.blocks_path.stat().st_dev:
            blocks = self.read()
            segments.write_blocks(target, blocks.positions, blocks.data, offset)
            return
        slots = _read_index(self.index_path).slots
        with self._read_ahead() as file:
            for run in segments.runs_in(slots):
                if run.first != _NO_SLOT:
                    start = run.first * BLOCK_BYTES
                    length = run.length * BLOCK_BYTES
                    _copy_range(file, target, length, start, offset + run.at * BLOCK_BYTES)

    def check(self) -> bool:
        """Read the segment, and return whether it is whole; if not, nothing builds on it again."""
        with contextlib.suppress(OSError):
            digests = segments.with_blocks(ZERO_DIGESTS, self.read())
            if segments.segment_digest(digests) == self.digest:
                return True
        with contextlib.suppress(OSError):
            self.blocks_path.chmod(stat.S_IRUSR)
        return False

    def is_sound(self) -> bool:
        """Whether the segment exists, and no damage was found in any version of it."""
        try:
            return bool(self.blocks_path.stat().st_mode & stat.S_IWUSR) and self.index_path.exists()
        except FileNotFoundError:
            return False

    @contextlib.contextmanager
    def _read_ahead(self) -> Iterator[int]:
        """Open the file of blocks, and have it read in order, which the slots are not."""
        with closing_descriptor(os.open(self.blocks_path, os.O_RDONLY)) as file:
            for offset in range(0, os.fstat(file).st_size, _READ_AHEAD_BYTES):
                os.posix_fadvise(file, offset, _READ_AHEAD_BYTES, os.POSIX_FADV_WILLNEED)
            yield file


class SegmentWriter:
    """Adds the segments of a backup that is being received; its methods block."""

    def __init__(self, backup: Path) -> None:
        """Write to the directory of a backup, which lies beside the volume's other backups."""
        self._backup = backup
        (backup / _SEGMENTS).mkdir()
        self._links = _links_below(backup.parent)

    def link(self, same: Segment) -> None:
        """Take a segment from another backup as it is."""
        new = Segment(self._backup, same.digest)
        with _locked(same.blocks_path) as file:
            self._add_link(file, same, new)
            new.index_path.hardlink_to(same.index_path)

    def add(self, digest: bytes, base: Segment | None, changed: Blocks) -> bool:
        """Store a segment that differs from `base`, or from zeros, in the `changed` blocks.

        Returns:
            Whether the result has this digest. Otherwise the backup must not be completed.
        """
        new = Segment(self._backup, digest)
        if base is None:
            new.blocks_path.touch(0o600, exist_ok=False)
        with _locked((base or new).blocks_path) as file:
            index = _Index(ZERO_DIGESTS, (_NO_SLOT,) * SEGMENT_BLOCKS)
            free = []
            if base is not None:
                index = _read_index(base.index_path)
                free = _free_slots(file, self._links[os.fstat(file).st_ino])
            self._add_link(file, base, new)
            index = _write(file, index, changed, free)
            if segments.segment_digest(index.digests) != digest:
                return False
            packed = _SLOTS.pack(*index.slots)
            new.index_path.write_bytes(index.digests + packed + hashlib.sha256(packed).digest())
        return True

    def _add_link(self, file: int, existing: Segment | None, new: Segment) -> None:
        if existing is not None:
            new.blocks_path.hardlink_to(existing.blocks_path)
        self._links[os.fstat(file).st_ino].append(new.blocks_path)


def remove_backup(backup: Path) -> None:
    """Remove the directory of a backup that is not listed, and free the slots and pages of its own.

    Raises:
        Unavailable: something in it cannot be removed.
    """
    if not backup.exists():
        return
    PagedBackup(backup).release()
    ending = set()
    for blocks in backup.glob(f"{_SEGMENTS}/*{_BLOCKS}"):
        with contextlib.suppress(OSError):
            index = blocks.with_suffix(_INDEX)
            if not index.exists() or index.stat().st_nlink == 1:
                ending.add(blocks.stat().st_ino)
    if ending:  # a power cut must not bring the backup back once its slots are used again
        sync_entries(backup.parent)
    remove_tree(backup)
    links = _links_below(backup.parent) if ending else {}
    for inode in ending & links.keys():
        # A slot that is not freed now is still used again by the next change of its segment.
        with contextlib.suppress(OSError), _locked(links[inode][0]) as file:
            _punch_holes(file, _free_slots(file, links[inode]))


def own_bytes(backups: Collection[Path]) -> int:
    """Return the room that removing these complete backups would free, as others share the rest."""
    found = Counter[int]()
    freed = 0
    for directory in (*backups, *own_pages(backups)):
        for parent, _, names in os.walk(directory):
            for name in names:
                try:
                    status = Path(parent, name).lstat()
                except FileNotFoundError:  # the backup is removed meanwhile
                    continue
                found[status.st_ino] += 1
                if found[status.st_ino] == status.st_nlink:
                    freed += status.st_blocks * _DISK_BLOCK_BYTES
    for volume in {backup.parent for backup in backups}:
        for inode, links in _links_below(volume).items():
            staying = [link for link in links if link.parent.parent not in backups]
            if found[inode] and staying:
                with contextlib.suppress(OSError):  # then none of its slots would be freed
                    freed += len(_named_slots(links) - _named_slots(staying)) * BLOCK_BYTES
    return freed


def _named_slots(links: list[Path]) -> set[int]:
    named = set[int]()
    for link in links:
        named.update(_read_index(link.with_suffix(_INDEX)).slots)
    return named - {_NO_SLOT}


def _write(file: int, index: _Index, changed: Blocks, free: list[int]) -> _Index:
    """Write blocks to free or new slots, and return the index that has them as they were stored."""
    end = _slot_count(file)
    slots = list(index.slots)
    taken = list(islice(chain(free, count(end)), len(changed.positions)))
    if taken and taken[-1] >= end:  # XFS would reserve as much again for a file that is appended to
        os.ftruncate(file, (taken[-1] + 1) * BLOCK_BYTES)
    segments.write_blocks(file, taken, changed.data)
    stored = Blocks(changed.positions, segments.read_blocks(file, taken))
    digests = segments.with_blocks(index.digests, stored)
    for position, slot in zip(changed.positions, taken, strict=True):
        is_zeros = digests.startswith(segments.ZERO_DIGEST, position * segments.DIGEST_BYTES)
        slots[position] = _NO_SLOT if is_zeros else slot
    return _Index(digests, tuple(slots))


def _free_slots(file: int, links: list[Path]) -> list[int]:
    """Return the slots of a locked file that no index names; none if `links` lacks a link."""
    status = os.fstat(file)
    try:
        are_its_links = all(os.path.samestat(status, link.stat()) for link in links)
        named = _named_slots(links)
    except OSError:
        return []
    if not are_its_links or len(links) != status.st_nlink:
        return []
    return [slot for slot in range(_slot_count(file)) if slot not in named]


def _punch_holes(file: int, slots: list[int]) -> None:
    for run in segments.runs_in(slots):
        offset = run.first * BLOCK_BYTES
        length = run.length * BLOCK_BYTES
        if next_data((file,), offset) < offset + length:
            with contextlib.suppress(OSError):  # the room then stays in use
                libc.punch_hole(file, offset, length)


def _links_below(volume: Path) -> defaultdict[int, list[Path]]:
    """Return the links to files of blocks in all backups of a volume, complete or not, by inode."""
    links = defaultdict[int, list[Path]](list)
    for backup in volume.iterdir():
        with contextlib.suppress(OSError):  # it is removed or renamed meanwhile
            for link in backup.glob(f"{_SEGMENTS}/*{_BLOCKS}"):
                links[link.stat().st_ino].append(link)
    return links


def _read_index(path: Path) -> _Index:
    stored = path.read_bytes()
    digests = stored[: len(ZERO_DIGESTS)]
    packed = stored[len(digests) : len(digests) + _SLOTS.size]
    is_whole = stored[len(digests) + _SLOTS.size :] == hashlib.sha256(packed).digest()
    if not is_whole or segments.segment_digest(digests).hex() != path.stem:
        raise OSError(errno.EBADMSG, "an index of the backup is damaged")
    return _Index(digests, _SLOTS.unpack(packed))


def _copy_range(source: int, target: int, length: int, start: int, offset: int) -> None:
    while length:
        copied = libc.copy_file_range(source, target, length, start, offset)
        if not copied:
            raise OSError(errno.EBADMSG, "blocks of the backup are missing")
        length -= copied
        start += copied
        offset += copied


def _slot_count(file: int) -> int:
    return -(-os.fstat(file).st_size // BLOCK_BYTES)


@contextlib.contextmanager
def _locked(path: Path) -> Iterator[int]:
    with closing_descriptor(os.open(path, os.O_RDWR)) as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield file
