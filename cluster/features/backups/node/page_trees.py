"""Makes a directory from the entries of a backup's `pages`.

The entries may come from another node, so files are only created through `closed_directory`. Large
files are left out: `large_files` creates them before.
"""

import contextlib
import os
import stat
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from cluster.features.backups.node.pages import Entry
from cluster.features.volumes.node.confinement import closed_directory, path_of
from cluster.features.volumes.node.file_contents import clone
from cluster.system.durable_files import closing_descriptor, pwrite_all

_BATCH_BYTES: Final = 4 * 1024 * 1024
_BYTES_PER_ENTRY: Final = 4096  # so that a batch of empty files also ends soon
_HOLE_BYTES: Final = 4096
_HOLE: Final = bytes(_HOLE_BYTES)


class TreeWriter:
    """Fills one directory; its methods block, and may raise `OSError`."""

    def __init__(self, root: Path) -> None:
        """Write to a directory that has nothing but large files."""
        self._root = root
        self._open: list[Entry] = []  # the directories that may get more, the outermost first

    def add(self, items: Iterable[tuple[Entry, bytes | Path]]) -> None:
        """Create the next entries, each with its data or with the file that has that."""
        with self._closed() as root:
            for entry, content in items:
                while self._open and not entry.name.startswith(self._open[-1].name + b"/"):
                    self._finish_directory(root)
                self._create(root, entry, content)

    def finish(self) -> None:
        """Give the last directories their attributes."""
        with self._closed() as root:
            while self._open:
                self._finish_directory(root)

    @contextlib.contextmanager
    def _closed(self) -> Iterator[bytes]:
        """Each call has a descriptor of its own, as its thread may outlive the step."""
        with closed_directory(self._root) as directory:
            yield os.fsencode(path_of(directory)) + b"/"

    def _finish_directory(self, root: bytes) -> None:
        entry = self._open.pop()
        set_attributes(root + entry.name, entry)

    def _create(self, root: bytes, entry: Entry, content: bytes | Path) -> None:
        path = root + entry.name
        if entry.is_large:
            return
        if stat.S_ISDIR(entry.mode):
            with contextlib.suppress(FileExistsError):  # the top, or it has a large file
                os.mkdir(path, 0o700)  # noqa: PTH102 - names are bytes
            self._open.append(entry)
            return
        if entry.first:
            os.link(root + entry.first, path, follow_symlinks=False)
            return
        if stat.S_ISREG(entry.mode):
            write_file(path, content)
        elif stat.S_ISLNK(entry.mode):
            os.symlink(entry.content, path)  # noqa: PTH211
        else:
            os.mknod(path, entry.mode, entry.device)
        set_attributes(path, entry)


def batches[T](items: Iterable[tuple[Entry, T]]) -> Iterator[list[tuple[Entry, T]]]:
    """Divide work on entries into parts that fit into the memory, and that end soon."""
    batch = []
    size_bytes = 0
    for entry, content in items:
        batch.append((entry, content))
        size_bytes += _BYTES_PER_ENTRY + sum(len(value) for _, value in entry.attributes)
        if entry.has_data:
            size_bytes += entry.size
        if size_bytes >= _BATCH_BYTES:
            yield batch
            batch = []
            size_bytes = 0
    if batch:
        yield batch


def write_file(path: bytes | str, content: bytes | Path) -> None:
    """Create a small file, with holes for its zeros; on XFS or btrfs, a copy shares the blocks."""
    with closing_descriptor(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)) as file:
        if isinstance(content, Path):
            with content.open("rb", buffering=0) as original:
                if clone(original.fileno(), file):
                    return
                content = original.readall()
        data = memoryview(content)
        start = 0
        for offset in range(0, len(content), _HOLE_BYTES):
            if content.startswith(_HOLE, offset):
                pwrite_all(file, data[start:offset], start)
                start = offset + _HOLE_BYTES
        pwrite_all(file, data[start:], start)
        if start and start == len(content):
            os.ftruncate(file, start)


def set_attributes(path: bytes, entry: Entry) -> None:
    """Give a file the owner, mode, time and extended attributes of its entry."""
    os.lchown(path, entry.uid, entry.gid)  # first, as it removes capabilities
    wanted = dict(entry.attributes)
    for inherited in map(os.fsencode, os.listxattr(path, follow_symlinks=False)):
        if inherited not in wanted:
            os.removexattr(path, inherited, follow_symlinks=False)
    for key, value in wanted.items():
        os.setxattr(path, key, value, follow_symlinks=False)
    if not stat.S_ISLNK(entry.mode):
        os.chmod(path, stat.S_IMODE(entry.mode))  # noqa: PTH101 - names are bytes
    os.utime(path, ns=(entry.mtime_ns, entry.mtime_ns), follow_symlinks=False)
