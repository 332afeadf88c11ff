"""Finds the directory with the files of a volume of the local engine.

A volume that has taken over a directory of the host has a symbolic link in place of its data. The
engine mounts what the link leads to, and refuses to remove it. Removing the volume removes only the
link. What changes the directory's files gets it from `own_directory`.

A single file cannot be linked so. It is copied, and a link beside the data names the original
until the first task starts: a task with the former bind mount may write to it until then.

These markers of `volume_markers` lie beside the link or the copy:

    DIRECTORY_MARK        the inode number and generation of the directory when it was taken over
    UNFINISHED_RESTORE    a random text; it is renamed to FINISHED_RESTORE at the end
    ORIGINAL_FILE         a directory with one link, which has the copy's name and leads to the file
    KEPT_PREFIX           an empty directory, if the link leads to data that was set aside

All functions but `data_directory` block. Their argument `top` is the result of `data_directory`.
"""

import contextlib
import fcntl
import os
import shutil
import stat
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final

from cluster.engine.directory_trees import held_open
from cluster.errors import FailedPrecondition
from cluster.system.durable_files import (
    locked_directory,
    open_directory,
    replace_file,
    sync_entries,
)
from stack.engine_api.sqlite_files import LOG_SUFFIXES
from stack.engine_api.volume_markers import (
    DETACHED_LINK,
    DIRECTORY_MARK,
    FINISHED_RESTORE,
    KEPT_PREFIX,
    NEW_COPY,
    ORIGINAL_FILE,
    UNFINISHED_RESTORE,
)

_RANDOM_BYTES: Final = 4
_FS_IOC_GETVERSION: Final = 0x80087601  # <linux/fs.h>


def data_directory(volume: Mapping[str, Any]) -> Path:
    """Return where the files of an inspected volume are, whether or not a container mounts it.

    The path's last name may be a link to follow. What lies beside it is in the engine's directory.
    """
    return Path(volume["Mountpoint"])


def source_of(top: Path) -> str:
    """Return the directory or file of the host in which a volume's data lives, "" for none."""
    with contextlib.suppress(OSError):
        if data_of_aside(top) == top:
            return str((_original_link(top) or top).readlink())
    return ""


def data_of_aside(top: Path) -> Path:
    """Return where data that was set aside is: at its volume's `top`, or on its former disk."""
    is_kept = top.is_symlink() and top.readlink().parent.name.startswith(KEPT_PREFIX)
    return top.readlink() if is_kept and top.with_name(KEPT_PREFIX).is_dir() else top


def prepare_for_task(top: Path) -> None:
    """Check that a volume's directory is still there, or make the copy of its file final.

    Raises:
        FailedPrecondition: the directory is gone.
        OSError: the file cannot be copied.
    """
    check_directory(top)
    with _locked_original(top) as link:
        if link is not None:
            _copy(link, top)
            _forget(link)


def check_directory(top: Path) -> None:
    """Check that the directory which a volume has taken over is still there.

    Raises:
        FailedPrecondition: it is missing, an empty one has its place, or it is partly restored.
    """
    if not top.is_symlink():
        return
    _check_present(top)
    if top.with_name(UNFINISHED_RESTORE).exists():
        raise FailedPrecondition(
            f"the restore of volume {top.parent.name} into {top.readlink()} is unfinished",
            "see `stack cluster doctor`; if it names no such restore, restore the volume again",
        )


@contextlib.contextmanager
def own_directory(top: Path) -> Iterator[Path]:
    """Yield a path by which root may change the directory that a volume has taken over.

    Raises:
        FailedPrecondition: it is gone, or a link on its path leads elsewhere than at first.
    """
    _check_present(top)
    with held_open(top.resolve()) as directory:
        if directory.resolve() != top.readlink() and _identity(directory) != _first_mark(top):
            raise FailedPrecondition(f"{top.readlink()} now leads to another directory")
        yield directory


def begin_exchange(top: Path) -> None:
    """Have `check_directory` refuse a volume's directory, whose files are about to be replaced."""
    replace_file(top.with_name(DIRECTORY_MARK), [_identity(top).encode()])
    replace_file(top.with_name(UNFINISHED_RESTORE), [os.urandom(_RANDOM_BYTES).hex().encode()])


def end_exchange(top: Path) -> None:
    """Let the directory be used again, with a new `mark_of`."""
    top.with_name(UNFINISHED_RESTORE).rename(top.with_name(FINISHED_RESTORE))
    sync_entries(top.parent)


def note_directory(top: Path) -> None:
    """Remember which directory a volume's link leads to now."""
    top.with_name(DIRECTORY_MARK).write_text(_identity(top))


