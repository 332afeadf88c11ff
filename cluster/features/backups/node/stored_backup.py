"""Reads the directory of one backup, in any of its formats.

    format 1                     format 2, "block-wise"                 format 3, "paged"
    files/     as in the volume  tree/        large files are holes     contents    see `page_store`
    checksums  see `checksums`   checksums
                                 large-files  see `large_files`         large-files
                                 segments/    see `block_store`         segments/

Only a backup with large files has format 2, or the last two parts of format 3. New backups have
format 3, except for dumps, and while a node of the cluster has an earlier release.
"""

import contextlib
import heapq
import os
import stat
from collections.abc import Iterator
from itertools import chain, islice, zip_longest
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from cluster.features.backups.node import pages, segments
from cluster.features.backups.node.block_store import Segment
from cluster.features.backups.node.checksums import (
    Known,
    Listing,
    checksum_of,
    damaged_files,
    list_files,
    shown_file_name,
)
from cluster.features.backups.node.clone_digests import CloneDigests
from cluster.features.backups.node.clones import check_room_for_clone, clone_tree
from cluster.features.backups.node.large_files import LargeFile, create_empty, filling, read_list
from cluster.features.backups.node.page_listing import read_entries
from cluster.features.backups.node.page_store import Page, PagedBackup
from cluster.features.backups.node.page_trees import TreeWriter, batches
from cluster.features.backups.node.pages import TOP, Entry
from cluster.features.volumes.node.files import disk_usage, in_thread
from cluster.system import libc

FILES: Final = "files"
TREE: Final = "tree"
LARGE_FILES: Final = "large-files"
CHECKSUMS: Final = "checksums"

_CONTENTS_LIST: Final = b"its list of files"  # stands among the names of damaged files
_DISK_BLOCK_BYTES: Final = 512
_DIRECTORY_BYTES: Final = 4096


