"""Writes and removes the files of a volume for `volume_files`, without following symbolic links.

Paths are opened through `volume_tree`. New content is first written to a hidden staging directory.
So a full disk or a slow download changes nothing, and the files are then renamed into their places
within a moment.
"""

import contextlib
import errno
import io
import os
import shutil
import stat
from collections.abc import Callable, Iterator
from typing import BinaryIO, Final

from cluster.executor.fills.file_access import Owner
from cluster.executor.fills.fill_record import Delivered, directories_above, parent_of
from cluster.executor.fills.volume_tree import (
    ENTER,
    VolumeTree,
    name_of,
    remember_written,
    unless_gone,
)
from cluster.system import libc
from cluster.system.durable_files import closing_descriptor
from stack.engine_api.project_files import Entry
from stack.engine_api.volume_markers import NEW_DELIVERY

Opener = Callable[[Entry], BinaryIO]
"""Opens the content of a file of an archive."""

_SYNCED_ONE_BY_ONE: Final = 100  # for more files, it is faster to write out the whole file system
_SPARE_BLOCKS: Final = 2  # must be free, beyond its size, before a file is overwritten in place


def inline_content(entry: Entry) -> BinaryIO:
    """Open the content of a file that is in the archive itself."""
    return io.BytesIO(entry.content)


@contextlib.contextmanager
def staging_in(tree: VolumeTree, root: Owner) -> Iterator[Staging]:
    """Yield an empty staging directory; the containers' root is `root` on the host."""
    _remove_staging(tree)
    os.mkdir(NEW_DELIVERY, 0o700, dir_fd=tree.top)
    try:
        with closing_descriptor(os.open(NEW_DELIVERY, ENTER, dir_fd=tree.top)) as directory:
            yield Staging(tree, directory, root)
    finally:
        _remove_staging(tree)


class Staging:
    """The files and links that wait for their places in a volume."""

    def __init__(self, tree: VolumeTree, directory: int, root: Owner) -> None:
        """Keep them in the open `directory`."""
        self._tree = tree
        self._directory = directory
        self._root = root
        self._names: dict[str, str] = {}
        self._written: dict[str, os.stat_result] = {}  # by the names of regular files
        self._unsynced: list[str] = []

    def __contains__(self, path: str) -> bool:
        """Whether the content for a path has been added."""
        return path in self._names

    def add(self, path: str, entry: Entry, open_content: Opener) -> None:
        """Write the content for a path."""
        name = str(len(self._names))
        self._names[path] = name
        if entry.kind == "link":
            os.symlink(entry.content, name, dir_fd=self._directory)
            return
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL
        with (
            open(os.open(name, flags, 0o600, dir_fd=self._directory), "wb") as file,  # noqa: PTH123
            open_content(entry) as content,
        ):
            shutil.copyfileobj(content, file)
            file.flush()
            self._written[name] = os.fstat(file.fileno())
        self._unsynced.append(name)

    def sync(self) -> None:
        """Wait until all that was added is on the disk."""
        write_out(VolumeTree(self._directory), self._unsynced)
        self._unsynced = []

    def put(self, path: str, wanted: Delivered, last: Delivered | None) -> None:
        """Make a path what is `wanted`; without staged content, only its access changes."""
        make_parents(self._tree, path)
        present = self._tree.status(path)
        if present is not None and stat.S_ISDIR(present.st_mode) != wanted.is_directory:
            remove(self._tree, path)
            present = None
        if wanted.is_directory:
            make_directory(self._tree, path)
        if path not in self._names:
            with self._tree.opened(path) as descriptor:
                self._set_access(descriptor, path, wanted, last, present)
            return
        name = self._names[path]
        if stat.S_ISLNK(os.lstat(name, dir_fd=self._directory).st_mode):
            self._move(name, path)
            return
        is_regular = present is not None and stat.S_ISREG(present.st_mode)
        with VolumeTree(self._directory).opened(name) as descriptor:
            self._set_access(descriptor, path, wanted, last, present if is_regular else None)
            self._move(name, path)
            if name in self._written:
                remember_written(self._written[name], os.fstat(descriptor), wanted.digest)

    def _move(self, name: str, path: str) -> None:
        with self._tree.parent(path) as (directory, last_name):
            os.rename(name, last_name, src_dir_fd=self._directory, dst_dir_fd=directory)

    def write_into(self, path: str, on_begin: Callable[[], None]) -> None:
        """Overwrite a file in place, as containers that mount it would not see a replacement."""
        with (
            VolumeTree(self._directory).reading(self._names.pop(path)) as content,
            self._tree.opened(path) as descriptor,
            open(name_of(descriptor), "r+b") as file,  # noqa: PTH123
        ):
            room = os.fstatvfs(file.fileno())
            needed_bytes = os.fstat(content.fileno()).st_size + _SPARE_BLOCKS * room.f_frsize
            if room.f_bfree * room.f_frsize < needed_bytes:
                raise OSError(errno.ENOSPC, "")  # fail before the file is damaged
            on_begin()
            shutil.copyfileobj(content, file)
            file.truncate()
            os.fsync(file.fileno())

    def _set_access(
        self,
        descriptor: int,
        path: str,
        wanted: Delivered,
        last: Delivered | None,
        present: os.stat_result | None,
    ) -> None:
        """Set the owner and the mode of the open file that is to be at `path`.

        An owner or mode that containers have set stays, unless the project has changed that setting
        since `last`, the file as it was last copied from the project. `present` is the status of
        what is at the path now.
        """
        with self._tree.parent(path) as (directory, _):
            parent = os.fstat(directory)
        access = wanted.access
        owner = access.owner.on_host(self._root) if access.owner else _owner_of(parent)
        mode = access.mode if access.owner else _with_group_write(access.mode, present or parent)
        if present is not None and last is None and not wanted.is_directory:
            owner = _owner_of(present)
        if present is not None and last is not None:
            if last.access.owner == access.owner or self._tree.is_users_own:
                owner = _owner_of(present)
            if last.access.mode == access.mode:
                mode = present.st_mode & (0o7777 if wanted.is_directory else 0o777)
        os.chown(name_of(descriptor), *owner)
        os.chmod(name_of(descriptor), mode)  # noqa: PTH101


