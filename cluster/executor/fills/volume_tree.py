"""Reads the files of a volume safely while containers may change them.

`VolumeTree` implements the `VolumeView` of `container_writes` on the disk. This process is root, so
every path is opened name by name without following links, and only regular files are read. All
functions block, and raise `OSError`.
"""

import contextlib
import errno
import hashlib
import os
import stat
import struct
import time
from collections.abc import Iterator, Mapping
from typing import BinaryIO, Final

from cluster.executor.fills.container_writes import Kind
from cluster.executor.fills.fill_record import (
    DIRECTORY,
    Delivered,
    by_directory,
    digest_of,
    short_digest,
)
from cluster.model.units import SECOND_NS
from cluster.system.durable_files import closing_descriptor
from stack.engine_api.project_files import MOST_BYTES

ENTER: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW
NOT_THERE: Final = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.ENAMETOOLONG)

_REMEMBERED_FILES: Final = 300_000
_SETTLED_NS: Final = 2 * SECOND_NS
"""File systems round times, so a file that has just changed may do so again with the same time."""

_VERSION: Final = struct.Struct("QQqqQ")

_digests: dict[bytes, bytes] = {}
"""By `_version_of` a file, for all volumes of this node."""


class VolumeTree:
    """The files below an open directory; `VolumeView` describes its questions."""

    def __init__(self, top: int, *, place: str = "", is_users_own: bool = False) -> None:
        """Use the descriptor `top`, which the caller closes."""
        self.top = top
        self.place = place
        self.is_users_own = is_users_own

    def kind(self, path: str) -> Kind:
        """Return what is at a path."""
        status = self.status(path)
        if status is None:
            return "missing"
        return "directory" if stat.S_ISDIR(status.st_mode) else "file"

    def has(self, path: str, delivered: Delivered) -> bool:
        """Whether a path is as it was delivered; a file of another size is not read."""
        status = self.status(path)
        return status is not None and self._is_as_delivered(path, status, delivered)

    def has_all(self, files: Mapping[str, Delivered]) -> bool:
        """Whether some paths are as they were delivered; each directory is opened once."""
        try:
            for paths in by_directory(files).values():
                with self.parent(paths[0]) as (directory, _):
                    for path in paths:
                        status = os.lstat(path.rpartition("/")[2] or ".", dir_fd=directory)
                        if not self._is_as_delivered(path, status, files[path]):
                            return False
        except OSError as error:
            if error.errno not in NOT_THERE:
                raise
            return False
        return True

    def _is_as_delivered(self, path: str, status: os.stat_result, delivered: Delivered) -> bool:
        if stat.S_ISDIR(status.st_mode):
            return delivered.is_directory
        if delivered.size_bytes is None:
            may_be_equal = status.st_size <= MOST_BYTES
        else:
            may_be_equal = status.st_size == delivered.size_bytes
        if not may_be_equal:
            return False
        return delivered.digest == (_digests.get(_version_of(status)) or self.digest(path))

    def names(self, directory: str) -> Iterator[tuple[str, Kind]]:
        """Yield what a directory has."""
        with (
            unless_gone(),
            self.parent(directory) as (parent, name),
            closing_descriptor(os.open(name, ENTER, dir_fd=parent)) as opened,
            os.scandir(opened) as listing,
        ):
            for entry in listing:
                yield entry.name, "directory" if entry.is_dir(follow_symlinks=False) else "file"

    def status(self, path: str) -> os.stat_result | None:
        """Return the status of what is at a path, None for nothing."""
        try:  # This runs for every file, so it does without context managers.
            directory, name = self._open_parent(path)
            try:
                return os.lstat(name, dir_fd=directory)
            finally:
                os.close(directory)
        except OSError as error:
            if error.errno not in NOT_THERE:
                raise
        return None

    def digest(self, path: str) -> bytes:
        """Return the digest of what is at a path; it is empty for what no archive can hold."""
        with unless_gone(), self._held(path) as descriptor:
            status = os.fstat(descriptor)
            if stat.S_ISDIR(status.st_mode):
                return DIRECTORY
            if stat.S_ISLNK(status.st_mode):
                return digest_of("link", os.readlink(b"", dir_fd=descriptor))
            if stat.S_ISREG(status.st_mode):
                return _digest_of_file(descriptor, status)
        return b""

    @contextlib.contextmanager
    def reading(self, path: str) -> Iterator[BinaryIO]:
        """Yield a regular file."""
        with self.opened(path) as descriptor, open(name_of(descriptor), "rb") as file:  # noqa: PTH123
            yield file

    @contextlib.contextmanager
    def opened(self, path: str) -> Iterator[int]:
        """Yield an ``O_PATH`` descriptor of a regular file or a directory; "" is the top."""
        with self._held(path) as descriptor:
            if stat.S_IFMT(os.fstat(descriptor).st_mode) not in (stat.S_IFREG, stat.S_IFDIR):
                raise OSError(errno.ELOOP, "it is a link or a special file", path)
            yield descriptor

    @contextlib.contextmanager
    def parent(self, path: str) -> Iterator[tuple[int, str]]:
        """Yield the directory that has a path, and the last name of the path."""
        directory, name = self._open_parent(path)
        with closing_descriptor(directory):
            yield directory, name

    def _open_parent(self, path: str) -> tuple[int, str]:
        *above, last = path.split("/")
        directory = os.dup(self.top)
        try:
            for name in above:
                outer, directory = directory, os.open(name, ENTER, dir_fd=directory)
                os.close(outer)
        except OSError:
            os.close(directory)
            raise
        return directory, last or "."

    @contextlib.contextmanager
    def _held(self, path: str) -> Iterator[int]:
        with (
            self.parent(path) as (directory, name),
            closing_descriptor(
                os.open(name, os.O_PATH | os.O_NOFOLLOW, dir_fd=directory)
            ) as descriptor,
        ):
            yield descriptor


