"""Keeps a large record of delivered files beside a volume's data, and lets it travel with the data.

    VOLUME/_data                         has the record's ID in an extended attribute
    VOLUME/.stackyard-record-ID          the record while containers may use the data
    VOLUME/_data/.stackyard-delivered    the record on its way, or where an earlier release wrote it

A record inside outranks one beside. Mirrors, archives and data that is set aside have it inside,
so that it travels with them. The ID ties a record to its data, so that other data in the same
place does not get it. `cluster.executor.fills.record_places` takes the record out again before a
container starts.

All functions block. Their argument `top` is the directory with the files of a volume.
"""

import contextlib
import errno
import os
import re
from pathlib import Path
from typing import Final

from cluster.runtime.log import log
from cluster.system.durable_files import (
    locked_directory,
    open_directory,
    sync_entries,
)
from stack.engine_api.volume_markers import (
    NEW_RECORD_FILE,
    RECORD_FILE,
    RECORD_ID_ATTRIBUTE,
    RECORD_PREFIX,
)

_ID_BYTES: Final = 8
_ID: Final = re.compile(rb"[0-9a-f]{16}")


def record_beside(top: Path) -> Path | None:
    """Return the record that lies beside the data and belongs to it; None if there is none."""
    try:
        record_id = os.getxattr(top, RECORD_ID_ATTRIBUTE, follow_symlinks=False)
    except OSError:
        return None
    if not _ID.fullmatch(record_id):  # containers can change the attribute
        return None
    path = top.with_name(RECORD_PREFIX + record_id.decode())
    return path if path.exists() else None


def record_to_carry(top: Path) -> Path | None:
    """Return the record that a copy of the data must get as `RECORD_FILE`, if the copy lacks one.

    An empty volume gets none, so that backups and restores still see that it is empty.
    """
    beside = record_beside(top)
    if beside is None or os.path.lexists(top / RECORD_FILE):
        return None
    with os.scandir(top) as entries:
        return beside if next(entries, None) else None


def write_beside(top: Path, data: bytes, *, is_new: bool) -> None:
    """Store a record beside the data; with `is_new`, under an ID that no copy of the data has.

    Raises:
        OSError: it cannot be written, or the file system has no extended attributes.
    """
    present = None if is_new else record_beside(top)
    record_id = os.urandom(_ID_BYTES).hex()
    path = present or top.with_name(RECORD_PREFIX + record_id)
    try:
        with open_directory(top.parent) as directory:
            write_record(directory, path.name, data, like=top.stat())
        if present is None:
            os.setxattr(top, RECORD_ID_ATTRIBUTE, record_id.encode())
            sync_entries(top)  # before the caller removes the record inside
    finally:
        _remove_all_but(top, record_beside(top))


def forget_beside(top: Path) -> None:
    """Remove the records beside the data, and the ID."""
    with contextlib.suppress(OSError):
        os.removexattr(top, RECORD_ID_ATTRIBUTE)
    _remove_all_but(top, None)


def put_record_inside(top: Path) -> None:
    """Move the record into data that no container uses, and that is about to leave.

    A failure does not hold the data back: without a record, all its files count as written.
    """
    if record_beside(top) is None:
        return
    with (
        log.warning_on(OSError, event="cannot put the record of deliveries into a volume"),
        locked_directory(top.parent),  # as deliveries do
        open_directory(top) as directory,
    ):
        beside = record_to_carry(top)
        if beside is None:
            return
        try:
            os.rename(beside, RECORD_FILE, dst_dir_fd=directory)  # works on a full disk too
        except OSError as error:
            if error.errno != errno.EXDEV:
                raise
            write_record(directory, RECORD_FILE, beside.read_bytes(), like=top.stat())
        os.fsync(directory)
        forget_beside(top)


def write_record(directory: int, name: str, data: bytes, *, like: os.stat_result) -> None:
    """Replace a file of an open directory in one step; the owner of `like` may want to copy it."""
    _remove_new(directory)
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL
    try:
        with open(os.open(NEW_RECORD_FILE, flags, 0o600, dir_fd=directory), "wb") as file:  # noqa: PTH123
            file.write(data)
            file.flush()
            os.fchown(file.fileno(), like.st_uid, like.st_gid)
            os.fsync(file.fileno())
        os.rename(NEW_RECORD_FILE, name, src_dir_fd=directory, dst_dir_fd=directory)
    finally:
        _remove_new(directory)
    os.fsync(directory)


def _remove_new(directory: int) -> None:
    try:
        os.unlink(NEW_RECORD_FILE, dir_fd=directory)
    except IsADirectoryError:
        os.rmdir(NEW_RECORD_FILE, dir_fd=directory)
    except FileNotFoundError:
        pass


def _remove_all_but(top: Path, kept: Path | None) -> None:
    for path in top.parent.glob(f"{RECORD_PREFIX}*"):
        if path != kept:
            path.unlink(missing_ok=True)
