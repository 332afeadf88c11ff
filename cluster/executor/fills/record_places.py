"""Keeps the `fill_record` of a volume on the disk, for `volume_files`. Everything here blocks.

The record lists the files that the volume has received from the project. It is an extended
attribute of the volume's top directory: programs do not see it, and transfers and backups keep it.
A record that is too large for an attribute is a hidden file.

A volume may use a directory of the host as its data. That directory is the user's own, so the
record then lies in the engine's directory of the volume.
"""

import contextlib
import errno
import hashlib
import os
from pathlib import Path
from typing import Final

from cluster.executor.fills.fill_record import (
    MOST_RECORD_BYTES,
    NEW_RECORD_FILE,
    RECORD_FILE,
    Record,
    decoded,
    encoded,
)
from cluster.executor.fills.volume_changes import remove
from cluster.executor.fills.volume_tree import VolumeTree
from cluster.system.durable_files import closing_descriptor

ATTRIBUTE: Final = "user.stackyard.delivered"
_ATTRIBUTE_BYTES: Final = 3000  # ext4 has 4 KiB for all attributes of a directory
_HASH_DIGITS: Final = 16  # of a directory's path, in the name of its stored record


class RecordPlace:
    """The stored record of the volume at `top`, whose open files are `tree`."""

    def __init__(self, top: Path, tree: VolumeTree) -> None:
        """Read what is stored."""
        self._top = top
        self._tree = tree
        self._stored = b""
        with contextlib.suppress(OSError):
            self._stored = (
                self._path_outside().read_bytes() if tree.is_users_own else self._read_inside()
            )

    def read(self) -> Record:
        """Return the stored record, an empty one for none."""
        return decoded(self._stored)

    def save(self, record: Record) -> None:
        """Store a record, unless it is there already.

        Raises:
            OSError: it cannot be written.
        """
        if record == self.read():
            return
        try:
            data = encoded(record)
        except ValueError as error:
            raise OSError(errno.EFBIG, f"{error}: mount fewer files") from error
        if self._tree.is_users_own:
            with closing_descriptor(os.open(self._top.parent, os.O_RDONLY)) as directory:
                _write_file(VolumeTree(directory), self._path_outside().name, data)
        elif self._set_attribute(data):
            with contextlib.suppress(OSError):
                os.unlink(RECORD_FILE, dir_fd=self._tree.top)
        elif any(record.files) or any(record.pending):  # an empty volume must stay empty
            _write_file(self._tree, RECORD_FILE, data)
            with contextlib.suppress(OSError):
                os.removexattr(self._tree.top, ATTRIBUTE)
        os.fsync(self._tree.top)
        self._stored = data

    def _path_outside(self) -> Path:
        """Return the path of the record for a user's own directory.

        Its name has a hash of that directory's path, as the volume may later take over another one.
        """
        directory = hashlib.sha256(bytes(self._top.readlink())).hexdigest()[:_HASH_DIGITS]
        return self._top.with_name(f"{RECORD_FILE}-{directory}")

    def _read_inside(self) -> bytes:
        with contextlib.suppress(OSError):
            return os.getxattr(self._tree.top, ATTRIBUTE)
        with self._tree.reading(RECORD_FILE) as file:
            return file.read(MOST_RECORD_BYTES)

    def _set_attribute(self, data: bytes) -> bool:
        if len(data) > _ATTRIBUTE_BYTES:
            return False
        try:
            os.setxattr(self._tree.top, ATTRIBUTE, data)
        except OSError:
            return False
        return True


def forget_deliveries(top: Path) -> None:
    """Drop the record of a user's own directory, whose files are replaced by others."""
    for stored in top.parent.glob(f"{RECORD_FILE}-*"):
        stored.unlink()


def _write_file(tree: VolumeTree, name: str, data: bytes) -> None:
    """Replace a file at the top in one step; it gets the top's owner, who may want to copy it."""
    remove(tree, NEW_RECORD_FILE)
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL
    try:
        with open(os.open(NEW_RECORD_FILE, flags, 0o600, dir_fd=tree.top), "wb") as file:  # noqa: PTH123
            file.write(data)
            file.flush()
            top = os.fstat(tree.top)
            os.fchown(file.fileno(), top.st_uid, top.st_gid)
            os.fsync(file.fileno())
        os.rename(NEW_RECORD_FILE, name, src_dir_fd=tree.top, dst_dir_fd=tree.top)
    finally:
        remove(tree, NEW_RECORD_FILE)
    os.fsync(tree.top)