def name_of(descriptor: int) -> str:
    """Return a path to an open file that no rename or symbolic link can redirect."""
    return f"/proc/self/fd/{descriptor}"


@contextlib.contextmanager
def unless_gone() -> Iterator[None]:
    """Pass over a path that is missing, or to which only a link leads."""
    try:
        yield
    except OSError as error:
        if error.errno not in NOT_THERE:
            raise


def remember_written(written: os.stat_result, placed: os.stat_result, digest: bytes) -> None:
    """Note the digest of a file that this process has `written` and then `placed` in a volume.

    If the file system's clock has moved in between, a container's write gives the file a new mtime.
    Otherwise the file is hashed when it is needed.
    """
    is_untouched = (placed.st_mtime_ns, placed.st_size) == (written.st_mtime_ns, written.st_size)
    if is_untouched and placed.st_ctime_ns > written.st_mtime_ns:
        _remember(placed, digest)


def _digest_of_file(descriptor: int, status: os.stat_result) -> bytes:
    is_settled = time.time_ns() - status.st_ctime_ns > _SETTLED_NS
    with open(name_of(descriptor), "rb") as file:  # noqa: PTH123
        digest = short_digest("file", hashlib.file_digest(file, "sha256").digest())
    if is_settled:
        _remember(status, digest)
    return digest


def _remember(status: os.stat_result, digest: bytes) -> None:
    if len(_digests) >= _REMEMBERED_FILES:
        _digests.clear()
    _digests[_version_of(status)] = digest


def _version_of(status: os.stat_result) -> bytes:
    """Return a key that changes whenever a file does: nothing can set a file's ctime back."""
    # A container can set an mtime that does not fit into 64 bits.
    mtime_ns = status.st_mtime_ns % 2**64
    return _VERSION.pack(status.st_dev, status.st_ino, status.st_size, status.st_ctime_ns, mtime_ns)
