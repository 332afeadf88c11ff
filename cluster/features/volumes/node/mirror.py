"""Keeps a mirror of a volume, a local snapshot on the same disk, and updates it quickly.

A step updates the mirror while containers run, and once more while they are paused or stopped. In
that last update the volume is *quiet* (nothing writes to it), so the mirror is consistent. An
update finds the files that may have changed, and `file_contents` clones or writes their changes.

A backup asks the mirror which blocks have changed since the last one. For a move it notes the
blocks of each update, and `apply_patches` writes them into the data on the target node. rsync does
all the rest, but would read each such file three times more to find them.

A record of deliveries that lies beside the volume is a file of its mirror (`delivery_records`).
"""

import contextlib
import errno
import os
import re
import stat
import tempfile
from collections.abc import Iterator
from contextlib import AbstractContextManager
from functools import partial
from pathlib import Path
from threading import Event, Lock
from typing import Final

import msgspec

from cluster.engine.delivery_records import record_to_carry
from cluster.engine.directory_trees import remove_tree
from cluster.engine.volume_directory import mark_of
from cluster.errors import RUN_AGAIN, DiskFull, FailedPrecondition, Unavailable
from cluster.features.volumes.node import extents, files
from cluster.features.volumes.node.blocks import Blocks, joined
from cluster.features.volumes.node.confinement import check_mounts, closed_directory, path_of
from cluster.features.volumes.node.file_contents import FileUpdate, Maps, clone, write_all
from cluster.model.units import SECOND_NS
from cluster.system.durable_files import closing_descriptor
from stack.engine_api.volume_markers import RECORD_FILE

_CHUNK_BYTES: Final = 1024 * 1024
_STAT_BLOCK_BYTES: Final = 512

LARGE_BYTES: Final = 1024 * 1024
"""A smaller file is cloned whole, and is not followed when it is renamed."""

SLOW_READING_BYTES: Final = 256 * 1024 * 1024
"""Comparing so much takes a tenth of a second or more."""

RECENT_NS: Final = 5 * SECOND_NS
"""A file that changed so shortly before it was read is read again by the next update.

Times of files are coarse, and a write sets them before its data is there.
"""

MAX_CHANGED_NAMES: Final = 100_000
"""More changed names are not kept: a walk through the mirror costs little beside so many copies."""

_CHANGED_MEANWHILE: Final = frozenset(
    {errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.EINVAL, errno.ENODATA, errno.ENXIO}
    | {errno.EACCES, errno.EAGAIN, errno.ESTALE}  # a device, a file lease, a removed directory
    | {errno.EPERM, errno.EOPNOTSUPP}  # attributes of a file of another kind
)
_SHARED_MAPPING: Final = re.compile(rb"^\S+ .w.s \S+ \S+ (\d+) ", re.MULTILINE)
_REMOVED: Final = -1
_RECORD: Final = os.fsencode(RECORD_FILE)


class Patch(msgspec.Struct, array_like=True, frozen=True):
    """New data for a file by offset, with its new size and time.

    A patch with `former` renames the file of that name to `name`. Any other patch without a size
    removes the file.
    """

    name: bytes
    size: int = _REMOVED
    mtime_ns: int = 0
    blocks: list[tuple[int, bytes]] = []
    former: bytes = b""


class _Memory:
    """What the updates of a mirror pass on to the next one. Files go by their inode in the mirror.

    Attributes:
        unchanged: a hash for each file that need not be looked at: volumes may have millions.
        maps: those of the large files on XFS that the last update has looked at.
        written: the blocks that have changed since `Mirror.take_changes`, or None for a file that
            may differ anywhere. Nothing is noted until that is first called.
        names: those that have changed since `Mirror.take_changed_names`; None if any may have.
    """

    def __init__(self) -> None:
        self.unchanged: set[int] = set()
        self.maps: dict[int, Maps] = {}
        self.written: dict[int, Blocks | None] | None = None
        self.names: set[bytes] | None = None

    def note_name(self, name: bytes) -> None:
        """Add to the names that have changed."""
        if self.names is None:
            return
        self.names.update((name, name.rpartition(b"/")[0] or name))
        if len(self.names) > MAX_CHANGED_NAMES:
            self.names = None

    def note(self, inode: int, blocks: Blocks | None) -> None:
        """Add to the blocks of a file that have changed."""
        if self.written is None:
            return
        before = self.written.get(inode, [])
        if before is None or blocks is None:
            self.written[inode] = None
        else:
            self.written[inode] = joined(before + blocks)


