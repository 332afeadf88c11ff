"""Writes a project's files into a volume, as `fill_rules` decides, and sets their owners.

Containers may change the volume meanwhile, and this process is root. So every path is opened name
by name without following links, and only regular files are read. Everything here blocks.

The record of what was delivered is an extended attribute of the volume's top directory: programs do
not see it, and transfers and backups keep it. Only one that is too large for that is a hidden file.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import stat
from collections.abc import Collection, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Final, NamedTuple

from cluster.durable_files import closing_descriptor
from cluster.executor import fill_rules as rules
from cluster.executor.fill_rules import MISSING, OTHER, RECORD_FILE, Delivered, Stamp
from stack.engine_api.project_files import MOST_BYTES, Entry

ATTRIBUTE: Final = "user.stackyard.delivered"
_NEW_FILE: Final = ".stackyard-new"
_ATTRIBUTE_BYTES: Final = 3000  # ext4 has 4 KiB for all attributes of a directory
_DIRECTORY: Final = rules.digest_of("directory")
_ENTER: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW
_BLOCKED: Final = (errno.ENOTDIR, errno.ELOOP, errno.ENAMETOOLONG)


class Owner(NamedTuple):
    """A user and a group, by their numbers."""

    uid: int = 0
    gid: int = 0


class Unapplied(NamedTuple):
    """The files whose edit has met a container's, and those that have left the project."""

    conflicts: list[str]
    staying: list[str]


@contextlib.contextmanager
def locked_volume(root: Path) -> Iterator[VolumeFiles]:
    """Yield the files of a volume to one task at a time; no container can take that lock."""
    with closing_descriptor(os.open(root.parent, os.O_RDONLY)) as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        with closing_descriptor(os.open(root, os.O_RDONLY | os.O_DIRECTORY)) as top:
            files = VolumeFiles(top)
            yield files
            files.save()


