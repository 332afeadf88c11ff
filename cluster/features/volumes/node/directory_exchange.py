"""Exchanges the files in a directory that a volume has taken over, for `exchange_files`.

The directory itself stays, so it may be a mount point, and other containers see the new files.
Both versions pass through a *holder*, a directory that only root can reach:

    HOLDER/_data    the new files
    HOLDER/former   the former files
    HOLDER/NAME     an empty file for each phase that is complete

The holder lies beside the volume. If the directory is on another disk, a link is there, and the
holder is at the top of that disk, so that files are only renamed while the services are stopped.
They are copied if that disk has no safe place. All functions block.
"""

import errno
import os
import signal
import stat
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Final

from cluster.engine import volume_directory
from cluster.engine.directory_trees import (
    ENVIRONMENT,
    can_rename,
    copy_access,
    held_open,
    lasting_path,
    remove_tree,
    write_out,
)
from cluster.errors import FailedPrecondition, Unavailable
from cluster.executor.fills.record_places import forget_deliveries
from cluster.features.volumes.node.child_process import KILLED_FIRST, killed_error
from cluster.features.volumes.node.confinement import check_mounts, closed_directory
from cluster.features.volumes.node.files import disk_usage, room_at
from stack.engine_api.volume_markers import HOLDER_SUFFIX

NEW: Final = "_data"
FORMER: Final = "former"

_BEGUN: Final = "begun"
_SHOWN_ERROR_BYTES: Final = 300  # cp may print a line for each file


def staged_holder(staged: Path) -> Path:
    """Return where the holder is until the exchange of the directory `staged` is prepared."""
    return staged.with_name(staged.name + HOLDER_SUFFIX)


def make_holder(top: Path, staged: Path, aside: Path | None) -> bool:
    """Make the holder while services run, and return whether the exchange will have to copy.

    The new data is that of an `aside`, or else `staged`.

    Raises:
        FailedPrecondition: the directory cannot take the new data; the text says why.
    """
    data = aside or staged
    directory = top.resolve()
    place = _checked_place(top)
    holder = staged_holder(staged)
    if not can_rename(data.parent, place) and disk_usage(data) > room_at(place):
        raise FailedPrecondition("its disk has no room for both versions")
    if can_rename(data.parent, top.parent) and can_rename(top.parent, place):
        holder.mkdir(mode=0o700)
        return False
    disk = _safe_top_of_disk(directory, place) if aside is None else aside.parent.parent
    is_copied = disk is None or not can_rename(disk, place)
    if is_copied and top.exists() and disk_usage(top) > room_at(data.parent):
        raise FailedPrecondition("Docker's disk has no room for its present files")
    if disk is None or can_rename(disk, top.parent):
        holder.mkdir(mode=0o700)
        return is_copied
    holder.symlink_to(disk / f"{staged.name}-{top.parent.stat().st_ino}")
    write_out(top.parent)  # so that the holder is found after a crash
    holder.readlink().mkdir(mode=0o700)
    if aside is None:
        (holder / NEW).mkdir()
        _copy(staged, holder / NEW)
        write_out(holder)
    return is_copied


def remove_holder(holder: Path) -> None:
    """Remove a holder with the files in it, on whichever disk it is."""
    if holder.is_symlink():
        remove_tree(holder.readlink())
    remove_tree(holder)


def has_begun(holder: Path) -> bool:
    """Whether the directory may lack some of its former files."""
    return (holder / _BEGUN).exists()