class Mirror:
    """The mirror of one volume; its methods block.

    Attributes:
        has_mostly_compared: the last update has spent its time on the unchanged blocks of files
            that are still being written. The next one reads them again, and will be no quicker.
        is_settled: the last update has met only files and directories whose times can be trusted.
        is_unchanged: it has also found them all as the update before it did. So the mirror shows
            the volume as it was at any moment between the two.
    """

    def __init__(self, root: Path, directory: Path, *, notes_changes: bool) -> None:
        """Mirror the volume in `root` in `directory` beside it; nothing is done yet."""
        self.files = directory / "files"
        self.mark = mark_of(root)
        self.has_mostly_compared = False
        self.is_settled = False
        self.is_unchanged = False
        self._root = root
        self._directory = directory
        self._notes_changes = notes_changes
        self._memory = _Memory()
        self._changes: dict[bytes, Blocks | None] = {}
        self._renames: list[Patch] = []
        self._busy = Lock()
        self._is_removed = Event()

    def update(self, *, is_quiet: bool) -> None:
        """Make the mirror equal to the volume.

        Unless the volume `is_quiet`, files that change during the update may be skipped.

        Raises:
            FailedPrecondition: the disk has no room, or something is mounted in the volume.
            Unavailable: the mirror was removed meanwhile.
            OSError: a file cannot be read or written.
        """
        with self._busy:
            _check_not_removed(self._is_removed)
            check_mounts(self._root)
            self._directory.mkdir(mode=0o700, exist_ok=True)
            if not self.files.exists():
                self._memory.unchanged = set()
                self._memory.names = None
                self.files.mkdir()
            before = self._root.stat()
            known = self._memory.unchanged
            with _closed_paths(self._root, self._directory) as (volume, directory):
                update = _Update(volume, directory, self._memory, self._is_removed)
                if record := record_to_carry(self._root):
                    update.add_record(record.name)
                update.run(
                    is_quiet=is_quiet,
                    notes_changes=self._notes_changes,
                    can_clone=can_clone(self._root),
                )
            if not os.path.samestat(before, self._root.stat()):
                raise Unavailable("the volume was replaced meanwhile", RUN_AGAIN)
            self.is_settled = update.is_settled
            self.is_unchanged = update.is_settled and update.unchanged == known
            self._memory.unchanged = update.unchanged
            self._memory.maps = update.maps
            least_bytes = max(update.spared_bytes, SLOW_READING_BYTES)
            self.has_mostly_compared = update.repeated_bytes > least_bytes
            self._changes = update.changes
            self._renames = update.renames

    def take_changes(self) -> dict[int, Blocks]:
        """Return where files of the mirror may differ from the last call, by their inode.

        A file that is left out is untouched, or may differ anywhere: its change time tells which.
        The blocks are in order and apart, and include those that a file has gained or lost.
        """
        with self._busy:
            written = self._memory.written or {}
            self._memory.written = {}
        return {inode: blocks for inode, blocks in written.items() if blocks is not None}

    def take_changed_names(self) -> set[bytes] | None:
        """Return the names in the mirror that may differ from the last call; None if any may.

        Names look like ``./a/b``, and the top is ``.``. Each stands for the entry itself, which may
        be new, changed or gone, and comes with the name of its directory. All entries below a new
        directory are named, but not those below a directory that is gone. If a file with several
        hard links changes, or gains or loses a link, all of its names are there.
        """
        with self._busy:
            names = self._memory.names
            self._memory.names = set()
        return names

    def tidy(self) -> None:
        """Delete the directories that updates have only moved out of the mirror, to save time."""
        with self._busy:
            remove_tree(self._directory / "removed")

    def patches(self) -> Iterator[bytes]:
        """Yield what the last update did to files that the mirror had, for `apply_patches`."""
        batch: list[Patch] = []
        size = 0
        for patch in self._patches():
            batch.append(patch)
            size += len(patch.name) + sum(len(data) for _, data in patch.blocks)
            if size >= _CHUNK_BYTES:
                yield msgspec.msgpack.encode(batch)
                batch = []
                size = 0
        if batch:
            yield msgspec.msgpack.encode(batch)

    def _patches(self) -> Iterator[Patch]:
        yield from self._renames
        for name, blocks in self._changes.items():
            if blocks is None:
                yield Patch(name)
                continue
            with (self.files / os.fsdecode(name)).open("rb", buffering=0) as file:
                status = os.fstat(file.fileno())
                facts = (name, status.st_size, status.st_mtime_ns)
                part: list[tuple[int, bytes]] = []
                size = 0
                for offset, length in blocks:
                    if size + length > _CHUNK_BYTES:
                        yield Patch(*facts, part)
                        part = []
                        size = 0
                    part.append((offset, os.pread(file.fileno(), length, offset)))
                    size += length
                yield Patch(*facts, part)

    def remove(self) -> None:
        """End an update that runs, and remove the mirror."""
        self._is_removed.set()
        with self._busy:
            remove_tree(self._directory)