class VolumeFiles:
    """The files below an open directory; the methods raise `OSError`."""

    def __init__(self, top: int) -> None:
        """Read the record of the volume, and add what was written before a crash."""
        self._top, stored = top, b""
        with contextlib.suppress(OSError):
            stored = os.getxattr(top, ATTRIBUTE)
        with contextlib.suppress(OSError):
            stored = stored or _content(top, RECORD_FILE, rules.MOST_RECORD_BYTES) or b""
        self.record = record = rules.decoded(stored)
        self._stored = rules.encoded(record)
        for path, begun in record.pending.items():
            if self._found(path) == begun.digest:
                record.files[path] = begun
        if last := record.files.get(record.torn):
            record.files[record.torn] = last._replace(digest=self._found(record.torn))
        record.pending, record.torn = {}, ""

    def deliver(self, entries: Mapping[str, Entry], stamp: Stamp) -> Unapplied:
        """Bring in the project's files, unless a task of a later spec has brought its own."""
        record, left = self.record, Unapplied([], [])
        wanted, archive = rules.wanted_of(entries, record)
        if archive != record.archive:
            if stamp.is_before(record.stamp):
                return left
            record.stamp = stamp
        changed = {path: one for path, one in wanted.items() if one != record.files.get(path)}
        for path in (*sorted(record.files.keys() - wanted.keys(), reverse=True), *changed):
            last, found = record.files.get(path), self._found(path)
            may_remove = bool(entries) and path not in record.mounted
            action = rules.action_for(last, wanted.get(path), found, may_remove=may_remove)
            if action in {"write", "remove"}:
                if record.pending is not changed:
                    record.pending = changed
                    self.save()
                action = self._change(path, entries.get(path), wanted.get(path), last)
            if action == "accept":
                record.files[path] = wanted[path]
            elif action == "forget":
                del record.files[path]
            elif action == "conflict":
                left.conflicts.append(path)
            elif found != _DIRECTORY and stamp.spec_version <= record.stamp.spec_version:
                left.staying.insert(0, path)  # only said by the tasks of that deployment
        record.pending, record.archive = {}, archive
        return left

    def _change(
        self, path: str, entry: Entry | None, wanted: Delivered | None, last: Delivered | None
    ) -> rules.Action:
        """Write or remove a path unless a container's files are in the way; return what is left."""
        try:
            if entry is not None and wanted is not None:
                self._write(path, entry, wanted, last)
                return "accept"
            with self._parent(path) as (directory, name):
                is_directory = last is not None and last.digest == _DIRECTORY
                (os.rmdir if is_directory else os.unlink)(name, dir_fd=directory)
        except OSError as error:
            if error.errno not in (errno.ENOTEMPTY, errno.EISDIR, *_BLOCKED):
                raise
            return "conflict" if entry else "stay"
        return "forget"

    def provide(self, path: str, entry: Entry | None) -> None:
        """Create a path that is to be mounted, if it is missing: the entry, or a directory."""
        with self._parent(path, creates=True) as (directory, name):
            is_missing = not os.access(name, os.F_OK, dir_fd=directory, follow_symlinks=False)
        if is_missing:
            entry = entry or Entry("", path, "directory")
            self._write(path, entry, rules.delivered(entry, is_first=False), None)

    def admit(self, path: str, user: Owner, roots: Collection[int], *, writes: bool) -> None:
        """Let a user work with what is at a mounted path, "" for all; `roots` are root's numbers.

        The first one who writes gets all that root has there. A second one gets the group of the
        delivered files. That happens once, so containers may choose other owners afterwards.
        """
        below = [one for one in self.record.files if f"{one}/".startswith(f"{path}/".lstrip("/"))]
        if not writes:
            for name, status in self._each(below if user.uid not in roots else ()):
                if status.st_uid in roots and not status.st_mode & stat.S_IROTH:
                    os.chown(name, *user)
            return
        if not user.uid or (user.uid, path) in self.record.users:
            return
        with self.opened(path) as mounted:
            owner = os.fstat(mounted).st_uid
        if owner in roots and owner != user.uid:
            self._hand_over(path, user, roots)
        elif user.uid not in roots:
            for name, status in self._each((path, *below)):
                mode = stat.S_IMODE(status.st_mode) & 0o1777
                if status.st_uid in roots:
                    os.chown(name, *user)
                elif status.st_uid == user.uid or not mode & stat.S_IROTH:
                    continue  # PostgreSQL refuses a directory that others may use
                elif not mode & stat.S_IWGRP:
                    os.chown(name, -1, user.gid)
                    os.chmod(name, mode | (mode & 0o700) >> 3)  # noqa: PTH101
                elif status.st_gid != user.gid and stat.S_ISDIR(status.st_mode):
                    os.chmod(name, mode | 0o007)  # noqa: PTH101, S103 - a third user
        self.record.users.add((user.uid, path))

    def _hand_over(self, path: str, user: Owner, roots: Collection[int]) -> None:
        """Give away what root has below a path; the path itself last, in case of a crash."""
        waiting = [path]
        while waiting:
            directory = waiting.pop()
            for name, status in self._each([directory]):
                if stat.S_ISDIR(status.st_mode):
                    waiting += (f"{directory}/{one}".lstrip("/") for one in os.listdir(name))  # noqa: PTH208
                if status.st_uid in roots and directory != path:
                    os.chown(name, *user)
        for name, _ in self._each([path]):
            os.chown(name, *user)

    def _each(self, paths: Iterable[str]) -> Iterator[tuple[str, os.stat_result]]:
        """Yield those that are files or directories, each by a name that cannot lead elsewhere."""
        for path in paths:
            try:
                with self.opened(path) as one:
                    yield f"/proc/self/fd/{one}", os.fstat(one)
            except OSError as error:
                if error.errno not in (errno.ENOENT, *_BLOCKED):
                    raise

    @contextlib.contextmanager
    def opened(self, path: str) -> Iterator[int]:
        """Yield the descriptor of a file or directory, "" for the top, without access to it."""
        with (
            self._parent(path or ".") as (directory, name),
            closing_descriptor(os.open(name, os.O_PATH | os.O_NOFOLLOW, dir_fd=directory)) as one,
        ):
            if stat.S_IFMT(os.fstat(one).st_mode) not in (stat.S_IFREG, stat.S_IFDIR):
                raise OSError(errno.ELOOP, "it is a link or a special file", path)
            yield one

    @contextlib.contextmanager
    def _parent(self, path: str, *, creates: bool = False) -> Iterator[tuple[int, str]]:
        """Yield the directory that has a path, and the last name of the path."""
        *above, last = path.split("/")
        directory = os.dup(self._top)
        try:
            for name in above:
                if creates:
                    _make_directory(directory, name, 0o755)
                outer, directory = directory, os.open(name, _ENTER, dir_fd=directory)
                os.close(outer)
            yield directory, last
        finally:
            os.close(directory)

    def _found(self, path: str) -> bytes:
        """Return the digest of what the volume has at a path."""
        try:
            with self._parent(path) as (directory, name):
                mode = os.lstat(name, dir_fd=directory).st_mode
                if stat.S_ISLNK(mode):
                    return rules.digest_of("link", os.readlink(name.encode(), dir_fd=directory))
                if stat.S_ISDIR(mode):
                    return _DIRECTORY
                content = _content(directory, name, MOST_BYTES)
        except OSError as error:
            if error.errno not in (errno.ENOENT, errno.EINVAL, *_BLOCKED):
                raise
            return MISSING if error.errno == errno.ENOENT else OTHER
        return OTHER if content is None else rules.digest_of("file", content)

    def _write(self, path: str, entry: Entry, wanted: Delivered, last: Delivered | None) -> None:
        """Put an entry in place of what was delivered, whose owner it keeps."""
        was = last.digest[:1] if last else b""
        with self._parent(path, creates=True) as (directory, name):
            if last and was == wanted.digest[:1] and entry.kind != "link":
                with self.opened(path) as one:
                    same = f"/proc/self/fd/{one}"
                    if last.mode != wanted.mode:
                        os.chmod(same, _shared(wanted.mode, os.fstat(one)))  # noqa: PTH101
                    if last.digest == wanted.digest:
                        return
                    if path in self.record.mounted:
                        self._overwrite(path, same, entry.content)
                    else:
                        like = os.fstat(one)
                        _replace(directory, name, entry, like, like.st_mode & 0o777)
                return
            if was and _DIRECTORY[:1] in (was, wanted.digest[:1]):
                (os.unlink if entry.kind == "directory" else os.rmdir)(name, dir_fd=directory)
            if entry.kind == "directory":
                _make_directory(directory, name, wanted.mode)
            else:
                like = os.fstat(directory)
                _replace(directory, name, entry, like, _shared(wanted.mode, like))

    def _overwrite(self, path: str, same: str, content: bytes) -> None:
        """Write into a file that running containers have mounted: they would not see a new one."""
        with open(same, "r+b") as file:  # noqa: PTH123
            room = os.fstatvfs(file.fileno())
            if room.f_bfree * room.f_frsize < len(content) + 2 * room.f_frsize:
                raise OSError(errno.ENOSPC, "")  # while the file is whole
            self.record.torn = path
            self.save()
            file.write(content)
            file.truncate()
            os.fsync(file.fileno())
        self.record.torn = ""

    def save(self) -> None:
        """Store the record if it has changed, so that a full disk keeps no task from restarting."""
        if (data := rules.encoded(self.record)) == self._stored:
            return
        try:
            if len(data) > _ATTRIBUTE_BYTES:
                raise OSError(errno.E2BIG, "")
            os.setxattr(self._top, ATTRIBUTE, data)
        except OSError:
            if self.record.files or self.record.pending:  # an empty volume must stay empty
                entry = Entry("", RECORD_FILE, "file", data)
                _replace(self._top, RECORD_FILE, entry, os.fstat(self._top), 0o600)
                with contextlib.suppress(OSError):
                    os.removexattr(self._top, ATTRIBUTE)
        else:
            with contextlib.suppress(OSError):
                os.unlink(RECORD_FILE, dir_fd=self._top)
        os.fsync(self._top)
        self._stored = data


