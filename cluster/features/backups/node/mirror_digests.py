"""Keeps the digests of a mirror; of its large files, it renews only those of changed blocks.

A *mirror* is a local snapshot beside a volume, and says which ranges of its files it has changed.
So that a missed range cannot stay unnoticed, each listing also reads a share of the segments that
were renewed in this way (`segments`). The digests of blocks are kept on the disk, beside the
mirror's files, because they take 2 MB for each GB. So a restart reads only the files that have
changed. `page_listing` does the same for the small files.
"""

import contextlib
import math
import os
from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager
from itertools import islice
from pathlib import Path
from threading import Lock
from typing import Final, NamedTuple

import msgspec

from cluster.features.backups.node import segments
from cluster.features.backups.node.checksums import Known, Summary, list_files
from cluster.features.backups.node.large_files import LargeFile, describe
from cluster.features.backups.node.page_listing import PageListing
from cluster.features.backups.node.segments import BLOCK_BYTES, SEGMENT_BLOCKS, SEGMENT_BYTES
from cluster.features.volumes.node.mirror import Mirror
from cluster.runtime.log import log
from cluster.system.durable_files import closing_descriptor

AUDIT_LISTINGS: Final = 100
"""Each listing reads one in so many of the renewed segments whole: a day's runs at 15 minutes."""

_LONGEST_RANGE_BYTES: Final = 64 * SEGMENT_BYTES
"""After a longer change the whole file is read, which skips its holes."""

_ZERO_SEGMENT: Final = segments.segment_digest(segments.ZERO_DIGESTS)

Ranges = Sequence[tuple[int, int]]


class _Version(NamedTuple):
    size: int
    mtime_ns: int
    ctime_ns: int


class _Summed(NamedTuple):
    version: _Version
    file: LargeFile


class _Place(NamedTuple):
    inode: int
    number: int


