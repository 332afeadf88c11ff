"""Has the kernel tell which entries of some directories are changed or opened, for `mirror_walk`.

This uses fanotify(7) with a mark on each directory. Unlike the watches of inotify, these marks use
up no limit that containers need, and repeated writes to a file make one event. A write through
memory or by asynchronous I/O makes no event at all, so the opening of a file is reported too, and
`open_files` finds the files that were open before.
"""

import errno
import os
import stat
import struct
from collections import defaultdict
from collections.abc import Iterator
from threading import Event, Lock, Thread
from typing import Final, NamedTuple

from cluster.system import libc
from cluster.system.durable_files import closing_descriptor

MAX_DIRECTORIES: Final = 200_000
MEMORY_PER_DIRECTORY_BYTES: Final = 16 * 1024
"""A mark keeps about 1 KiB in the kernel, so those of a volume take a sixteenth of the memory."""

MAX_EVENTS: Final = 100_000
"""Looking at more entries one by one is no quicker than a walk through a large volume."""

_READ_EVERY_S: Final = 0.05  # the kernel's queue has room for 16,384 events
_READ_BYTES: Final = 64 * 1024

_LOCAL_FILE_SYSTEMS: Final = frozenset({0xEF53, 0x58465342, 0x9123683E, 0x01021994})
"""ext4, XFS, btrfs and tmpfs in statfs(2). Others may change without this kernel's knowledge."""

# <linux/fanotify.h>
_CLOEXEC_NONBLOCK: Final = 0x1 | 0x2
_UNLIMITED_MARKS: Final = 0x20
_REPORT_HANDLES_AND_NAMES: Final = 0x200 | 0x400 | 0x800
_MODIFY_ATTRIB_CLOSE_WRITE: Final = 0x2 | 0x4 | 0x8
_OPEN: Final = 0x20
_MOVE_CREATE_DELETE: Final = 0x40 | 0x80 | 0x100 | 0x200
_OVERFLOW: Final = 0x4000
_ON_CHILD: Final = 0x08000000
_ON_DIRECTORY: Final = 0x40000000
_ON_FILE: Final = _MODIFY_ATTRIB_CLOSE_WRITE | _OPEN
_WANTED: Final = _ON_FILE | _MOVE_CREATE_DELETE | _ON_CHILD | _ON_DIRECTORY
_EVENT: Final = struct.Struct("=I2xHQ4xi")  # its length, that of this head, mask, process
_RECORD: Final = struct.Struct("=BxH8xI")  # kind, its length, that of the handle's content
_HANDLE_OFFSET: Final = 12
_HANDLE_HEAD_BYTES: Final = 8
_OF_FILE: Final = 1
_OF_DIRECTORY_AND_NAME: Final = 2


class Events(NamedTuple):
    """What has happened in the watched directories.

    Attributes:
        entries: the names in each directory; none if only the directory itself has changed.
        files: by inode, the handles of the files that were changed or opened, and still exist. One
            may have lost the name of its event since, and have another that no event names.
    """

    entries: defaultdict[bytes, set[bytes]]
    files: dict[int, bytes]