def exchange_contents(top: Path, holder: Path) -> None:
    """Give a volume's directory the new files, and take the former ones. It may be repeated.

    Raises:
        ClusterError: the directory was replaced, or the files cannot be copied.
    """
    new = holder / NEW
    former = holder / FORMER
    former.mkdir(exist_ok=True)
    if not has_begun(holder):
        _make_if_deleted(top)
    with volume_directory.own_directory(top) as directory:

        def once(phase: str, work: Callable[[], None]) -> None:
            if not (holder / phase).exists():
                work()
                write_out(directory)
                write_out(holder)
                (holder / phase).touch()
                write_out(holder)

        volume_directory.begin_exchange(top)  # no task and no backup gets the directory now
        once(_BEGUN, lambda: forget_deliveries(top))
        # After a crash in this phase, each former file is in the directory or in the holder.
        once("saved", lambda: _carry(directory, former))
        # From here on, the holder has all former files. Only copied ones are left to delete.
        once("emptied", lambda: _empty(directory))
        once("filled", lambda: _carry(new, directory))
    volume_directory.end_exchange(top)


def _checked_place(top: Path) -> Path:
    """Return the directory, or its parent if it was deleted, after a trial of writing there."""
    directory = top.resolve()
    if _is_deleted(top):
        place = directory.parent
    else:
        with volume_directory.own_directory(top):
            place = directory
        check_mounts(directory)
    # This fails on read-only disks and on file servers, where root may be unable to move files.
    os.close(os.open(place, os.O_TMPFILE | os.O_WRONLY, 0o600))
    return place


def _is_deleted(top: Path) -> bool:
    """Whether the directory is missing from its project, rather than with its whole disk."""
    directory = top.readlink()
    if os.path.lexists(directory) or directory != directory.resolve():
        return False
    return directory.parent.is_dir() and any(directory.parent.iterdir())


def _make_if_deleted(top: Path) -> None:
    if _is_deleted(top):
        volume_directory.forget_source(top)  # or a repetition would refuse the empty directory
        with held_open(top.readlink().parent) as parent:
            if parent.resolve() == top.readlink().parent:
                (parent / top.readlink().name).mkdir()


def _safe_top_of_disk(directory: Path, place: Path) -> Path | None:
    """Return the top of the disk of `place`, if it is above the project and is only root's."""
    disk = place
    while disk != disk.parent and can_rename(disk, disk.parent):
        disk = disk.parent
    if disk == directory or any(disk.glob("*compose*.y*ml")):
        return None
    for status in map(Path.stat, (disk, *disk.parents)):
        is_open = status.st_mode & (stat.S_IWGRP | stat.S_IWOTH)
        if status.st_uid != 0 or (is_open and not status.st_mode & stat.S_ISVTX):
            return None
    return disk


def _carry(source: Path, target: Path) -> None:
    """Rename all entries of a directory into another one, and copy those that cannot be renamed."""
    for entry in list(source.iterdir()):
        try:
            entry.rename(target / entry.name)
        except OSError as error:
            if error.errno not in (errno.EXDEV, errno.ENOTEMPTY):
                raise
    if any(source.iterdir()):
        _copy(source, target)
    copy_access(source, target)


def _copy(source: Path, target: Path) -> None:
    """Copy all that is in a directory, over an interrupted copy; no link is followed."""
    with closed_directory(source.resolve()) as read, closed_directory(target.resolve()) as written:
        if not (source.samefile(lasting_path(read)) and target.samefile(lasting_path(written))):
            raise FailedPrecondition("the directory was replaced meanwhile")
        options = ("--archive", "--reflink=auto", "--remove-destination")
        places = (f"{lasting_path(read)}/.", f"{lasting_path(written)}/")
        done = subprocess.run(
            (*KILLED_FIRST, "cp", *options, *places),
            stderr=subprocess.PIPE,
            env=ENVIRONMENT,
            check=False,
        )
    if done.returncode == -signal.SIGKILL:
        raise killed_error("cp")
    if done.returncode:
        reason = done.stderr[:_SHOWN_ERROR_BYTES].decode(errors="replace").strip()
        raise Unavailable(f"cannot copy files to {target.resolve()}: {reason}")


def _empty(directory: Path) -> None:
    for entry in list(directory.iterdir()):
        if stat.S_ISDIR(entry.lstat().st_mode):
            remove_tree(entry)
        else:
            entry.unlink()