def apply_patches(directory: int, batch: bytes) -> None:
    """Change the files in a `closed_directory` as `Mirror.patches` of another node says.

    Raises:
        FailedPrecondition: these are no patches.
        OSError: a file is missing or cannot be written.
    """
    try:
        for patch in msgspec.msgpack.decode(batch, type=list[Patch]):
            name = b"./" + patch.name
            if b".." in (*name.split(b"/"), *patch.former.split(b"/")):
                raise ValueError("a name leads upwards")
            if patch.former:
                os.rename(b"./" + patch.former, name, src_dir_fd=directory, dst_dir_fd=directory)
                continue
            if patch.size == _REMOVED:
                os.unlink(name, dir_fd=directory)
                continue
            with _opened(name, os.O_WRONLY, directory) as file:
                os.ftruncate(file, patch.size)
                for offset, data in patch.blocks:
                    write_all(file, memoryview(data), offset)
                os.utime(file, ns=(patch.mtime_ns, patch.mtime_ns))
    except (ValueError, OverflowError, msgspec.DecodeError) as error:
        raise FailedPrecondition(f"the changes of the volume are damaged: {error}") from None


def can_clone(root: Path) -> bool:
    """Whether a mirror of the volume in `root` would share its blocks."""
    with (
        contextlib.suppress(OSError),
        tempfile.TemporaryFile(dir=root.parent) as one,
        tempfile.TemporaryFile(dir=root.parent) as other,
    ):
        is_beside = root.stat().st_dev == root.parent.stat().st_dev
        return is_beside and clone(one.fileno(), other.fileno())
    return False


