"""Finds the files that the processes of this host can write to without opening them again."""

import contextlib
import os
import re
import stat
from typing import Final, NamedTuple

from cluster.system.durable_files import closing_descriptor

# A line of maps has "rw-s", an offset, a device and an inode. A fixed beginning is quickly found.
_SHARED_MAPPING: Final = re.compile(rb"s (?<=([-w])[-x]s )[0-9a-f]+ \S+ (\d+) ")
_INODE: Final = re.compile(rb"^ino:\s+(\d+)", re.MULTILINE)


class OpenFiles(NamedTuple):
    """Inodes of any file system: one of another disk only costs a needless look at a file.

    Attributes:
        writable: files that are open for writing, or have a shared mapping, which may become so.
        mapped: those that can be written through memory now, which sets no new time.
    """

    writable: set[int]
    mapped: set[int]


def find_open_files() -> OpenFiles:
    """Look at all processes."""
    files = OpenFiles(set(), set())
    for process_id in _process_ids():
        with contextlib.suppress(OSError):  # the process has ended
            # Descriptors come first, as a file may be mapped and closed meanwhile.
            files.writable.update(_written_inodes(b"/proc/" + process_id))
        with contextlib.suppress(OSError):
            maps = _read(b"/proc/%b/maps" % process_id)
            for permission, inode in _SHARED_MAPPING.findall(maps):
                files.writable.add(int(inode))
                if permission == b"w":
                    files.mapped.add(int(inode))
    return files


def _process_ids() -> list[bytes]:
    return list(filter(bytes.isdigit, os.listdir(b"/proc")))  # noqa: PTH208 - for speed


def _written_inodes(process: bytes) -> list[int]:
    inodes = []
    with closing_descriptor(os.open(process + b"/fd", os.O_RDONLY)) as links:
        for number in os.listdir(links):  # noqa: PTH208
            try:
                path = os.readlink(number, dir_fd=links)
                if path[0] != "/" or path == "/dev/null":  # such as a socket
                    continue
                if os.lstat(number, dir_fd=links).st_mode & stat.S_IWUSR:
                    # A status may wait for a server that is gone, and Linux 5.14 tells the inode.
                    told = _INODE.search(_read(b"%b/fdinfo/%b" % (process, number.encode())))
                    inodes.append(int(told[1]) if told else os.stat(number, dir_fd=links).st_ino)
            except OSError:  # it was closed
                continue
    return inodes


def _read(path: bytes) -> bytes:
    with open(path, "rb", buffering=0) as file:  # noqa: PTH123
        return file.readall()
