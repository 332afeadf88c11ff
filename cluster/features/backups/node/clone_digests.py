"""Reads back the large files of a clone while `stored_backup` still writes their later segments.

So the check uses several cores, and finds each segment in the page cache even if the clone is far
larger than the memory. `segments` says what a segment is.
"""

import asyncio
import os
from collections import deque
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Final, NamedTuple, Self

from cluster.features.backups.node import segments
from cluster.features.volumes.node.confinement import closed_directory
from cluster.system.durable_files import closing_descriptor

_MAX_THREADS: Final = 4  # more would only wait for the interpreter's lock or the disk
_FLAGS: Final = os.O_RDONLY | os.O_NOFOLLOW | os.O_NOATIME
_OF_ZEROS: Final = segments.segment_digest(segments.ZERO_DIGESTS)


class _Place(NamedTuple):
    inode: int
    number: int


class CloneDigests:
    """The digests of the segments of one clone, as they were read from it."""

    def __init__(self) -> None:
        self._threads = ThreadPoolExecutor(min(len(os.sched_getaffinity(0)), _MAX_THREADS), "clone")
        self._reading: deque[Future[None]] = deque()
        self._digests: dict[_Place, bytes] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._threads.shutdown(wait=False, cancel_futures=True)

    async def begin_reading(self, root: Path, name: bytes, number: int) -> None:
        """Have a segment read that is not written again; wait if the readers are far behind."""
        self._reading.append(self._threads.submit(self._read, root, name, number))
        if len(self._reading) > _MAX_THREADS:
            await asyncio.wrap_future(self._reading.popleft())

    def content(self, _name: bytes, path: bytes, status: os.stat_result) -> bytes:
        """Return what `checksums.read_large` would, and read only the segments that are left."""
        while self._reading:
            self._reading.popleft().result()
        found = {}
        with closing_descriptor(os.open(path, _FLAGS)) as file:
            for number in segments.numbers_with_data(file):
                digest = self._digests.get(_Place(status.st_ino, number)) or _digest(file, number)
                if digest != _OF_ZEROS:
                    found[number] = digest
        return segments.content_digest(found)

    def _read(self, root: Path, name: bytes, number: int) -> None:
        with (
            closed_directory(root) as directory,
            closing_descriptor(os.open(name, _FLAGS, dir_fd=directory)) as file,
        ):
            self._digests[_Place(os.fstat(file).st_ino, number)] = _digest(file, number)


def _digest(file: int, number: int) -> bytes:
    return segments.segment_digest(segments.read_digests(file, number))