class _Update:
    """One walk over a volume, which changes the mirror where it differs."""

    def __init__(self, volume: bytes, directory: bytes, memory: _Memory, is_removed: Event) -> None:
        self.unchanged: set[int] = set()
        self.maps: dict[int, Maps] = {}
        self.is_settled = True
        self.repeated_bytes = 0
        self.spared_bytes = 0
        self.changes: dict[bytes, Blocks | None] = {}  # None: there is a new file in its place
        self.renames: list[Patch] = []
        self._volume = volume + b"/"
        self._mirror = directory + b"/files/"
        self._directory = Path(os.fsdecode(directory))
        self._memory = memory
        self._known = memory.unchanged
        self._known_maps = memory.maps
        memory.unchanged = set()  # after a failed update, no file may be trusted
        memory.maps = {}
        self._is_removed = is_removed
        self._linked: dict[int, bytes] = {}
        self._cloned_in_parts: list[bytes] = []
        os.utime(directory)  # reads the time from the file system's clock
        self._recent_ns = self._directory.stat().st_mtime_ns - RECENT_NS
        self._mapped: set[int] = set()
        self._is_quiet = False
        self._notes_changes = False
        self._can_clone = False
        self._beside: dict[bytes, bytes] = {}  # by name in the mirror, paths outside the volume

    def add_record(self, name: str) -> None:
        """Mirror the record of deliveries that has this name beside the volume."""
        self._beside[b"./" + _RECORD] = os.fsencode(self._directory.with_name(name))

    def run(self, *, is_quiet: bool, notes_changes: bool, can_clone: bool) -> None:
        self._is_quiet = is_quiet
        self._notes_changes = notes_changes
        self._can_clone = can_clone
        if is_quiet:  # the last update: no time is spent on the next one
            self._recent_ns = 0
        else:
            self._mapped = _mapped_inodes()
        waiting = [b"."]
        while waiting:
            try:
                self._update_directory(waiting.pop(), waiting)
            except OSError as error:
                self._raise_unless_concurrent_change(error)
        if not is_quiet:
            self._flush_cloned()

    def _flush_cloned(self) -> None:
        """Write out what containers have changed meanwhile, or the pause would wait for it."""
        for name in self._cloned_in_parts:
            with contextlib.suppress(OSError), _opened(self._source(name), os.O_RDONLY) as file:
                extents.flush(file)

    def _raise_unless_concurrent_change(self, error: OSError) -> None:
        """Ignore an error that a running container may have caused, and raise any other."""
        self.is_settled = False
        if error.errno == errno.ENAMETOOLONG:
            raise FailedPrecondition(
                "a path in the volume is longer than 4,096 bytes: remove it, or save the volume"
                " with --no-mirror"
            )
        if self._is_quiet or error.errno not in _CHANGED_MEANWHILE:
            raise error

    def _update_directory(self, name: bytes, waiting: list[bytes]) -> None:
        """Update the entries of a directory, and append its subdirectories to `waiting`."""
        _check_not_removed(self._is_removed)
        names = os.listdir(self._volume + name)  # noqa: PTH208 - names are bytes
        if name == b"." and self._beside and _RECORD not in names:
            names.append(_RECORD)
        mirrored = set(os.listdir(self._mirror + name))  # noqa: PTH208
        if gone := [name + b"/" + one for one in mirrored.difference(names)]:
            self._follow_renames(gone, (name + b"/" + one for one in names if one not in mirrored))
            for one in gone:
                self._remove(one)
        for one in names:
            try:
                self._update_entry(name + b"/" + one, waiting)
            except OSError as error:
                self._raise_unless_concurrent_change(error)
        status = os.lstat(self._volume + name)
        if stat.S_ISDIR(status.st_mode):
            self._set_attributes(name, status)
        self._remember(_key(name, status), status)

    def _follow_renames(self, gone: list[bytes], new: Iterator[bytes]) -> None:
        """Rename large files of a directory that look renamed, such as the logs of a database.

        They are compared afterwards, so a wrong guess costs nothing.
        """
        large: dict[tuple[int, int], list[bytes]] = {}
        for name in gone:
            mirrored = os.lstat(self._mirror + name)
            if stat.S_ISREG(mirrored.st_mode) and mirrored.st_size >= LARGE_BYTES:
                large.setdefault((mirrored.st_size, mirrored.st_mtime_ns), []).append(name)
        for name in new if large else ():
            try:
                status = os.lstat(self._source(name))
            except FileNotFoundError:
                continue
            if alike := large.get((status.st_size, status.st_mtime_ns)):
                former = alike.pop()
                os.rename(self._mirror + former, self._mirror + name)  # noqa: PTH104
                self._memory.note_name(name)
                self._memory.note_name(former)
                self.renames.append(Patch(name, former=former))

    def _update_entry(self, name: bytes, waiting: list[bytes]) -> None:
        """Update one entry of the mirror; a directory is created and appended to `waiting`."""
        status = os.lstat(self._source(name))
        if stat.S_ISDIR(status.st_mode):
            mirrored = self._status(name)
            if mirrored is None or not stat.S_ISDIR(mirrored.st_mode):
                self._remove(name)
                self._memory.note_name(name)
                os.mkdir(self._mirror + name, 0o700)  # noqa: PTH102
            waiting.append(name)
            return
        if files.is_left_out(status):
            self._remove(name)
            return
        if status.st_nlink > 1 and status.st_ino in self._linked:
            first = self._mirror + self._linked[status.st_ino]
            mirrored = self._status(name)
            if mirrored is None or not os.path.samestat(mirrored, os.lstat(first)):
                self._remove(name, is_replaced=True)
                self._memory.note_name(name)
                os.link(first, self._mirror + name, follow_symlinks=False)
            return
        key = _key(name, status)
        if key not in self._known:
            self._copy(name, status)
        self._remember(key, status)
        if status.st_nlink > 1:
            self._linked[status.st_ino] = name

    def _remember(self, key: int, status: os.stat_result) -> None:
        """Note a file or directory as unchanged, unless its times may hide a write."""
        is_mapped = stat.S_ISREG(status.st_mode) and status.st_ino in self._mapped
        if key in self._known or (status.st_ctime_ns < self._recent_ns and not is_mapped):
            self.unchanged.add(key)
        if is_mapped or key not in self.unchanged:
            self.is_settled = False

    def _copy(self, name: bytes, status: os.stat_result) -> None:
        """Make the mirror's file, link or device equal to the volume's, with its attributes."""
        _check_not_removed(self._is_removed)
        self._memory.note_name(name)
        source = self._source(name)
        target = self._mirror + name
        mirrored = self._status(name)
        is_file = stat.S_ISREG(status.st_mode)
        is_new = mirrored is None or not (
            is_file and stat.S_ISREG(mirrored.st_mode) and mirrored.st_nlink == 1
        )
        if is_new and mirrored is not None:
            self._remove(name, is_replaced=True)
        if stat.S_ISLNK(status.st_mode):
            os.symlink(os.readlink(source), target)  # noqa: PTH115, PTH211
        elif not is_file:
            os.mknod(target, status.st_mode, status.st_rdev)
        else:
            # With fs.protected_regular, O_CREAT fails on others' files in a sticky directory.
            creation = os.O_CREAT | os.O_EXCL if is_new else 0
            with (
                _opened(source, os.O_RDONLY | os.O_NOATIME) as original,
                _opened(target, os.O_RDWR | creation) as copy,
            ):
                if is_new:  # it may have the inode of a file that was removed
                    self._forget(copy)
                opened = os.fstat(original)  # ext4 reuses the number of an inode at once
                if not (os.path.samestat(status, opened) and stat.S_ISREG(opened.st_mode)):
                    raise FileNotFoundError(errno.ENOENT, "replaced meanwhile", source)
                self._copy_content(name, original, copy, status.st_size, is_new=is_new)
        self._set_attributes(name, status)

    def _copy_content(
        self, name: bytes, original: int, copy: int, size: int, *, is_new: bool
    ) -> None:
        """Give an open file of the mirror the content of its original, in the cheapest way."""
        written: Blocks = []
        is_patched = self._notes_changes and not is_new
        if is_patched:
            self.changes[name] = written
        clones = self._can_clone and not is_patched
        clones_parts = clones and size >= LARGE_BYTES and extents.is_on_xfs(copy)
        if clones and not clones_parts:
            self._forget(copy)
            os.ftruncate(copy, 0)
            if clone(original, copy):
                return
        inode = os.fstat(copy).st_ino
        self._resize(copy, size)
        check_wanted = partial(_check_not_removed, self._is_removed)
        update = FileUpdate(original, copy, written, check_wanted, self._check_room)
        try:
            if clones_parts:
                known = self._known_maps.pop(inode, {})
                self.maps[inode] = update.clone_differences(known, is_last=self._is_quiet)
                self._cloned_in_parts.append(name)
            else:
                is_live_move = self._notes_changes and not self._is_quiet
                update.write_differences(is_new=is_new, syncs=is_live_move)
                self._count_reading(original, written)
        finally:
            self._memory.note(inode, written)

    def _count_reading(self, original: int, written: Blocks) -> None:
        """Count how much of the work on a file the next update must repeat, or is spared."""
        status = os.fstat(original)
        read_bytes = status.st_blocks * _STAT_BLOCK_BYTES
        spared_bytes = read_bytes
        if status.st_ctime_ns >= self._recent_ns or status.st_ino in self._mapped:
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
        self.maps.pop(inode, None)

    def _check_room(self) -> None:
        if not files.room_at(self._directory):
            raise DiskFull(
                "the disk has no room for a mirror of the volume",
                "free disk space, or use --no-mirror",
            )

    def _set_attributes(self, name: bytes, status: os.stat_result) -> None:
        source = self._source(name)
        target = self._mirror + name
        mirrored = os.lstat(target)
        is_owned = (mirrored.st_uid, mirrored.st_gid) == (status.st_uid, status.st_gid)
        if not is_owned:  # first, as it removes capabilities and the set-user-ID bit
            os.lchown(target, status.st_uid, status.st_gid)
        wanted = _extended_attributes(source)
        present = _extended_attributes(target)
        for key in present.keys() - wanted.keys():
            os.removexattr(target, key, follow_symlinks=False)
        for key, value in wanted.items() - present.items():
            os.setxattr(target, key, value, follow_symlinks=False)
        is_same = is_owned and wanted == present and mirrored.st_mode == status.st_mode
        if not is_same or mirrored.st_mtime_ns != status.st_mtime_ns:
            self._memory.note_name(name)
        if not (is_same or stat.S_ISLNK(status.st_mode)):
            os.chmod(target, stat.S_IMODE(status.st_mode))  # noqa: PTH101
        if mirrored.st_mtime_ns != status.st_mtime_ns:
            os.utime(target, ns=(status.st_atime_ns, status.st_mtime_ns), follow_symlinks=False)

    def _source(self, name: bytes) -> bytes:
        """Return the path of what the mirror is to have under a name."""
        return self._beside.get(name) or self._volume + name

    def _status(self, name: bytes) -> os.stat_result | None:
        """Return the status of what the mirror has under a name."""
        try:
            return os.lstat(self._mirror + name)
        except FileNotFoundError:
            return None

    def _remove(self, name: bytes, *, is_replaced: bool = False) -> None:
        mirrored = self._status(name)
        if mirrored is None:
            return
        self._memory.note_name(name)
        if stat.S_ISDIR(mirrored.st_mode):  # `Mirror.tidy` deletes it after the pause
            (self._directory / "removed").mkdir(exist_ok=True)
            os.rename(self._mirror + name, self._directory / f"removed/{mirrored.st_ino}")  # noqa: PTH104
            return
        os.unlink(self._mirror + name)  # noqa: PTH108
        if is_replaced and self._notes_changes:  # rsync might take the new file for the old one
            self.changes[name] = None


