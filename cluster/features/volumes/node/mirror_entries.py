"""Makes single files, links and directories of a mirror equal to those of its volume.

A *mirror* is a local snapshot beside a volume (`mirror`). `mirror_walk` says which entries need
this, and `file_contents` finds the changed parts of a large file. What is equal already is not
touched, as a backup reads every file of the mirror that has a new change time.
"""

import contextlib
import errno
import os
import stat
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from cluster.errors import DiskFull
from cluster.features.volumes.node import extents, files
from cluster.features.volumes.node.blocks import Blocks
from cluster.features.volumes.node.file_contents import FileUpdate, Maps, clone, opened
from cluster.features.volumes.node.mirror_memory import Memory
from cluster.features.volumes.node.mirror_patches import Changes, Patch
from cluster.system.durable_files import pwrite_all

LARGE_BYTES: Final = 1024 * 1024
"""A smaller file is cloned whole, and is not followed when it is renamed."""

REMOVED: Final = "removed"
"""Beside the mirror's files: directories that updates have only moved out of it, to save time."""

_TINY_BYTES: Final = 64 * 1024  # such a file is read at once, without a search for its holes
_STAT_BLOCK_BYTES: Final = 512
_ROOM_CHECK_FILES: Final = 16  # so many tiny files take 1 MiB at most


class Original(NamedTuple):
    """An entry of the volume: its name in the mirror, its path, and what was seen of it."""

    name: bytes
    path: bytes
    status: os.stat_result
    key: int


class Manner(NamedTuple):
    """How an update is done.

    Attributes:
        recent_ns: a file that has changed since may change again without getting a new time.
        is_move: writes reach the disk in portions while the containers run.
        notes_changes: the blocks that change are noted as patches.
    """

    is_quiet: bool
    recent_ns: int
    can_clone: bool
    is_move: bool
    notes_changes: bool