def copy_file(top: Path, original: Path, name: str) -> None:
    """Copy a file into a volume under a name, and note that the copy is not final."""
    top.with_name(ORIGINAL_FILE).mkdir(mode=0o700, exist_ok=True)
    (top.with_name(ORIGINAL_FILE) / name).symlink_to(original)
    renew_copy(top)


def renew_copy(top: Path) -> None:
    """Copy a volume's file again, unless the copy is final."""
    with _locked_original(top) as link:
        if link is not None:
            _copy(link, top)


def forget_source(top: Path) -> None:
    """Forget what is noted about the directory or file of a volume that gets other data."""
    top.with_name(DIRECTORY_MARK).unlink(missing_ok=True)
    top.with_name(UNFINISHED_RESTORE).unlink(missing_ok=True)
    with _locked_original(top) as link:
        if link is not None:
            _forget(link)


def detach(top: Path) -> None:
    """Rename a volume's link, so that the engine can remove the volume, and cannot mount it."""
    if top.is_symlink():
        top.rename(top.with_name(DETACHED_LINK))


def attach_again(top: Path) -> None:
    """Undo `detach` for a volume that was not removed."""
    if top.with_name(DETACHED_LINK).is_symlink():
        top.with_name(DETACHED_LINK).rename(top)


def mark_of(top: Path, opened: Path | None = None) -> str:
    """Return a text that changes if a volume's data is replaced, which may be `opened` already."""
    mark = _identity(opened or top)
    if top.is_symlink() and top.with_name(FINISHED_RESTORE).exists():
        return f"{mark}-{top.with_name(FINISHED_RESTORE).read_text()}"
    return mark


def _check_present(top: Path) -> None:
    if not top.is_dir():
        problem = "is missing"
    elif not any(top.iterdir()) and _first_mark(top) not in ("", _identity(top)):
        problem = "was replaced by an empty one"
    else:
        return
    name = top.parent.name
    raise FailedPrecondition(
        f"the data of volume {name} is in directory {top.readlink()}, which {problem}",
        "bring it back or mount its disk; if the project was moved on this node, deploy from its"
        f" new place; to give the data up, run `stack volume rm {name}`",
    )


def _identity(directory: Path) -> str:
    """Return a directory's inode number and generation, which change if it is replaced."""
    version = bytearray(8)
    with open_directory(directory) as descriptor:
        with contextlib.suppress(OSError):  # numbers of inodes are used again, with a new version
            fcntl.ioctl(descriptor, _FS_IOC_GETVERSION, version)
        return f"{os.fstat(descriptor).st_ino:x}-{version.hex()}"


def _original_link(top: Path) -> Path | None:
    try:
        return next(top.with_name(ORIGINAL_FILE).iterdir(), None)
    except FileNotFoundError:
        return None


@contextlib.contextmanager
def _locked_original(top: Path) -> Iterator[Path | None]:
    """Yield the link to the original under a lock, so that no copy replaces a file in use."""
    if _original_link(top) is None:
        yield None
        return
    with locked_directory(top.with_name(ORIGINAL_FILE)):
        yield _original_link(top)


def _copy(link: Path, top: Path) -> None:
    """Copy the original, with its logs if it is a database; if it is gone, the last copy stays."""
    if not link.is_file():
        return
    _copy_one(link, top, link.name)
    for suffix in LOG_SUFFIXES:
        log = Path(f"{link.resolve()}{suffix}")
        if log.is_file() and not log.is_symlink():
            _copy_one(log, top, link.name + suffix)
        else:
            (top / (link.name + suffix)).unlink(missing_ok=True)
    sync_entries(top)


def _copy_one(source: Path, top: Path, name: str) -> None:
    """Copy a file into a volume with its owner, mode and times."""
    new = top.with_name(NEW_COPY)
    with source.open("rb") as original, new.open("wb") as copy:
        status = os.fstat(original.fileno())
        shutil.copyfileobj(original, copy)
        copy.flush()
        os.fchown(copy.fileno(), status.st_uid, status.st_gid)
        os.fchmod(copy.fileno(), stat.S_IMODE(status.st_mode))
        os.utime(copy.fileno(), ns=(status.st_atime_ns, status.st_mtime_ns))
        os.fsync(copy.fileno())
    new.rename(top / name)


def _forget(link: Path) -> None:
    link.unlink()
    sync_entries(link.parent)


def _first_mark(top: Path) -> str:
    try:
        return top.with_name(DIRECTORY_MARK).read_text()
    except FileNotFoundError:
        return ""
