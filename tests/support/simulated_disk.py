"""A simulated disk for the unmodified storage code; it loses data that was not synced.

`with simulated_disks(rng):` replaces the operating system with `System` in the modules of
`cluster.replication` that access files; paths come from `SimulatedDisk.root`. A process that crashes
loses its locks and open files; the next one reads what it wrote. A power failure also loses data that was
not synced: some sectors of some writes may be on disk, in any order, and likewise the entries of
directories. After a failed sync the kernel marks the pages as clean: they can be read, and are never
written.
"""

import contextlib
import errno
import fcntl
import os
import random
from collections.abc import Callable, Iterator
from types import SimpleNamespace
from typing import Any, Final

from cluster.replication import data_keys, encryption, spare_segments, wal
from cluster.system import durable_files

STYLES: Final = ("nothing", "everything", "beginning", "some", "some")


class Died(BaseException):
    """The process ended in the middle of an operation on files."""


class SimulatedFile:
    """The content of a file in the page cache and on disk."""

    def __init__(self) -> None:
        self.content = bytearray()  # the written part; zeros follow up to the size
        self.size = 0
        self.durable = bytearray()
        self.durable_size = 0
        self.waiting: list[tuple[int, bytes]] = []  # writes; an offset of -1: a new size
        self.holder = -1  # of the lock

    def write(self, offset: int, data: bytes) -> None:
        if offset < 0:
            self.size = int.from_bytes(data, "big")
            del self.content[self.size :]
        else:
            if len(self.content) < offset:
                self.content.extend(bytes(offset - len(self.content)))
            self.content[offset : offset + len(data)] = data
            self.size = max(self.size, len(self.content))
        self.waiting.append((offset, data))

    def resize(self, size: int) -> None:
        self.write(-1, size.to_bytes(8, "big"))

    def sync(self) -> None:
        for offset, data in self.waiting:
            self._put(offset, data)
        self.waiting.clear()

    def fail_to_sync(self, rng: random.Random, sector_bytes: int) -> None:
        """Write some sectors and drop the others. A new size is still to be written."""
        self._write_some(rng, sector_bytes, [one for one in self.waiting if one[0] >= 0])
        self.waiting = [one for one in self.waiting if one[0] < 0]

    def lose_power(self, rng: random.Random, sector_bytes: int) -> None:
        self._write_some(rng, sector_bytes, self.waiting)
        self.waiting = []
        self.content = bytearray(self.durable)
        self.size = self.durable_size
        self.holder = -1

    def _write_some(
        self, rng: random.Random, sector_bytes: int, writes: list[tuple[int, bytes]]
    ) -> None:
        style = rng.choice(STYLES)
        chance = {"nothing": 0.0, "everything": 1.0}.get(style, rng.choice([0.1, 0.5, 0.9]))
        for offset, data in writes:
            if offset < 0:
                if rng.random() < chance:
                    self._put(offset, data)
                continue
            start = 0
            while start < len(data):
                end = min(len(data), start + sector_bytes - (offset + start) % sector_bytes)
                if rng.random() < chance:
                    self._put(offset + start, data[start:end])
                elif style == "beginning":
                    return
                start = end

    def _put(self, offset: int, data: bytes) -> None:
        if offset < 0:
            self.durable_size = int.from_bytes(data, "big")
            del self.durable[self.durable_size :]
            return
        if len(self.durable) < offset:
            self.durable.extend(bytes(offset - len(self.durable)))
        self.durable[offset : offset + len(data)] = data
        self.durable_size = max(self.durable_size, len(self.durable))


class SimulatedDirectory:
    """The entries of a directory in the page cache and on disk."""

    def __init__(self) -> None:
        self.entries: dict[str, Any] = {}
        self.durable: dict[str, Any] = {}
        self.waiting: list[tuple[str, str, Any]] = []  # removed name, new name, what it names

    def change(self, removed: str, added: str, node: Any) -> None:
        self._apply(self.entries, removed, added, node)
        self.waiting.append((removed, added, node))

    def sync(self) -> None:
        self.durable = dict(self.entries)
        self.waiting.clear()

    def lose_power(self, rng: random.Random, sector_bytes: int) -> None:
        style = rng.choice(STYLES)
        chance = {"nothing": 0.0, "everything": 1.0}.get(style, rng.choice([0.1, 0.5, 0.9]))
        for change in self.waiting:
            if rng.random() < chance:
                self._apply(self.durable, *change)
            elif style == "beginning":
                break
        self.waiting.clear()
        self.entries = dict(self.durable)
        for node in self.entries.values():
            node.lose_power(rng, sector_bytes)

    @staticmethod
    def _apply(entries: dict[str, Any], removed: str, added: str, node: Any) -> None:
        if removed:
            entries.pop(removed, None)
        if added:
            entries[added] = node


