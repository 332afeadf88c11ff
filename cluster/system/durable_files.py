"""Writes files that survive a power failure: write, sync, rename, sync the directory.

Disk errors become `FatalStorageError` and are never retried: after a failed sync the content of the
disk is unknown, and a second one may succeed although data is lost ("fsyncgate"). The process has
to stop and recover from what is on the disk. Only `replace_file` and the functions on
descriptors leave that to their caller, for files that can be written again.
"""

import contextlib
import errno
import fcntl
import os
from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Final

from cluster.errors import FailedPrecondition, FatalStorageError

_PID_BYTES: Final = 32  # more than the process ID in a lock file takes

TEMPORARY_SUFFIX = ".tmp"


@contextmanager
def fatal_errors(action: str, path: Path) -> Iterator[None]:
    """Convert an `OSError` into `FatalStorageError`.

    Args:
        action: for the message, such as "write" or "sync".
        path: the file or directory.
    """
    try:
        yield
    except OSError as error:
        hint = "check the disk (full? failing?)"
        if error.errno in {errno.EMFILE, errno.ENFILE}:
            hint = "allow more open files (LimitNOFILE=, fs.file-max)"
        raise FatalStorageError(
            f"{path}: cannot {action}: {error.strerror or error}; {hint}, then start again"
        ) from error


def lacks_room(error: BaseException) -> bool:
    """Whether an error, or the one that caused it, says that no block or no inode is free."""
    cause = error if isinstance(error, OSError) else error.__cause__
    return isinstance(cause, OSError) and cause.errno in {errno.ENOSPC, errno.EDQUOT}


@contextmanager
def closing_descriptor(descriptor: int) -> Iterator[int]:
    """Yield a file descriptor, and close it."""
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def open_directory(directory: Path | str) -> AbstractContextManager[int]:
    """Return the descriptor of a directory; its context closes it."""
    return closing_descriptor(os.open(directory, os.O_RDONLY | os.O_DIRECTORY))


@contextmanager
def locked_directory(directory: Path, operation: int = fcntl.LOCK_EX) -> Iterator[None]:
    """Wait for a lock of flock(2) on a directory, and hold it in the context."""
    with open_directory(directory) as descriptor:
        fcntl.flock(descriptor, operation)
        yield


def sync_directory(path: Path) -> None:
    """Make creations, renames and removals in a directory durable."""
    with fatal_errors("sync", path):
        sync_entries(path)


def sync_entries(directory: Path) -> None:
    """Do the same as `sync_directory`, but raise an `OSError` if it fails."""
    with open_directory(directory) as descriptor:
        os.fsync(descriptor)


def make_directory(path: Path) -> None:
    """Create a directory with mode 0700, unless it exists."""
    with fatal_errors("create", path):
        if path.is_dir():
            return
        path.mkdir(mode=0o700, parents=True, exist_ok=True)
    sync_directory(path.parent)


def write_atomically(path: Path, parts: Iterable[bytes]) -> None:
    """Replace a file, with mode 0600; a crash leaves either the old one or the new one."""
    with fatal_errors("write", path):
        replace_file(path, parts)


def replace_file(path: Path, parts: Iterable[bytes]) -> None:
    """Do the same as `write_atomically`, but raise an `OSError` if it fails."""
    temporary = path.with_name(path.name + TEMPORARY_SUFFIX)
    flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC
    with closing_descriptor(os.open(temporary, flags, 0o600)) as descriptor:
        for part in parts:
            write_all(descriptor, part)
        os.fsync(descriptor)
    temporary.rename(path)
    # an interrupted write of an earlier release may have left a key there, in plain text
    path.with_name(path.name + ".new").unlink(missing_ok=True)
    sync_entries(path.parent)


def write_all(descriptor: int, data: bytes) -> None:
    """Write all of `data` at the file's position."""
    rest = memoryview(data)
    while rest:
        rest = rest[os.write(descriptor, rest) :]


def pwrite_all(descriptor: int, data: bytes | memoryview, offset: int) -> None:
    """Write all of `data` at an offset."""
    rest = memoryview(data)
    while rest:
        written = os.pwrite(descriptor, rest, offset)
        rest = rest[written:]
        offset += written


def remove_leftovers(directory: Path) -> None:
    """Remove temporary files of interrupted writes."""
    with fatal_errors("clean up", directory):
        for leftover in directory.glob("*" + TEMPORARY_SUFFIX):
            leftover.unlink()


class DirectoryLock:
    """Locks a state directory for this process; the kernel releases it when the process ends."""

    def __init__(self, directory: Path) -> None:
        """Acquire the lock.

        Raises:
            FailedPrecondition: another process holds it.
        """
        path = directory / "lock"
        with fatal_errors("open", path):
            self._descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            fcntl.flock(self._descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            holder = os.pread(self._descriptor, _PID_BYTES, 0).decode(errors="replace").strip()
            os.close(self._descriptor)
            raise FailedPrecondition(
                f"{directory}: in use by another process (pid {holder or 'unknown'}); "
                "stop it first or use another state directory"
            ) from None
        with contextlib.suppress(OSError):  # only that message needs it, and the disk may be full
            os.ftruncate(self._descriptor, 0)
            os.pwrite(self._descriptor, f"{os.getpid()}\n".encode(), 0)

    def __enter__(self) -> DirectoryLock:
        return self

    def __exit__(self, *_: object) -> None:
        self.release()

    def release(self) -> None:
        """Release the lock."""
        os.close(self._descriptor)


def read_written(path: Path) -> bytes:
    """Return a file's content without the preallocated rest that was never written.

    That rest is a hole; it is most of the last log segment.
    """
    with path.open("rb") as file:
        descriptor = file.fileno()
        end = 0
        with contextlib.suppress(OSError):  # no more data behind the offset
            while True:
                start = os.lseek(descriptor, end, os.SEEK_DATA)
                end = os.lseek(descriptor, start, os.SEEK_HOLE)
        file.seek(0)
        return file.read(end)
