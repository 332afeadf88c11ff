"""Reads the directory of one backup, in either of its formats.

    format 1                      format 2, "block-wise"
    files/      as in the volume  tree/         the same, but each large file is one hole
                                  large-files   their descriptions; see `large_files`
                                  segments/     their contents; see `block_store`
    checksums                     checksums     see `checksums`

Only a backup with large files has format 2.
"""

import os
from pathlib import Path
from typing import Final

from cluster.features.backups.node import segments
from cluster.features.backups.node.block_store import Segment
from cluster.features.backups.node.checksums import (
    Known,
    Listing,
    damaged_files,
    list_files,
)
from cluster.features.backups.node.clone_digests import CloneDigests
from cluster.features.backups.node.clones import clone_tree
from cluster.features.backups.node.large_files import LargeFile, filling, read_list
from cluster.features.volumes.node.files import disk_usage, in_thread
from cluster.system import libc

FILES: Final = "files"
TREE: Final = "tree"
LARGE_FILES: Final = "large-files"
CHECKSUMS: Final = "checksums"


class StoredBackup:
    """A backup on this node's disk. Its plain methods block, and all may raise `OSError`."""

    def __init__(self, directory: Path) -> None:
        """Read the backup in `directory`, which need not be complete."""
        self.directory = directory
        self.checksums = directory / CHECKSUMS

    @property
    def is_blockwise(self) -> bool:
        """Whether the backup has format 2."""
        return (self.directory / TREE).is_dir()

    @property
    def tree(self) -> Path:
        """The directory with all names and attributes, and the contents of small files."""
        return self.directory / (TREE if self.is_blockwise else FILES)

    def large_files(self) -> list[LargeFile]:
        """Return the files that are stored block-wise."""
        return read_list(self.directory / LARGE_FILES) if self.is_blockwise else []

    def readable_large_files(self) -> list[LargeFile]:
        """Return the `large_files`; none if their list is damaged, which damages them all."""
        try:
            return self.large_files()
        except OSError:
            return []

    def restored_bytes(self) -> int:
        """Return the room that a copy of the backup's files takes."""
        return disk_usage(self.tree) + self._size_of(self.large_files())

    def present_listing(self) -> Listing:
        """Read the whole backup, and list what a restore of it would yield."""
        if not self.is_blockwise:
            return list_files(self.tree, {})
        contents: dict[bytes, bytes] = {}
        for file in self.readable_large_files():
            contents |= dict.fromkeys(file.names, self._present_content(file))
        zeros = segments.content_digest({})
        return list_files(self.tree, {}, large=lambda name, *_: contents.get(name, zeros))

    def _present_content(self, file: LargeFile) -> bytes:
        found = {}
        for number, digest in file.segments.items():
            blocks = self.segment(digest).read_or_zeros()
            digests = segments.with_blocks(segments.ZERO_DIGESTS, blocks)
            if digests != segments.ZERO_DIGESTS:
                found[number] = segments.segment_digest(digests)
        return segments.content_digest(found)

    def segment(self, digest: bytes) -> Segment:
        """Return a segment of the large files."""
        return Segment(self.directory, digest)

    def list_files(self, known: Known) -> Listing:
        """List a backup that has just arrived; its segments were checked as they were stored."""
        if not self.is_blockwise:
            return list_files(self.tree, known)
        contents = _contents(self.large_files())
        return list_files(self.tree, known, large=lambda name, *_: contents.get(name, b""))

    def damaged_files(self) -> list[str]:
        """Read the whole backup, and return the files that differ from their checksums."""
        if not self.is_blockwise:
            return damaged_files(self.tree, self.checksums)
        files = self.readable_large_files()
        damaged = {digest for digest in _digests(files) if not self.segment(digest).check()}
        contents = _contents([file for file in files if damaged.isdisjoint(file.segments.values())])
        return damaged_files(self.tree, self.checksums, lambda name, *_: contents.get(name, b""))

    def shares_damage(self) -> bool:
        """Whether damage that was found in another backup is also in this one."""
        stored = map(self.segment, _digests(self.large_files()))
        return not all(segment.is_sound() or segment.check() for segment in stored)

    async def clone_and_check(self, target: Path) -> list[str]:
        """Make a `clone`, read all of that, and return the files that differ from the checksums."""
        with CloneDigests() as digests:
            await self.clone(target, digests=digests)
            large = digests.content if self.is_blockwise else None
            return await in_thread(damaged_files, target, self.checksums, large)

    async def clone(
        self, target: Path, part: Path | None = None, digests: CloneDigests | None = None
    ) -> None:
        """Copy the backup, or the directory `part` of its `tree`, to an empty directory.

        Raises:
            FailedPrecondition: as for `clone_tree`.
            OSError: a large file cannot be read or written.
        """
        source = part or self.tree
        files = await in_thread(self._large_files_in, source)
        more_bytes = await in_thread(self._size_of, list(files.values()))
        await clone_tree(source, target, more_bytes)
        for name, file in files.items():
            for number in file.segments:  # one at a time, so that a cancelled step ends soon
                await in_thread(self._fill, target, name, file, number)
                if digests is not None:
                    await digests.begin_reading(target, name, number)

    def _large_files_in(self, part: Path) -> dict[bytes, LargeFile]:
        """Return the large files below a directory of the tree, each by one name in there."""
        below = part.resolve().relative_to(self.tree.resolve())
        prefix = os.fsencode("/".join((".", *below.parts, "")))
        found = {}
        for file in self.large_files():
            if name := next((name for name in file.names if name.startswith(prefix)), None):
                found[name.removeprefix(prefix)] = file
        return found

    def _size_of(self, files: list[LargeFile]) -> int:
        digests = (digest for file in files for digest in file.segments.values())
        return sum(self.segment(digest).size_bytes() for digest in digests)

    def _fill(self, root: Path, name: bytes, file: LargeFile, number: int) -> None:
        with filling(root, name, file) as target:
            self.segment(file.segments[number]).copy_to(target, number)
            libc.start_writeback(target, number * segments.SEGMENT_BYTES, segments.SEGMENT_BYTES)


def _digests(files: list[LargeFile]) -> set[bytes]:
    return {digest for file in files for digest in file.segments.values()}


def _contents(files: list[LargeFile]) -> dict[bytes, bytes]:
    """Return the digests of the files' contents, by each of their names."""
    return {name: segments.content_digest(file.segments) for file in files for name in file.names}