@contextlib.contextmanager
def _closed_paths(root: Path, directory: Path) -> Iterator[tuple[bytes, bytes]]:
    """Yield closed paths of a volume and of a directory beside it.

    They are on one mount if possible, as Linux before 5.18 clones only within one.
    """
    with closed_directory(root.parent) as parent, contextlib.ExitStack() as stack:
        volume = f"{path_of(parent)}/{root.name}"
        if not os.path.samestat(os.lstat(volume), root.stat()):  # a disk or a link is there
            volume = path_of(stack.enter_context(closed_directory(root)))
        yield os.fsencode(volume), os.fsencode(f"{path_of(parent)}/{directory.name}")


def _key(name: bytes, status: os.stat_result) -> int:
    return hash((name, status.st_ino, status.st_ctime_ns, status.st_mtime_ns, status.st_size))


def _check_not_removed(is_removed: Event) -> None:
    if is_removed.is_set():
        raise Unavailable("the transfer has ended")


def _mapped_inodes() -> set[int]:
    """Return the files that processes can write to through memory, which sets no new time."""
    found: set[int] = set()
    # A pattern that included "maps" would look the file up, and raise for a process that is ending.
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # the process has ended
            maps = (process / "maps").read_bytes()
            found.update(map(int, _SHARED_MAPPING.findall(maps)))
    return found


def _extended_attributes(path: bytes) -> dict[str, bytes]:
    names = os.listxattr(path, follow_symlinks=False)
    return {name: os.getxattr(path, name, follow_symlinks=False) for name in names}


def _opened(path: bytes, flags: int, directory: int | None = None) -> AbstractContextManager[int]:
    file = os.open(path, flags | os.O_NOFOLLOW | os.O_NONBLOCK, 0o600, dir_fd=directory)
    return closing_descriptor(file)
