"""Measures and compares the directories of volumes and of their mirrors.

Everything here reads through `closed_directory`, as links in a volume may lead anywhere.

A *mirror* is a local snapshot beside a volume (`mirror`).
"""

import asyncio
import errno
import hashlib
import os
import stat
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import BinaryIO, Final

from cluster.engine.directory_trees import remove_tree
from cluster.features.volumes.node.confinement import closed_directory, path_of
from cluster.model.volumes.default_room import Footprint
from cluster.model.volumes.room import reserve_inodes, room_bytes

_BLOCK_BYTES: Final = 512
_CHUNK_BYTES: Final = 1024 * 1024
_NO_MORE_DATA: Final = 2**63  # an offset beyond the end of every file
_COMMON_DEVICES: Final = frozenset(
    os.makedev(*numbers)
    for numbers in ((0, 0), (1, 3), (1, 5), (1, 7), (1, 8), (1, 9), (5, 0), (5, 2))
)
"""null, zero, full, random, urandom, tty, ptmx; overlay file systems mark removed files by 0, 0."""


_threads = ThreadPoolExecutor(32, "volumes")


async def in_thread[**P, T](work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Do slow work in the volumes' own thread pool; cancelling the caller does not stop it."""
    return await asyncio.shield(asyncio.wrap_future(_threads.submit(work, *args, **kwargs)))


def empty_directory(directory: Path) -> None:
    """Remove everything in a directory; raises as `remove_tree`."""
    for one in directory.iterdir():
        remove_tree(one)


async def chunks_of(file: BinaryIO) -> AsyncIterator[bytes]:
    """Yield the rest of an open file."""
    while chunk := await in_thread(file.read, _CHUNK_BYTES):
        yield chunk


def room_at(directory: Path) -> int:
    """Return how many bytes of new data fit on the disk of a directory; 0 without inodes."""
    disk = os.statvfs(directory)
    if disk.f_favail < reserve_inodes(disk.f_files):
        return 0
    free_bytes = disk.f_bavail * disk.f_frsize
    return room_bytes(free_bytes=free_bytes, total_bytes=disk.f_blocks * disk.f_frsize)


def digest(root: Path) -> str:
    """Return a digest of the names and metadata of the files below `root`, not their contents."""
    total = hashlib.blake2b()
    with closed_directory(root) as directory:
        for *_, facts in walk(os.fsencode(path_of(directory))):
            total.update(facts)
    return total.hexdigest()


def walk(os_root: bytes) -> Iterator[tuple[bytes, bytes, os.stat_result, bytes]]:
    """Yield the files in a `closed_directory` in order: name, path, status, and kept metadata."""
    linked: dict[tuple[int, int], bytes] = {}
    waiting = [b"."]
    while waiting:
        name = waiting.pop()
        path = os.path.join(os_root, name)  # noqa: PTH118 - names are bytes
        status = os.lstat(path)
        if is_left_out(status):
            continue
        is_directory = stat.S_ISDIR(status.st_mode)
        first = name
        if status.st_nlink > 1 and not is_directory:
            first = linked.setdefault((status.st_dev, status.st_ino), name)
        facts = (
            name, b"" if is_directory else first, status.st_mode, status.st_uid, status.st_gid,
            status.st_mtime_ns, 0 if is_directory else status.st_size, status.st_rdev,
            os.readlink(path) if stat.S_ISLNK(status.st_mode) else b"",  # noqa: PTH115 - bytes
            [(one, os.getxattr(path, one, follow_symlinks=False))
             for one in sorted(os.listxattr(path, follow_symlinks=False))],
        )  # fmt: skip
        yield name, path, status, repr(facts).encode()
        if is_directory:
            waiting += sorted((os.path.join(name, one) for one in os.listdir(path)), reverse=True)  # noqa: PTH118, PTH208


def next_data(files: tuple[int, ...], offset: int) -> int:
    """Return where one of the files has data, from `offset` on: holes may be terabytes."""
    found = [_NO_MORE_DATA]
    for file in files:
        try:
            found.append(os.lseek(file, offset, os.SEEK_DATA))
        except OSError as error:
            if error.errno != errno.ENXIO:
                raise
    return min(found)


def disk_usage(root: Path) -> int:
    """Return the bytes that the files below `root` take on the disk; hard links count once."""
    return footprint(root).size_bytes


def footprint(root: Path, enough_bytes: int | None = None) -> Footprint:
    """Return the bytes and inodes that the files below `root` take, or stop at `enough_bytes`."""
    used = 0
    inodes = 0
    linked = set()
    for entry in _files(root, raises_errors=False):
        try:
            status = entry.stat(follow_symlinks=False)
        except OSError:  # changed meanwhile
            continue
        if status.st_nlink > 1 and not entry.is_dir(follow_symlinks=False):
            if (status.st_dev, status.st_ino) in linked:
                continue
            linked.add((status.st_dev, status.st_ino))
        used += status.st_blocks * _BLOCK_BYTES
        inodes += 1
        if enough_bytes is not None and used >= enough_bytes:
            break
    return Footprint(size_bytes=used, inodes=inodes)


def remove_devices(root: Path) -> None:
    """Remove devices that other nodes must not place on this one; directories keep their times."""
    for entry in _files(root, raises_errors=True):
        if entry.is_file(follow_symlinks=False) or entry.is_dir(follow_symlinks=False):
            continue  # known without asking for the status
        if is_left_out(entry.stat(follow_symlinks=False)):
            directory = Path(entry.path).parent
            times = directory.stat()
            Path(entry.path).unlink()
            os.utime(directory, ns=(times.st_atime_ns, times.st_mtime_ns))


def is_left_out(status: os.stat_result) -> bool:
    """Whether transfers skip a file: a socket, or a device that is not a common one."""
    return is_left_out_kind(status.st_mode, status.st_rdev)


def is_left_out_kind(mode: int, device: int) -> bool:
    """Whether a file with this mode and number of a device `is_left_out`."""
    is_device = stat.S_ISBLK(mode) or stat.S_ISCHR(mode)
    is_common = stat.S_ISCHR(mode) and device in _COMMON_DEVICES
    return stat.S_ISSOCK(mode) or (is_device and not is_common)


def _files(root: Path, *, raises_errors: bool) -> Iterator[os.DirEntry[str]]:
    """Yield everything below `root`; without `raises_errors`, skip what cannot be read."""
    with closed_directory(root) as directory:
        waiting = [path_of(directory)]
        while waiting:
            try:
                with os.scandir(waiting.pop()) as entries:
                    for entry in entries:
                        yield entry
                        if entry.is_dir(follow_symlinks=False):
                            waiting.append(entry.path)
            except OSError:
                if raises_errors:
                    raise
