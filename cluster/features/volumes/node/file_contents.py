"""Makes the content of a file in a mirror equal to that of its original, and notes what it changes.

`mirror_walk` decides which files need this. They are worked on in *sections*, several at a time. On
XFS the parts that `extents` finds are cloned. Otherwise both files are read, and the blocks that
differ are written.
"""

import fcntl
import os
import struct
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from functools import partial
from typing import Final

from cluster.features.volumes.node import extents, files
from cluster.features.volumes.node.blocks import Blocks, joined
from cluster.system.durable_files import closing_descriptor, pwrite_all

SECTION_BYTES: Final = 64 * 1024 * 1024
"""A clone blocks the writers of its original, so no more than this is cloned at once."""

SYNC_BYTES: Final = 4 * 1024 * 1024
"""A database's commit waits for all writes that are queued before it; so much delays it little."""

_MAX_THREADS: Final = 8  # more would only wait for the memory or the disk
_FICLONE: Final = 0x40049409  # <linux/fs.h>
_FICLONERANGE: Final = 0x4020940D
_CLONE_RANGE: Final = struct.Struct("=qQQQ")  # original, its offset, length, offset in the copy
_CHUNK_BYTES: Final = 512 * 1024
_BLOCK_BYTES: Final = 8192
_ZEROS: Final = bytes(_CHUNK_BYTES)

Maps = dict[int, bytes]
"""The maps of the extents of a file, by the offset of their section."""


class FileUpdate:
    """One update of an open file of a mirror, which has the size of its original already."""

    def __init__(
        self,
        original: int,
        copy: int,
        written: Blocks,
        check_wanted: Callable[[], None],
        check_room: Callable[[], None],
    ) -> None:
        """Append blocks to `written` before they change; the checks raise to end the update."""
        self._original = original
        self._copy = copy
        self._size = os.fstat(copy).st_size
        self._written = written
        self._check_wanted = check_wanted
        self._check_room = check_room

    def write_differences(self, *, is_new: bool, syncs: bool) -> None:
        """Read the original, and the copy unless it `is_new`, and write the blocks that differ.

        With `syncs`, they reach the disk in portions of `SYNC_BYTES`, and not later all at once.
        """
        self._in_sections(partial(self._write_range, is_new=is_new, syncs=syncs))

    def clone_differences(self, known: Maps, *, is_last: bool) -> Maps:
        """Clone the parts in which the files do not share their blocks; they must be on XFS.

        Return the maps of the copy, which the next update can take as `known`, unless this one
        `is_last`. Reading maps is most of the work for a file in many pieces.
        """
        maps: Maps = {}

        def clone_section(start: int, end: int) -> None:
            wanted = extents.read_map(self._original, start, end)
            present = known.get(start) or extents.read_map(self._copy, start, end)
            differing = extents.differing(wanted, present, start, end)
            for offset, length in differing:
                self._clone_range(offset, length)
            if is_last:
                return
            if differing:
                extents.flush(self._copy)
                present = extents.read_map(self._copy, start, end)
            maps[start] = present

        extents.reserve_single_blocks(self._original)
        extents.flush(self._original)
        extents.flush(self._copy)
        self._in_sections(clone_section)
        return maps

    def _in_sections(self, work: Callable[[int, int], None]) -> None:
        """Call `work` with the start and end of each section in which one of the files has data."""

        def work_on(start: int) -> None:
            self._check_wanted()
            work(start, min(start + SECTION_BYTES, self._size))

        if self._size <= SECTION_BYTES:
            work_on(0)
            return
        cores = len(os.sched_getaffinity(0))
        with ThreadPoolExecutor(min(cores, _MAX_THREADS), "mirror") as threads:
            list(threads.map(work_on, self._sections()))

    def _sections(self) -> Iterator[int]:
        offset = 0
        while (offset := files.next_data((self._original, self._copy), offset)) < self._size:
            offset -= offset % SECTION_BYTES
            yield offset
            offset += SECTION_BYTES

    def _clone_range(self, offset: int, length: int) -> None:
        self._written.append((offset, length))
        request = _CLONE_RANGE.pack(self._original, offset, length, offset)
        try:
            fcntl.ioctl(self._copy, _FICLONERANGE, request)
        except OSError:  # as when the original has changed its size meanwhile
            self._write_range(offset, offset + length, is_new=False)

    def _write_range(self, offset: int, end: int, *, is_new: bool, syncs: bool = False) -> None:
        unsynced_bytes = 0
        new = bytearray(min(_CHUNK_BYTES, end - offset))
        old = bytearray(0 if is_new else len(new))
        compared = (self._original,) if is_new else (self._original, self._copy)
        while (offset := files.next_data(compared, offset)) < end:
            self._check_wanted()
            data = memoryview(new)[: end - offset]
            data = data[: os.preadv(self._original, [data], offset)]
            if not data:  # it has shrunk meanwhile
                return
            if not is_new:
                os.preadv(self._copy, [memoryview(old)[: len(data)]], offset)
            differing = _differing(data, _ZEROS if is_new else old)
            if differing:
                self._check_room()
            for start, length in differing:
                self._written.append((offset + start, length))
                pwrite_all(self._copy, data[start : start + length], offset + start)
                unsynced_bytes += length
            if syncs and unsynced_bytes >= SYNC_BYTES:
                os.fdatasync(self._copy)
                unsynced_bytes = 0
            offset += len(data)


def clone(original: int, copy: int) -> bool:
    """Let an empty file share all blocks of another, and return whether the file system can."""
    try:
        fcntl.ioctl(copy, _FICLONE, original)
    except OSError:
        return False
    return True


def opened(path: bytes, flags: int, directory: int | None = None) -> AbstractContextManager[int]:
    """Open a file that may have become a link or a pipe; its context closes it."""
    file = os.open(path, flags | os.O_NOFOLLOW | os.O_NONBLOCK, 0o600, dir_fd=directory)
    return closing_descriptor(file)


def _differing(data: memoryview, old: bytes | bytearray) -> Blocks:
    """Return the blocks of `data` that differ from `old`; neighbours are joined."""
    if old.startswith(data):
        return []
    return joined(
        (start, min(_BLOCK_BYTES, len(data) - start))
        for start in range(0, len(data), _BLOCK_BYTES)
        if not old.startswith(data[start : start + _BLOCK_BYTES], start)
    )