def _content(directory: int, name: str, most_bytes: int) -> bytes | None:
    """Return the content of a regular file that is not too large; nothing else is opened."""
    with closing_descriptor(os.open(name, os.O_PATH | os.O_NOFOLLOW, dir_fd=directory)) as one:
        status = os.fstat(one)
        if not stat.S_ISREG(status.st_mode) or status.st_size > most_bytes:
            return None
        with open(f"/proc/self/fd/{one}", "rb") as file:  # noqa: PTH123
            return file.read(status.st_size + 1)


def _replace(directory: int, name: str, entry: Entry, like: os.stat_result, mode: int) -> None:
    """Put a file or link at a name in one step, with the owner of `like`."""
    with contextlib.suppress(FileNotFoundError):
        os.unlink(_NEW_FILE, dir_fd=directory)
    try:
        if entry.kind == "link":
            os.symlink(entry.content, _NEW_FILE, dir_fd=directory)
        else:
            flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL
            with open(os.open(_NEW_FILE, flags, 0o600, dir_fd=directory), "wb") as file:  # noqa: PTH123
                file.write(entry.content)
                file.flush()
                os.fchown(file.fileno(), like.st_uid, like.st_gid)
                os.fchmod(file.fileno(), mode)
                os.fsync(file.fileno())
        os.rename(_NEW_FILE, name, src_dir_fd=directory, dst_dir_fd=directory)
    finally:
        with contextlib.suppress(FileNotFoundError):
            os.unlink(_NEW_FILE, dir_fd=directory)


def _make_directory(directory: int, name: str, mode: int) -> None:
    """Create a directory with the owner of its parent, unless the name is taken."""
    with contextlib.suppress(FileExistsError):
        os.mkdir(name, mode, dir_fd=directory)
        like = os.fstat(directory)
        with closing_descriptor(os.open(name, _ENTER, dir_fd=directory)) as made:
            os.fchown(made, like.st_uid, like.st_gid)
            os.fchmod(made, _shared(mode, like))


def _shared(mode: int, like: os.stat_result) -> int:
    """Return a mode with which the group may write if it may write to `like`."""
    return mode | (like.st_mode & stat.S_IWGRP if mode & stat.S_IRGRP else 0)