class Entries:
    """Changes a mirror, for one update.

    Attributes:
        check_wanted: raises if the update is to end.
        edits: how many files it has copied or linked, which may change their directory's time.
        repeated_bytes: how much of the reading the next update must repeat.
        spared_bytes: how much of it the next update is spared.
    """

    def __init__(
        self, directory: bytes, memory: Memory, manner: Manner, check_wanted: Callable[[], None]
    ) -> None:
        """Work on the mirror whose own directory has the closed path `directory`."""
        self.manner = manner
        self.check_wanted = check_wanted
        self.changes = Changes([], {})
        self.edits = 0
        self.repeated_bytes = 0
        self.spared_bytes = 0
        self._mirror = directory + b"/files/"
        self._directory = Path(os.fsdecode(directory))
        self._memory = memory
        self._known_maps = memory.maps
        memory.maps = {}  # until the update has ended
        self._maps: dict[int, Maps] = {}
        self._cloned_in_parts: list[bytes] = []
        self._tiny_files = 0

    def finish(self, volume: bytes) -> None:
        """Keep the maps, and write out what containers have changed, or the pause would wait."""
        self._memory.maps = self._maps
        for name in () if self.manner.is_quiet else self._cloned_in_parts:
            with contextlib.suppress(OSError), opened(volume + b"/" + name, os.O_RDONLY) as file:
                extents.flush(file)

    def status(self, name: bytes) -> os.stat_result | None:
        """Return the status of what the mirror has under a name."""
        try:
            return os.lstat(self._mirror + name)
        except FileNotFoundError:
            return None

    def listed(self, name: bytes) -> Iterator[bytes]:
        """Yield the entries of a directory of the mirror."""
        with os.scandir(self._mirror + name) as found:
            for entry in found:
                yield entry.name

    def make_directory(self, name: bytes) -> None:
        """Let the mirror have a directory under a name."""
        mirrored = self.status(name)
        if mirrored is None or not stat.S_ISDIR(mirrored.st_mode):
            self.remove(name)
            os.mkdir(self._mirror + name, 0o700)  # noqa: PTH102 - names are bytes

    def link(self, name: bytes, first: bytes) -> None:
        """Let a name be a hard link to a file of the mirror."""
        mirrored = self.status(name)
        if mirrored is None or not os.path.samestat(mirrored, os.lstat(self._mirror + first)):
            self.edits += 1
            self.remove(name, is_replaced=True)
            os.link(self._mirror + first, self._mirror + name, follow_symlinks=False)

    def remove(self, name: bytes, *, is_replaced: bool = False) -> bool:
        """Remove what the mirror has under a name; return whether it had something."""
        mirrored = self.status(name)
        if mirrored is None:
            return False
        if stat.S_ISDIR(mirrored.st_mode):  # `Mirror.tidy` deletes it after the pause
            self._memory.doubted.add(name)
            removed = self._directory / REMOVED
            removed.mkdir(exist_ok=True)
            os.rename(self._mirror + name, removed / str(mirrored.st_ino))  # noqa: PTH104
            return True
        os.unlink(self._mirror + name)  # noqa: PTH108
        if is_replaced and self.manner.notes_changes:  # rsync might take the new file for the old
            self.changes.blocks[name] = None
        return True

    def follow_renames(self, gone: Sequence[bytes], new: Sequence[Original]) -> None:
        """Rename large files of a directory that look renamed, such as the logs of a database.

        They are compared afterwards, so a wrong guess costs nothing.
        """
        large: dict[tuple[int, int], list[bytes]] = {}
        for name in gone if new else ():
            mirrored = self.status(name)
            if mirrored and stat.S_ISREG(mirrored.st_mode) and mirrored.st_size >= LARGE_BYTES:
                large.setdefault((mirrored.st_size, mirrored.st_mtime_ns), []).append(name)
        for name, _, status, _ in new:
            if alike := large.get((status.st_size, status.st_mtime_ns)):
                former = alike.pop()
                os.rename(self._mirror + former, self._mirror + name)  # noqa: PTH104
                if self.manner.notes_changes:  # before that, the target of a move has no files
                    self.changes.renames.append(Patch(name, former=former))

    def copy(self, original: Original, *, is_mapped: bool) -> None:
        """Make the mirror's file, link or device equal to the volume's, with its attributes."""
        self.check_wanted()
        self.edits += 1
        name, source, status, _ = original
        target = self._mirror + name
        mirrored = self.status(name)
        is_new = mirrored is None or not _can_stay(original, target, mirrored)
        if is_new and mirrored is not None:
            self.remove(name, is_replaced=True)
        if stat.S_ISREG(status.st_mode):
            self._copy_file(original, is_new=is_new, is_mapped=is_mapped)
            return
        if is_new and stat.S_ISLNK(status.st_mode):
            os.symlink(os.readlink(source), target)  # noqa: PTH115, PTH211
        elif is_new:
            os.mknod(target, status.st_mode, status.st_rdev)
        self.set_attributes(original)

    def set_attributes(self, original: Original) -> None:
        """Give an entry of the mirror the owner, mode, time and attributes of the volume's."""
        _set_attributes(original.path, self._mirror + original.name, original.status)

    def _copy_file(self, original: Original, *, is_new: bool, is_mapped: bool) -> None:
        name, path, status, _ = original
        # With fs.protected_regular, O_CREAT fails on others' files in a sticky directory.
        creation = os.O_CREAT | os.O_EXCL if is_new else 0
        with opened(path, os.O_RDONLY | os.O_NOATIME) as source:
            found = os.fstat(source)  # ext4 reuses the number of an inode at once
            if not (os.path.samestat(status, found) and stat.S_ISREG(found.st_mode)):
                raise FileNotFoundError(errno.ENOENT, "replaced meanwhile", path)
            with opened(self._mirror + name, os.O_RDWR | creation) as copy:
                if is_new:  # it may have the inode of a file that was removed
                    self._forget(copy)
                if is_new and status.st_size <= _TINY_BYTES and not self.manner.can_clone:
                    self._copy_tiny(source, copy, status.st_size)
                else:
                    self._copy_content(original, source, copy, is_new=is_new, is_mapped=is_mapped)
                _set_attributes(source, copy, status)

    def _copy_tiny(self, source: int, copy: int, size: int) -> None:
        """Fill a new file in few calls, as volumes have such files by the million."""
        if self._tiny_files % _ROOM_CHECK_FILES == 0:
            self._check_room()
        self._tiny_files += 1
        data = os.pread(source, size, 0).rstrip(b"\0")
        pwrite_all(copy, data, 0)
        if len(data) < size:
            os.ftruncate(copy, size)

    def _copy_content(
        self, original: Original, source: int, copy: int, *, is_new: bool, is_mapped: bool
    ) -> None:
        """Give an open file of the mirror the content of its original, in the cheapest way."""
        manner = self.manner
        size = original.status.st_size
        written: Blocks = []
        is_patched = manner.notes_changes and not is_new
        if is_patched:
            self.changes.blocks[original.name] = written
        clones = manner.can_clone and not is_patched
        clones_parts = clones and size >= LARGE_BYTES and extents.is_on_xfs(copy)
        if clones and not clones_parts:
            if not is_new and size < LARGE_BYTES and _is_equal(source, copy, size):
                return
            self._forget(copy)
            os.ftruncate(copy, 0)
            if clone(source, copy):
                return
        inode = os.fstat(copy).st_ino
        self._resize(copy, size)
        update = FileUpdate(source, copy, written, self.check_wanted, self._check_room)
        try:
            if clones_parts:
                known = self._known_maps.pop(inode, {})
                self._maps[inode] = update.clone_differences(known, is_last=manner.is_quiet)
                self._cloned_in_parts.append(original.name)
            else:
                syncs = manner.is_move and not manner.is_quiet
                update.write_differences(is_new=is_new, syncs=syncs)
                self._count_reading(source, written, is_mapped=is_mapped)
        finally:
            self._memory.note(inode, written)

    def _count_reading(self, source: int, written: Blocks, *, is_mapped: bool) -> None:
        """Count how much of the work on a file the next update must repeat, or is spared."""
        status = os.fstat(source)
        read_bytes = status.st_blocks * _STAT_BLOCK_BYTES
        spared_bytes = read_bytes
        if status.st_ctime_ns >= self.manner.recent_ns or is_mapped:
            spared_bytes = min(read_bytes, sum(length for _, length in written))
        self.spared_bytes += spared_bytes
        self.repeated_bytes += read_bytes - spared_bytes

    def _resize(self, copy: int, size: int) -> None:
        before = os.fstat(copy)
        if before.st_size == size:
            return
        shorter, longer = sorted((before.st_size, size))
        self._memory.note(before.st_ino, [(shorter, longer - shorter)])
        self._known_maps.pop(before.st_ino, None)
        os.ftruncate(copy, size)

    def _forget(self, copy: int) -> None:
        """Note that nothing is known about the content of an open file of the mirror."""
        inode = os.fstat(copy).st_ino
        self._memory.note(inode, None)
        self._known_maps.pop(inode, None)
        self._maps.pop(inode, None)

    def _check_room(self) -> None:
        if not files.room_at(self._directory):
            raise DiskFull(
                "the disk has no room for a mirror of the volume",
                "free disk space, or use --no-mirror",
            )