class Watch:
    """Collects the events of directories on one file system, in a thread, until it is closed.

    Attributes:
        is_complete: no directory was refused, and no event was lost.
    """

    def __init__(self, top: int) -> None:
        """Begin without directories; `top` is an open directory of the file system.

        Raises:
            OSError: the kernel cannot tell all changes there.
        """
        if libc.file_system_type(top) not in _LOCAL_FILE_SYSTEMS:
            raise OSError("the file system is not known to report all changes")
        flags = _CLOEXEC_NONBLOCK | _UNLIMITED_MARKS | _REPORT_HANDLES_AND_NAMES
        memory_bytes = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
        self.is_complete = True
        self._max_directories = min(MAX_DIRECTORIES, memory_bytes // MEMORY_PER_DIRECTORY_BYTES)
        self._device = os.fstat(top).st_dev
        self._group = libc.fanotify_init(flags)
        self._directories: dict[int, bytes] = {}  # names by inode
        self._entries: set[tuple[bytes, bytes]] = set()  # the handle of a directory, and a name
        self._files: set[bytes] = set()  # handles
        self._reading = Lock()
        self._is_closed = Event()
        Thread(target=self._keep_reading, name="file events", daemon=True).start()

    def add(self, directory: int, name: bytes) -> os.stat_result:
        """Watch an open directory, and return its status since; events call it `name`.

        Raises:
            OSError: it cannot be watched.
        """
        libc.fanotify_mark(self._group, _WANTED, directory)
        status = os.fstat(directory)
        if status.st_dev != self._device:
            raise OSError("the volume has a subvolume")
        # An overlay makes such a directory. Older kernels report no writes to its upper files.
        if name.endswith(b"/work") and not stat.S_IMODE(status.st_mode):
            raise OSError("the volume has an overlay file system")
        if len(self._directories) >= self._max_directories:
            raise OSError("the volume has too many directories")
        self._directories[status.st_ino] = name
        return status

    def name_of(self, directory: os.stat_result) -> bytes | None:
        """Return the name under which a directory was last added."""
        return self._directories.get(directory.st_ino)

    def take(self, top: int) -> Events:
        """Return the events since the last call; `top` is an open directory of the file system."""
        with self._reading:
            self._read()
            entries = self._entries
            handles = self._files
            self._entries = set()
            self._files = set()
        events = Events(defaultdict(set), {})
        inodes = {handle: self._inode(top, handle) for handle in dict(entries)}
        for handle, entry in entries:
            if directory := self._directories.get(inodes[handle]):  # or else it was removed
                events.entries[directory].update({entry} - {b"."})
        for handle in handles:
            if inode := self._inode(top, handle):
                events.files[inode] = handle
        return events

    def repeat(self, handle: bytes) -> None:
        """Have the next `take` return a file again."""
        with self._reading:
            self._files.add(handle)

    def close(self) -> None:
        """Stop watching. The thread removes the marks, as the kernel takes a while for that."""
        self.is_complete = False
        self._is_closed.set()

    def _keep_reading(self) -> None:
        with closing_descriptor(self._group):
            while not self._is_closed.wait(_READ_EVERY_S):
                with self._reading:
                    self._read()

    def _read(self) -> None:
        """Empty the kernel's queue, or give up."""
        try:
            while self.is_complete:
                self._note(os.read(self._group, _READ_BYTES))
        except BlockingIOError:
            pass
        except OSError:
            self.is_complete = False

    def _note(self, events: bytes) -> None:
        own_id = os.getpid()
        offset = 0
        while offset < len(events):
            length, head_length, mask, process_id = _EVENT.unpack_from(events, offset)
            start = offset + head_length
            offset += length
            if mask == _OPEN | _ON_DIRECTORY or (mask == _OPEN and process_id == own_id):
                continue  # this process writes only in ways that make events
            for kind, handle, name in _records(events[start:offset]):
                if kind == _OF_DIRECTORY_AND_NAME:
                    self._entries.add((handle, name))
                elif kind == _OF_FILE and mask & _ON_FILE and not mask & _ON_DIRECTORY:
                    self._files.add(handle)
            if mask & _OVERFLOW or max(len(self._entries), len(self._files)) > MAX_EVENTS:
                self.is_complete = False

    def _inode(self, top: int, handle: bytes) -> int:
        """Return the inode of a handle; 0 if no name is left of it."""
        try:
            with closing_descriptor(libc.open_by_handle(top, handle)) as file:
                status = os.fstat(file)
        except OSError as error:
            if error.errno not in (errno.ESTALE, errno.ENOENT):
                self.is_complete = False
            return 0
        return status.st_ino if status.st_nlink else 0


def _records(data: bytes) -> Iterator[tuple[int, bytes, bytes]]:
    """Yield the kind, the handle and the name of each record that follows the head of an event."""
    while data:
        kind, length, content_length = _RECORD.unpack_from(data)
        end = _HANDLE_OFFSET + _HANDLE_HEAD_BYTES + content_length
        yield kind, data[_HANDLE_OFFSET:end], data[end:length].partition(b"\0")[0]
        data = data[length:]
