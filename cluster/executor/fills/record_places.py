"""Keeps the `fill_record` of a volume on the disk, for `volume_files`. Everything here blocks.

The record lists the files that the volume has received from the project. It is an extended
attribute of the volume's top directory: programs do not see it, and transfers and backups keep it.
A record that is too large for an attribute lies beside the data (`delivery_records`). It arrives
from other nodes and from backups as a file inside, which `RecordPlace.save` takes out. Only on a
file system without attributes does that file stay.

A volume may use a directory of the host as its data. That directory is the user's own, so the
record then lies in the engine's directory of the volume.
"""

import contextlib
import errno
import hashlib
import os
from pathlib import Path
from typing import Final

from cluster.engine.delivery_records import forget_beside, record_beside, write_beside, write_record
from cluster.executor.fills.fill_record import MOST_RECORD_BYTES, Record, decoded, encoded
from cluster.executor.fills.volume_tree import VolumeTree
from cluster.system.durable_files import closing_descriptor
from stack.engine_api.volume_markers import DIRECTORY_RECORD_PREFIX, RECORD_ATTRIBUTE, RECORD_FILE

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
                self._path_outside().read_bytes() if tree.is_users_own else self._read_with_data()
            )
        self._record = decoded(self._stored)

    def read(self) -> Record:
        """Return the stored record, an empty one for none."""
        return self._record.copy()

    def save(self, record: Record) -> None:
        """Store a record where containers do not see it, unless it is there already.

        Raises:
            OSError: it has changed, and cannot be written.
        """
        if record != self._record:
            try:
                data = encoded(record)
            except ValueError as error:
                raise OSError(errno.EFBIG, f"{error}: mount fewer files") from error
            if not self._store_unseen(data) and (any(record.files) or any(record.pending)):
                self._store_inside(data)  # an empty volume must stay empty
            os.fsync(self._tree.top)
            self._stored = data
            self._record = record.copy()
        elif self._has_file_inside():
            with contextlib.suppress(OSError):  # tasks must restart on a full disk too
                self._store_unseen(self._stored)

    def _store_unseen(self, data: bytes) -> bool:
        """Store a record outside the files of the volume; return False if there is no such place.

        A record that outranks the new one is removed last. So after a crash one of the two counts.
        """
        if self._tree.is_users_own:
            with closing_descriptor(os.open(self._top.parent, os.O_RDONLY)) as directory:
                write_record(directory, self._path_outside().name, data, like=os.fstat(directory))
            self._remove_file_inside()  # a restore has brought it
        elif self._set_attribute(data):
            os.fsync(self._tree.top)
            self._remove_file_inside()
            forget_beside(self._top)
        elif self._set_beside(data):
            self._remove_file_inside()
            self._remove_attribute()
        else:
            return False
        return True

    def _store_inside(self, data: bytes) -> None:
        write_record(self._tree.top, RECORD_FILE, data, like=os.fstat(self._tree.top))
        self._remove_attribute()

    def _path_outside(self) -> Path:
        """Return the path of the record for a user's own directory.

        Its name has a hash of that directory's path, as the volume may later take over another one.
        """
        directory = hashlib.sha256(bytes(self._top.readlink())).hexdigest()[:_HASH_DIGITS]
        return self._top.with_name(DIRECTORY_RECORD_PREFIX + directory)

    def _read_with_data(self) -> bytes:
        with contextlib.suppress(OSError):
            return os.getxattr(self._tree.top, RECORD_ATTRIBUTE)
        if self._has_file_inside():
            with self._tree.reading(RECORD_FILE) as file:
                return file.read(MOST_RECORD_BYTES)
        beside = record_beside(self._top)
        return beside.read_bytes() if beside else b""

    def _has_file_inside(self) -> bool:
        return self._tree.kind(RECORD_FILE) == "file"

    def _set_attribute(self, data: bytes) -> bool:
        if len(data) > _ATTRIBUTE_BYTES:
            return False
        try:
            os.setxattr(self._tree.top, RECORD_ATTRIBUTE, data)
        except OSError:
            return False
        return True

    def _set_beside(self, data: bytes) -> bool:
        try:
            write_beside(self._top, data, is_new=self._has_file_inside())
        except OSError:
            return False
        return True

    def _remove_file_inside(self) -> None:
        with contextlib.suppress(OSError):
            os.unlink(RECORD_FILE, dir_fd=self._tree.top)

    def _remove_attribute(self) -> None:
        with contextlib.suppress(OSError):
            os.removexattr(self._tree.top, RECORD_ATTRIBUTE)


def forget_deliveries(top: Path) -> None:
    """Drop the record of a user's own directory, whose files are replaced by others."""
    for stored in top.parent.glob(f"{DIRECTORY_RECORD_PREFIX}*"):
        stored.unlink()