class StoredBackup:
    """A backup on this node's disk. Its plain methods block, and all may raise `OSError`."""

    def __init__(self, directory: Path) -> None:
        """Read the backup in `directory`, which need not be complete."""
        self.directory = directory
        self.checksums = directory / CHECKSUMS
        self.paged = PagedBackup(directory)

    @property
    def is_paged(self) -> bool:
        """Whether the backup has format 3."""
        return self.paged.contents_path.exists()

    @property
    def is_blockwise(self) -> bool:
        """Whether the backup stores large files block by block."""
        return (self.directory / TREE).is_dir() or (self.directory / LARGE_FILES).exists()

    @property
    def tree(self) -> Path:
        """The directory with all names, attributes and small files; in format 3, as pages."""
        if self.is_paged:
            return self.paged.store
        return self.directory / (TREE if (self.directory / TREE).is_dir() else FILES)

    def path_of(self, name: bytes) -> Path:
        """Return the path of a file in the `tree`, unless a link of a container lies on the way."""
        if self.is_paged:
            raise FileNotFoundError(name)
        tree = self.tree.resolve()
        path = tree / os.fsdecode(name)
        if not path.is_relative_to(tree) or Path(os.path.realpath(path.parent)) != path.parent:
            raise FileNotFoundError(path)
        return path

    def top_attributes(self) -> dict[str, bytes]:
        """Return the extended attributes of the volume's own directory."""
        if not self.is_paged:
            return {key: os.getxattr(self.tree, key) for key in os.listxattr(self.tree)}
        tops = (entry for _, entry in islice(self.entries(), 1) if entry.name == TOP)
        return {os.fsdecode(key): value for top in tops for key, value in top.attributes}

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
        large_bytes = self._size_of(self.large_files())
        if not self.is_paged:
            return disk_usage(self.tree) + large_bytes
        return sum(_room_of(page, entry) for page, entry in self.entries()) + large_bytes

    def present_entries(self, *, reads_large: bool = False) -> Iterator[tuple[Entry, bytes]]:
        """Yield what a restore of format 3 would make, with the data of small files.

        Without damage, these are the entries of the pages. A file that is lost is left out, and a
        directory that is lost is made anew. Large files are read only with `reads_large`.
        """
        firsts = {entry.first for _, entry in self.entries()}
        linkable = set()
        directories: list[bytes] = []  # those of the last entry, the outermost first
        large = [(entry, b"") for entry in self._large_entries(reads_large=reads_large)]
        merged = heapq.merge(self._small_entries(), large, key=lambda one: pages.place_of(one[0]))
        for entry, data in merged:
            if entry.first and entry.first not in linkable:
                continue
            if entry.name in firsts or entry.is_large:
                linkable.add(entry.name)
            while directories and not entry.name.startswith(directories[-1] + b"/"):
                directories.pop()
            parents = entry.name.split(b"/")[:-1]
            while len(directories) < len(parents):
                directories.append(b"/".join(parents[: len(directories) + 1]))
                yield _new_directory(directories[-1]), b""
            if stat.S_ISDIR(entry.mode):
                directories.append(entry.name)
            yield entry, data
        if not directories:
            yield _new_directory(TOP), b""

    def entries(self) -> Iterator[tuple[Page, Entry]]:
        """Yield the entries of those pages that can be read."""
        for page in self.paged.readable_pages():
            yield from ((page, entry) for entry in page.readable_entries())

    def _small_entries(self) -> Iterator[tuple[Entry, bytes]]:
        """Yield the entries of all but the large files as they are now, with their data."""
        for page, entry in self.entries():
            if not entry.has_data:
                if not entry.is_large:
                    yield entry, b""
            elif (data := page.read(entry)) is not None:
                whole = data.ljust(entry.size, b"\0")
                yield replace(entry, content=checksum_of(whole)), whole

    def _large_entries(self, *, reads_large: bool) -> list[Entry]:
        entries: list[Entry] = []
        for file in self.readable_large_files():
            first, *others = pages.entries_of_large(file)
            if reads_large:
                first = replace(first, content=self._present_content(file))
            entries += (first, *others)
        return sorted(entries, key=pages.place_of)

    def present_listing(self) -> Listing:
        """Read the whole backup, and list what a restore of format 1 or 2 would yield."""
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
        if self.is_paged:
            return list(map(shown_file_name, sorted(self.check_pages())))
        if not self.is_blockwise:
            return damaged_files(self.tree, self.checksums)
        contents = _contents(self._whole_large_files())
        return damaged_files(self.tree, self.checksums, lambda name, *_: contents.get(name, b""))

    def check_pages(self) -> dict[bytes, int]:
        """Read a whole backup of format 3, and return what `PagedBackup.check` does."""
        damaged = self.paged.check(self.paged.pages())
        described = map(pages.entries_of_large, self._whole_large_files())
        whole = {entry.name: entry for entry in chain.from_iterable(described)}
        for _, entry in self.entries():
            if entry.is_large and entry != whole.get(entry.name):
                damaged[entry.name] = 0
        if not self.paged.has_whole_list():
            damaged[_CONTENTS_LIST] = 0
        return damaged

    def _whole_large_files(self) -> list[LargeFile]:
        files = self.readable_large_files()
        damaged = {digest for digest in _digests(files) if not self.segment(digest).check()}
        return [file for file in files if damaged.isdisjoint(file.segments.values())]

    def shares_damage(self) -> bool:
        """Whether damage that was found in another backup is also in this one."""
        stored = map(self.segment, _digests(self.large_files()))
        if not all(segment.is_sound() or segment.check() for segment in stored):
            return True
        if not self.is_paged:
            return False
        marked = [page for page in self.paged.pages() if not page.is_sound()]
        return bool(self.paged.check(marked)) or not self.paged.has_whole_list()

    async def clone_and_check(self, target: Path) -> list[str]:
        """Make a `clone`, read all of that, and return the files that differ from the checksums."""
        with CloneDigests() as digests:
            await self.clone(target, digests=digests)
            if self.is_paged:
                return await in_thread(self._differences, read_entries(target, digests.content))
            large = digests.content if self.is_blockwise else None
            return await in_thread(damaged_files, target, self.checksums, large)

    def _differences(self, found: Iterator[Entry]) -> list[str]:
        """Return the first file in which a clone differs from the pages; the rest is not read."""
        if not self.paged.has_whole_list():
            return [shown_file_name(_CONTENTS_LIST)]
        expected = (entry for page in self.paged.pages() for entry in page.entries())
        for pair in zip_longest(expected, found):
            if pair[0] != pair[1]:
                return [shown_file_name(min(filter(None, pair), key=pages.place_of).name)]
        return []

    async def clone(self, target: Path, digests: CloneDigests | None = None) -> None:
        """Copy the backup to an empty directory.

        Raises:
            FailedPrecondition: it does not fit, or as for `clone_tree`.
            OSError: a file cannot be read or written.
        """
        files = await in_thread(self.large_files)
        await check_room_for_clone(target, self.restored_bytes)
        if self.is_paged:
            await in_thread(create_empty, target, files)
            await self._write_pages(target)
        else:
            await clone_tree(self.tree, target)
        for file in files:
            for number in file.segments:  # one at a time, so that a cancelled step ends soon
                await in_thread(self._fill, target, file.names[0], file, number)
                if digests is not None:
                    await digests.begin_reading(target, file.names[0], number)

    async def _write_pages(self, target: Path) -> None:
        def items() -> Iterator[tuple[Entry, Page]]:
            for page in self.paged.pages():
                yield from ((entry, page) for entry in page.entries())

        writer = TreeWriter(target)
        parts = batches(items())
        while batch := await in_thread(next, parts, list[tuple[Entry, Page]]()):
            await in_thread(writer.add, ((entry, _source(page, entry)) for entry, page in batch))
        await in_thread(writer.finish)

    def _size_of(self, files: list[LargeFile]) -> int:
        digests = (digest for file in files for digest in file.segments.values())
        return sum(self.segment(digest).size_bytes() for digest in digests)

    def _fill(self, root: Path, name: bytes, file: LargeFile, number: int) -> None:
        with filling(root, name, file) as target:
            self.segment(file.segments[number]).copy_to(target, number)
            libc.start_writeback(target, number * segments.SEGMENT_BYTES, segments.SEGMENT_BYTES)


def _source(page: Page, entry: Entry) -> Path | bytes:
    return Path(page.path_of(entry)) if entry.has_data else b""


def _room_of(page: Page, entry: Entry) -> int:
    """Return the room of a small file or, at least, of a directory."""
    if stat.S_ISDIR(entry.mode):
        return _DIRECTORY_BYTES
    with contextlib.suppress(OSError):  # it has no data, or the restore will find the damage
        return os.lstat(page.path_of(entry)).st_blocks * _DISK_BLOCK_BYTES
    return 0


def _new_directory(name: bytes) -> Entry:
    return Entry(name, stat.S_IFDIR | 0o755, uid=0, gid=0, mtime_ns=0, attributes=[])


def _digests(files: list[LargeFile]) -> set[bytes]:
    return {digest for file in files for digest in file.segments.values()}


def _contents(files: list[LargeFile]) -> dict[bytes, bytes]:
    """Return the digests of the files' contents, by each of their names."""
    return {name: segments.content_digest(file.segments) for file in files for name in file.names}