class SimulatedDisk:
    """The disk of one machine.

    Attributes:
        root: a directory that always exists.
        sync_fails: probability that a sync fails.
        is_full: files can neither be created nor grow.
        operations: number of changes so far.
    """

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.tree = SimulatedDirectory()
        self.root: Any = SimulatedPath(self, ())
        self.sector_bytes = rng.choice([64, 512, 4096])
        self.sync_fails = 0.0
        self.is_full = False
        self.operations = 0
        self._at: list[tuple[int, Callable[[], None]]] = []

    @property
    def is_hurt(self) -> bool:
        """Whether a fault may occur."""
        return bool(self.sync_fails or self.is_full or self._at)

    def after(self, operations: int, action: Callable[[], None]) -> None:
        """Run `action` after some more operations, as another thread would."""
        self._at.append((self.operations + operations, action))

    def die_after(self, operations: int) -> None:
        """Crash the process after some more operations."""

        def die() -> None:
            self.after(0, die)  # all later operations fail as well
            raise Died

        self.after(operations, die)

    def survive(self) -> None:
        """Cancel the planned actions."""
        self._at.clear()

    def restart(self, *, power_lost: bool) -> None:
        """End the process, optionally with a power failure."""
        self._at.clear()
        for number, opened in list(SYSTEM.opened.items()):
            if opened.disk is self:
                SYSTEM.close(number)
        if power_lost:
            self.tree.lose_power(self.rng, self.sector_bytes)

    def step(self, *, grows: bool = False) -> None:
        """Start an operation that changes the disk."""
        self.operations += 1
        if self._at:
            due = [item for item in self._at if item[0] < self.operations]
            self._at = [item for item in self._at if item[0] >= self.operations]
            for _, action in due:
                action()
        if grows and self.is_full:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def find(self, parts: tuple[str, ...]) -> Any:
        """Return the file or directory of a path.

        Raises:
            FileNotFoundError: it does not exist.
        """
        node: Any = self.tree
        try:
            for part in parts:
                node = node.entries[part]
        except KeyError:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), parts[-1]) from None
        return node


class SimulatedPath:
    """The part of `pathlib.Path` that the storage uses."""

    __slots__ = ("disk", "parts")

    def __init__(self, disk: SimulatedDisk, parts: tuple[str, ...]) -> None:
        self.disk = disk
        self.parts = parts

    def __truediv__(self, name: str) -> SimulatedPath:
        return SimulatedPath(self.disk, (*self.parts, name))

    def __str__(self) -> str:
        return "/" + "/".join(self.parts)

    def __lt__(self, other: SimulatedPath) -> bool:
        return self.parts < other.parts

    def __eq__(self, other: object) -> bool:
        return isinstance(other, SimulatedPath) and self.parts == other.parts

    def __hash__(self) -> int:
        return hash(self.parts)

    @property
    def name(self) -> str:
        return self.parts[-1]

    @property
    def stem(self) -> str:
        return self.name.rpartition(".")[0] or self.name

    @property
    def parent(self) -> SimulatedPath:
        return SimulatedPath(self.disk, self.parts[:-1])

    def with_name(self, name: str) -> SimulatedPath:
        return self.parent / name

    def glob(self, pattern: str) -> list[SimulatedPath]:
        assert pattern.startswith("*")
        try:
            names = self.disk.find(self.parts).entries
        except FileNotFoundError:
            return []
        return [self / name for name in names if name.endswith(pattern[1:])]

    def is_dir(self) -> bool:
        try:
            return isinstance(self.disk.find(self.parts), SimulatedDirectory)
        except FileNotFoundError:
            return False

    def mkdir(self, *, mode: int, parents: bool, exist_ok: bool) -> None:
        del mode, parents
        assert exist_ok
        if not self.is_dir():
            self.disk.step(grows=True)
            self.disk.find(self.parts[:-1]).change("", self.name, SimulatedDirectory())

    def unlink(self, *, missing_ok: bool = False) -> None:
        try:
            self.disk.find(self.parts)
        except FileNotFoundError:
            if missing_ok:
                return
            raise
        self.disk.step()
        self.disk.find(self.parts[:-1]).change(self.name, "", None)

    def rename(self, target: SimulatedPath) -> None:
        assert target.parts[:-1] == self.parts[:-1]
        node = self.disk.find(self.parts)
        self.disk.step()
        self.disk.find(self.parts[:-1]).change(self.name, target.name, node)

    def stat(self) -> SimpleNamespace:
        found = self.disk.find(self.parts)
        return SimpleNamespace(st_mode=0o100600, st_size=getattr(found, "size", 0))

    def read_bytes(self) -> bytes:
        found = self.disk.find(self.parts)
        return bytes(found.content).ljust(found.size, b"\0")

    def read_text(self, *, errors: str) -> str:
        return self.read_bytes().decode(errors=errors)

    def open(self, mode: str) -> contextlib.AbstractContextManager[OpenFile]:
        assert mode == "rb"
        return contextlib.closing(OpenFile(self, SYSTEM.open(self, os.O_RDONLY)))