def _can_stay(original: Original, target: bytes, mirrored: os.stat_result) -> bool:
    """Whether an entry of the mirror can be changed in place into the volume's."""
    status = original.status
    if mirrored.st_nlink > 1 or stat.S_IFMT(mirrored.st_mode) != stat.S_IFMT(status.st_mode):
        return False
    if stat.S_ISLNK(status.st_mode):
        return os.readlink(original.path) == os.readlink(target)  # noqa: PTH115
    return mirrored.st_rdev == status.st_rdev


def _is_equal(source: int, copy: int, size: int) -> bool:
    return os.pread(source, size + 1, 0) == os.pread(copy, size + 1, 0)


def _set_attributes(source: bytes | int, target: bytes | int, status: os.stat_result) -> None:
    """Copy attributes between two open files, or between two paths, which may be links."""
    follows = isinstance(target, int)  # Python refuses a descriptor otherwise
    mirrored = os.stat(target, follow_symlinks=follows)  # noqa: PTH116
    is_owned = (mirrored.st_uid, mirrored.st_gid) == (status.st_uid, status.st_gid)
    if not is_owned:  # first, as it removes capabilities and the set-user-ID bit
        os.chown(target, status.st_uid, status.st_gid, follow_symlinks=follows)
    wanted = _extended_attributes(source)
    present = _extended_attributes(target)
    if wanted != present:
        for key in present.keys() - wanted.keys():
            os.removexattr(target, key, follow_symlinks=follows)
        for key, value in wanted.items() - present.items():
            os.setxattr(target, key, value, follow_symlinks=follows)
    is_same = is_owned and wanted == present and mirrored.st_mode == status.st_mode
    if not (is_same or stat.S_ISLNK(status.st_mode)):
        os.chmod(target, stat.S_IMODE(status.st_mode))  # noqa: PTH101
    if mirrored.st_mtime_ns != status.st_mtime_ns:
        os.utime(target, ns=(status.st_atime_ns, status.st_mtime_ns), follow_symlinks=follows)


def _extended_attributes(file: bytes | int) -> dict[str, bytes]:
    follows = isinstance(file, int)
    names = os.listxattr(file, follow_symlinks=follows)
    return {name: os.getxattr(file, name, follow_symlinks=follows) for name in names}
