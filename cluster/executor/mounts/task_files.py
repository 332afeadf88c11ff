"""Writes the secrets, configs and project files of tasks to memory: one tmpfs for each task.

`mounted_files` and `project_files` compute them. So no secret is written to a disk. From Linux 6.4
on that includes swap space; older kernels may write the files there.

The mounts outlive this process: containers keep their files while it is restarted, and it finds
them again. A few secrets are written in the event loop, and the files of a project in a thread.
"""

import contextlib
import errno
import io
import os
import shutil
import threading
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path, PurePath
from typing import BinaryIO, Final, NamedTuple

import msgspec

from cluster.errors import FailedPrecondition, Unavailable
from cluster.executor.fills.file_access import Owner, access_of
from cluster.executor.fills.volume_tree import name_of
from cluster.executor.mounts.mounted_files import MountedFile
from cluster.executor.mounts.project_files import MountedTree
from cluster.model.ids import TaskId
from cluster.model.spec_struct import Json
from cluster.model.tasks.hooks import extensions_of
from cluster.model.tasks.task import Task
from cluster.model.units import Timestamp
from cluster.runtime.log import log
from cluster.system import libc
from cluster.system.durable_files import closing_descriptor
from stack.engine_api.project_files import size_of

Mounted = MountedFile | MountedTree

_SELINUX: Final = "security.selinux"
_PAGE_BYTES: Final = 64 * 1024  # the largest page of any platform
_PRIVATE_MOUNTS: Final = "private-mounts"  # a file beside those of a task, which nothing mounts

_freeing = ThreadPoolExecutor(1, "task-files")


class FileRules(NamedTuple):
    """What files need so that containers of this engine can read them.

    `root_uid` and `root_gid` are the IDs on the host of a container's root, other than 0 if the
    engine uses user namespaces. With `has_labels` a container can only read files with its own
    SELinux label.
    """

    root_uid: int = 0
    root_gid: int = 0
    has_labels: bool = False

    def root_of(self, task: Task) -> Owner:
        """Return who the root of a task's container is on the host."""
        is_mapped = extensions_of(task.spec).container.userns_mode != "host"
        return Owner(self.root_uid, self.root_gid) if is_mapped else Owner()


def file_rules(info: Json) -> FileRules:
    """Read the rules from the engine's ``/info``."""
    options = {part for option in info.get("SecurityOptions") or () for part in option.split(",")}
    has_labels = "name=selinux" in options
    # with user namespaces the IDs are in the name of its directory, as 100000.100000
    uid, _, gid = PurePath(info.get("DockerRootDir") or "").name.partition(".")
    if "name=userns" in options and uid.isdecimal() and gid.isdecimal():
        return FileRules(int(uid), int(gid), has_labels)
    return FileRules(has_labels=has_labels)