def make_parents(tree: VolumeTree, path: str) -> None:
    """Create the directories above a path that are missing."""
    if tree.kind(parent_of(path)) != "directory":
        for above in reversed(list(directories_above(path))):
            make_directory(tree, above)


def make_directory(tree: VolumeTree, path: str) -> None:
    """Create a directory with the owner of its parent, unless the name is taken."""
    with contextlib.suppress(FileExistsError), tree.parent(path) as (directory, name):
        os.mkdir(name, 0o755, dir_fd=directory)
        parent = os.fstat(directory)
        with closing_descriptor(os.open(name, ENTER, dir_fd=directory)) as made:
            os.fchown(made, *_owner_of(parent))
            os.fchmod(made, _with_group_write(0o755, parent))


def remove(tree: VolumeTree, path: str) -> None:
    """Remove a file, a link or an empty directory, if it exists."""
    kind = tree.kind(path)
    if kind != "missing":
        with tree.parent(path) as (directory, name):
            if kind == "directory":
                os.rmdir(name, dir_fd=directory)
            else:
                os.unlink(name, dir_fd=directory)


def write_out(tree: VolumeTree, paths: list[str]) -> None:
    """Flush files and directories to the disk, and skip those that do not exist."""
    if len(paths) > _SYNCED_ONE_BY_ONE:
        libc.syncfs(tree.top)
        return
    for path in paths:
        with (
            unless_gone(),
            tree.opened(path) as descriptor,
            closing_descriptor(os.open(name_of(descriptor), os.O_RDONLY)) as readable,
        ):
            os.fsync(readable)


def _remove_staging(tree: VolumeTree) -> None:
    for name, _ in list(tree.names(NEW_DELIVERY)):
        remove(tree, f"{NEW_DELIVERY}/{name}")
    remove(tree, NEW_DELIVERY)


def _owner_of(status: os.stat_result) -> Owner:
    return Owner(status.st_uid, status.st_gid)


def _with_group_write(mode: int, like: os.stat_result) -> int:
    """Return a mode with which the group may write if it may write to `like`."""
    if not mode & stat.S_IRGRP:
        return mode
    return mode | (like.st_mode & stat.S_IWGRP)