class MirrorDigests:
    """The digests of one mirror; its methods block.

    Attributes:
        pages: those of the last listing that had pages.
    """

    def __init__(self, mirror: Mirror, directory: Path | None = None) -> None:
        """Begin with the digests that an earlier process has left, if any."""
        self._mirror = mirror
        self._directory = directory or mirror.files.with_name("digests")
        self._blocks = self._directory / "blocks"
        self._table = self._directory / "large-files"
        self.pages = PageListing(mirror.files, self._directory / "pages")
        self._known: Known = {}  # of the small files, for a listing without pages
        self._summed: dict[int, _Summed] = {}  # by inode
        self._unaudited: dict[_Place, None] = {}  # the one that has waited longest comes first
        self._is_trusted = False
        self._has_listed = False
        self._busy = Lock()

    @property
    def files(self) -> dict[int, LargeFile]:
        """The large files of the last listing, by inode."""
        return {inode: summed.file for inode, summed in self._summed.items()}

    def distrust(self) -> None:
        """Have the next listing read all large files."""
        self._is_trusted = False

    def list_files(self, *, has_pages: bool) -> Summary:
        """List the mirror block-wise, for a backup of format 3 if that `has_pages`."""
        with self._busy:
            is_trusted = self._is_trusted
            self._is_trusted = False  # stays so after a failure, as the changes are taken
            changes = self._mirror.take_changes()
            if not self._has_listed:
                self._has_listed = True
                self._begin_with(self._stored())
                changes = {}  # they would not reach back to the stored digests
            elif not is_trusted:
                self._begin_with({})
            summary = self._list(changes, has_pages=has_pages)
            if not self._passes_audit():
                self._begin_with({})
                summary = self._list({}, has_pages=has_pages)
            self._is_trusted = True
            return summary

    def changed_blocks(self, inode: int, number: int, others: bytes) -> segments.Blocks:
        """Return the blocks of a segment whose digests differ from `others`."""
        with self._busy, self._opened(inode) as file:
            positions = segments.differing(self._path(_Place(inode, number)).read_bytes(), others)
            data = segments.read_blocks(file, positions, number * SEGMENT_BYTES)
        return segments.Blocks(positions, data)

    def _stored(self) -> dict[int, _Summed]:
        """Return the files of an earlier process, unless it has died while it renewed them."""
        try:
            stored = msgspec.msgpack.decode(self._table.read_bytes(), type=dict[int, _Summed])
        except OSError, msgspec.DecodeError:
            return {}
        return {inode: one for inode, one in stored.items() if self._has_digests(inode, one.file)}

    def _has_digests(self, inode: int, file: LargeFile) -> bool:
        with contextlib.suppress(OSError):
            return all(
                segments.segment_digest(self._path(_Place(inode, number)).read_bytes()) == digest
                for number, digest in file.segments.items()
            )
        return False

    def _begin_with(self, summed: dict[int, _Summed]) -> None:
        """Forget all digests but these; which of them were audited is not known."""
        self._summed = summed
        self._unaudited = {
            _Place(inode, number): None
            for inode, one in summed.items()
            for number in one.file.segments
        }
        self._directory.mkdir(mode=0o700, exist_ok=True)
        self._blocks.mkdir(exist_ok=True)
        if not summed:
            self._table.unlink(missing_ok=True)
        for path in set(self._blocks.iterdir()).difference(map(self._path, self._unaudited)):
            path.unlink()

    def _list(self, changes: Mapping[int, Ranges], *, has_pages: bool) -> Summary:
        found: dict[int, _Summed] = {}

        def content(name: bytes, path: bytes, status: os.stat_result) -> bytes:
            inode = status.st_ino
            if inode in found:
                found[inode].file.names.append(name)
            else:
                version = _Version(status.st_size, status.st_mtime_ns, status.st_ctime_ns)
                with closing_descriptor(os.open(path, os.O_RDONLY | os.O_NOFOLLOW)) as file:
                    digests = self._segments_of(file, inode, version, changes.get(inode))
                    found[inode] = _Summed(version, describe(name, file, digests))
            return segments.content_digest(found[inode].file.segments)

        if has_pages:
            self._known = {}
            summary = self.pages.renew(content)
        else:
            listing = list_files(self._mirror.files, self._known, is_written=True, large=content)
            self._known = listing.known
            summary = listing.summary(has_large_files=bool(found))
        for inode, summed in self._summed.items():
            remaining = found[inode].file.segments if inode in found else {}
            for number in summed.file.segments.keys() - remaining.keys():
                self._path(_Place(inode, number)).unlink()
                self._unaudited.pop(_Place(inode, number), None)
        if found != self._summed:
            self._table.write_bytes(msgspec.msgpack.encode(found))
        self._summed = found
        return summary

    def _segments_of(
        self, file: int, inode: int, version: _Version, ranges: Ranges | None
    ) -> dict[int, bytes]:
        """Return the digests of a file's segments; `ranges` is None if the mirror names none."""
        former = self._summed.get(inode)
        if former is not None and ranges is None and former.version == version:
            return former.file.segments
        is_long = any(length > _LONGEST_RANGE_BYTES for _, length in ranges or ())
        if former is None or ranges is None or is_long:
            return {
                number: self._keep(_Place(inode, number), digests)
                for number, digests in segments.read_segments(file)
            }
        renewed = dict(former.file.segments)
        for number, positions in _positions(ranges).items():
            place = _Place(inode, number)
            before = self._path(place).read_bytes() if number in renewed else segments.ZERO_DIGESTS
            digests = segments.read_digests(file, number, positions, before)
            if digests == segments.ZERO_DIGESTS:
                renewed.pop(number, None)
            else:
                renewed[number] = self._keep(place, digests)
        # A range may have been missed anywhere in the file, also where it had only zeros.
        for number in segments.numbers_with_data(file):
            self._unaudited[_Place(inode, number)] = None
        return renewed

    def _passes_audit(self) -> bool:
        """Read the segments that have waited longest; return whether their digests are right."""
        count = math.ceil(len(self._unaudited) / AUDIT_LISTINGS)
        for place in list(islice(self._unaudited, count)):
            del self._unaudited[place]
            if place.inode not in self._summed:
                continue
            with self._opened(place.inode) as file:
                digests = segments.read_digests(file, place.number)
            kept = self._summed[place.inode].file.segments.get(place.number)
            if segments.segment_digest(digests) != (kept or _ZERO_SEGMENT):
                log.warning("a mirror differs from its digests", path=str(self._mirror.files))
                return False
        return True

    def _keep(self, place: _Place, digests: bytes) -> bytes:
        """Store the digests of a segment's blocks, and return the digest of the segment."""
        self._path(place).write_bytes(digests)
        return segments.segment_digest(digests)

    def _path(self, place: _Place) -> Path:
        return self._blocks / f"{place.inode}-{place.number}"

    def _opened(self, inode: int) -> AbstractContextManager[int]:
        path = self._mirror.files / os.fsdecode(self._summed[inode].file.names[0])
        return closing_descriptor(os.open(path, os.O_RDONLY | os.O_NOFOLLOW))


def _positions(ranges: Ranges) -> dict[int, set[int]]:
    """Return the blocks that ranges of a file touch, by the number of their segment."""
    found = defaultdict[int, set[int]](set)
    for offset, length in ranges:
        for block in range(offset // BLOCK_BYTES, (offset + length - 1) // BLOCK_BYTES + 1):
            found[block // SEGMENT_BLOCKS].add(block % SEGMENT_BLOCKS)
    return found