class TaskFiles:
    """The directories of this node's tasks below one root; `rules` are those of the engine."""

    def __init__(self, root: Path) -> None:
        """Use `root`, a directory for this node alone; it is created on first use."""
        self._root = root
        self._mounting = threading.Lock()
        self.rules = FileRules()

    @property
    def task_ids(self) -> tuple[TaskId, ...]:
        """Tasks that have files, including those written before this process started.

        Raises:
            Unavailable: the directory cannot be read now.
        """
        try:
            return tuple(TaskId(entry.name) for entry in sorted(self._root.iterdir()))
        except FileNotFoundError:
            return ()
        except OSError as error:  # too many open files, most likely
            raise Unavailable(f"{self._root}: {error.strerror}") from error

    def has(self, task_id: TaskId) -> bool:
        """Whether the task has files."""
        return os.path.ismount(self._root / task_id)

    def write(self, task_id: TaskId, files: Sequence[Mounted], *, is_mapped: bool = True) -> None:
        """Write the task's files, replacing existing ones.

        With `is_mapped` the container uses the engine's user namespace, if that has one.

        Raises:
            FailedPrecondition: this process may not mount, or there is not enough memory.
        """
        self.discard(task_id)
        directory = self._root / task_id
        root = Owner(self.rules.root_uid, self.rules.root_gid) if is_mapped else Owner()
        try:
            with self._new_tmpfs(directory, sum(map(_room_bytes, files))) as top:
                for number, file in enumerate(files):
                    if isinstance(file, MountedTree):
                        _write_tree(top / str(number), file, root)
                    else:
                        owner = Owner(file.uid, file.gid).on_host(root)
                        content = io.BytesIO(file.content)
                        _write(top / str(number), content, owner, file.mode, file.modified_at)
                if private := _private_mounts(files):
                    (top / _PRIVATE_MOUNTS).write_bytes(msgspec.json.encode(private))
        except OSError as error:
            self.discard(task_id)
            raise FailedPrecondition(
                f"{directory}: secrets and configs cannot be written there: {error.strerror}; "
                "stackd must run as root and share /run with the host"
            ) from error

    @contextlib.contextmanager
    def _new_tmpfs(self, directory: Path, size_bytes: int) -> Iterator[Path]:
        """Mount a tmpfs at `directory`, and yield a path to it through ``/proc/self/fd``.

        Writes to that path cannot reach a disk, even if the tmpfs is unmounted meanwhile.
        """
        with self._mounting:
            self._root.mkdir(mode=0o700, parents=True, exist_ok=True)
            directory.mkdir(mode=0o700)
            _mount_tmpfs(directory, size_bytes)
            descriptor = os.open(directory, os.O_PATH)
        with closing_descriptor(descriptor):
            yield Path(name_of(descriptor))

    def private_mounts(self, task_id: TaskId) -> dict[str, str]:
        """Return the mounted files that go to the container's user, by target, for `give`."""
        try:
            listed = (self._root / task_id / _PRIVATE_MOUNTS).read_bytes()
        except FileNotFoundError:
            return {}
        except OSError as error:
            raise Unavailable(f"{self._root / task_id}: {error.strerror}") from error
        return msgspec.json.decode(listed, type=dict[str, str])

    def give(self, task_id: TaskId, file: str, owner: Owner) -> None:
        """Change the owner of one of a task's files."""
        with Unavailable.wraps(f"cannot change an owner in {self._root / task_id}", OSError):
            os.lchown(self._root / task_id / file, *owner)

    def mounts(self, task_id: TaskId, files: Iterable[Mounted]) -> list[Json]:
        """Return the mounts of the files for the task's container."""
        directory = self._root / task_id
        return [
            {
                "Type": "bind",
                "Source": str(directory / str(number) / subpath),
                "Target": target,
                "ReadOnly": True,
            }
            for number, file in enumerate(files)
            for subpath, target in _targets(file)
        ]

    def label(self, task_id: TaskId, label: str) -> None:
        """Set the SELinux label of the task's container on its files.

        Raises:
            FailedPrecondition: SELinux does not allow it.
        """
        try:
            for path in (self._root / task_id).rglob("*"):
                os.setxattr(path, _SELINUX, label.encode(), follow_symlinks=False)
        except OSError as error:
            if error.errno != errno.ENOTSUP:
                raise FailedPrecondition(
                    f"{self._root / task_id}: secrets and configs cannot be labelled {label}: "
                    f"{error.strerror}; SELinux must allow stackd to relabel files"
                ) from error

    def discard(self, task_id: TaskId) -> None:
        """Remove the task's files; a running container keeps those that it has open."""
        with self._mounting:
            self._unmount(self._root / task_id)

    def _unmount(self, directory: Path) -> None:
        held = None
        with contextlib.suppress(OSError):
            held = os.open(directory, os.O_PATH)
        with contextlib.suppress(OSError):
            while True:  # there may be several mounts on top of each other
                libc.umount(directory, libc.MNT_DETACH | libc.UMOUNT_NOFOLLOW)
        if held is not None:  # the last user of a tmpfs waits until all its files are freed
            _freeing.submit(os.close, held)
        try:
            directory.rmdir()
        except FileNotFoundError:
            pass
        except OSError as error:
            log.warning(
                "cannot remove the directory of a task", path=str(directory), error=error.strerror
            )


def _mount_tmpfs(directory: Path, size_bytes: int) -> None:
    options = f"mode=0700,size={size_bytes}"
    flags = libc.MS_NOSUID | libc.MS_NODEV  # not noexec: scripts are often delivered as configs
    try:
        libc.mount("stackyard", directory, flags, kind="tmpfs", options=f"{options},noswap")
    except OSError:  # older kernels refuse unknown options
        libc.mount("stackyard", directory, flags, kind="tmpfs", options=options)


def _targets(file: Mounted) -> list[tuple[str, str]]:
    """Return the parts of something that are mounted, each with its place in the container."""
    if isinstance(file, MountedTree):
        return [(mount.subpath, mount.target) for mount in file.mounts]
    return [("", file.target)]


def _room_bytes(file: Mounted) -> int:
    if isinstance(file, MountedTree):
        return file.spare_bytes + sum(size_of(one) + 2 * _PAGE_BYTES for one in file.entries)
    return len(file.content) + 2 * _PAGE_BYTES


def _private_mounts(files: Sequence[Mounted]) -> dict[str, str]:
    private: dict[str, str] = {}
    for number, file in enumerate(files):
        if isinstance(file, MountedTree):
            paths = {one.path for one in file.entries if access_of(one).goes_to_user}
            mounts = (one for one in file.mounts if one.subpath in paths)
            private |= {one.target: str(PurePath(str(number), one.subpath)) for one in mounts}
    return private


def _write_tree(top: Path, tree: MountedTree, root: Owner) -> None:
    """Write a tree's entries with their modes and owners. The default owner is `root`."""
    for entry in tree.entries:
        path = top / entry.path
        access = access_of(entry)
        owner = (access.owner or Owner()).on_host(root)
        if entry.kind == "file":
            with tree.open_content(entry) as content:
                _write(path, content, owner, access.mode, tree.modified_at)
            continue
        if entry.kind == "link":
            path.symlink_to(os.fsdecode(entry.content))
        else:
            path.mkdir()
            path.chmod(access.mode)
        os.lchown(path, *owner)


def _write(path: Path, content: BinaryIO, owner: Owner, mode: int, modified_at: Timestamp) -> None:
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    with os.fdopen(descriptor, "wb") as opened:
        shutil.copyfileobj(content, opened)
        os.fchown(descriptor, *owner)
        os.fchmod(descriptor, mode)
    if modified_at:  # web servers make their ETag of this time
        os.utime(path, ns=(modified_at, modified_at))