class OpenFile:
    """The result of `open(path, "rb")`."""

    def __init__(self, path: SimulatedPath, descriptor: int) -> None:
        self._content = path.read_bytes()
        self._descriptor = descriptor

    def fileno(self) -> int:
        return self._descriptor

    def seek(self, offset: int) -> None:
        assert offset == 0

    def read(self, count: int) -> bytes:
        return self._content[:count]

    def close(self) -> None:
        SYSTEM.close(self._descriptor)


class Opened:
    """An open file description."""

    def __init__(self, disk: SimulatedDisk, node: Any) -> None:
        self.disk = disk
        self.node = node
        self.position = 0


class System:
    """Replaces the modules `os`, `fcntl` and `secrets`."""

    O_RDONLY, O_WRONLY, O_RDWR = os.O_RDONLY, os.O_WRONLY, os.O_RDWR
    O_CREAT, O_EXCL, O_TRUNC = os.O_CREAT, os.O_EXCL, os.O_TRUNC
    O_CLOEXEC, O_DIRECTORY = os.O_CLOEXEC, os.O_DIRECTORY
    SEEK_DATA, SEEK_HOLE = os.SEEK_DATA, os.SEEK_HOLE
    LOCK_EX, LOCK_NB = fcntl.LOCK_EX, fcntl.LOCK_NB

    def __init__(self) -> None:
        self.opened: dict[int, Opened] = {}
        self.rng = random.Random(0)
        self._next = 0

    def open(self, path: SimulatedPath, flags: int, mode: int = 0) -> int:
        assert flags & os.O_CREAT == 0 or mode == 0o600
        disk = path.disk
        try:
            node = disk.find(path.parts)
            if flags & os.O_EXCL:
                raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST))
        except FileNotFoundError:
            if not flags & os.O_CREAT:
                raise
            disk.step(grows=True)
            node = SimulatedFile()
            disk.find(path.parts[:-1]).change("", path.name, node)
        if flags & os.O_TRUNC and node.size:
            disk.step()
            node.resize(0)
        self._next += 1
        self.opened[self._next] = Opened(disk, node)
        return self._next

    def close(self, descriptor: int) -> None:
        opened = self.opened.pop(descriptor, None)
        if opened is not None and getattr(opened.node, "holder", -1) == descriptor:
            opened.node.holder = -1

    def write(self, descriptor: int, data: bytes) -> int:
        opened = self.opened[descriptor]
        opened.disk.step(grows=True)
        opened.node.write(opened.position, bytes(data))
        opened.position += len(data)
        return len(data)

    def pwrite(self, descriptor: int, data: bytes, offset: int) -> int:
        opened = self.opened[descriptor]
        opened.disk.step(grows=offset + len(data) > opened.node.size)
        opened.node.write(offset, bytes(data))
        return len(data)

    def pread(self, descriptor: int, count: int, offset: int) -> bytes:
        return bytes(self.opened[descriptor].node.content[offset : offset + count])

    def ftruncate(self, descriptor: int, size: int) -> None:
        opened = self.opened[descriptor]
        opened.disk.step()
        opened.node.resize(size)

    def posix_fallocate(self, descriptor: int, offset: int, length: int) -> None:
        opened = self.opened[descriptor]
        opened.disk.step(grows=True)
        opened.node.resize(max(opened.node.size, offset + length))

    def fsync(self, descriptor: int) -> None:
        opened = self.opened[descriptor]
        disk, node = opened.disk, opened.node
        disk.step()
        if disk.sync_fails and disk.rng.random() < disk.sync_fails:
            if isinstance(node, SimulatedFile):
                node.fail_to_sync(disk.rng, disk.sector_bytes)
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        node.sync()

    fdatasync = fsync

    def lseek(self, descriptor: int, offset: int, whence: int) -> int:
        written = len(self.opened[descriptor].node.content)
        if whence == os.SEEK_HOLE:
            return written
        if offset >= written:
            raise OSError(errno.ENXIO, os.strerror(errno.ENXIO))
        return offset

    def flock(self, descriptor: int, operation: int) -> None:
        del operation
        node = self.opened[descriptor].node
        if node.holder >= 0:
            raise BlockingIOError(errno.EWOULDBLOCK, os.strerror(errno.EWOULDBLOCK))
        node.holder = descriptor

    def getpid(self) -> int:
        return 1

    def urandom(self, count: int) -> bytes:
        return self.rng.randbytes(count)

    token_bytes = urandom


SYSTEM: Final = System()
_PLACES: Final = (
    *((module, "os") for module in (durable_files, wal, spare_segments, encryption)),
    (durable_files, "fcntl"),
    (data_keys, "secrets"),
)


@contextlib.contextmanager
def simulated_disks(rng: random.Random) -> Iterator[None]:
    """Run the storage on simulated disks; salts and keys come from `rng`."""
    real = [(module, name, getattr(module, name)) for module, name in _PLACES]
    SYSTEM.rng = rng
    try:
        for module, name in _PLACES:
            setattr(module, name, SYSTEM)
        yield
    finally:
        SYSTEM.opened.clear()
        for module, name, was in real:
            setattr(module, name, was)
