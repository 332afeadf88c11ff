"""Keeps the rows of the SQLite databases that the containers of a node mount as single files.

`cluster.executor.container` calls it. A database gets a link where that is possible
(`file_mounts`), and the task's status names the others. A container may lack a link that it could
have, because an earlier release has made it or the file has become a database since. Its log is
then rescued when it has ended (`layer_files`), before the task's end is reported and before another
container starts.
"""

import asyncio
import contextlib
import os
import posixpath
import stat
import tarfile
from pathlib import Path
from typing import Final

from cluster.engine.engine import Engine
from cluster.engine.volume_directory import data_directory
from cluster.errors import ClusterError, FailedPrecondition, NotFound, Unavailable
from cluster.executor.mounts.mounted_files import TaskSource
from cluster.executor.mounts.volume_fills import VolumeFills, linked_directory, whole_target
from cluster.executor.sqlite import layer_files
from cluster.executor.sqlite.file_mounts import (
    CHECKPOINT,
    FileMount,
    can_link,
    file_mounts,
    needs_directory,
    needs_restart,
)
from cluster.model.ids import TaskId
from cluster.model.spec_struct import Json
from cluster.model.tasks.task import Task, UnsafeDatabase
from cluster.system.durable_files import closing_descriptor
from stack.engine_api.host_paths import normal_path
from stack.engine_api.sqlite_files import HEADER, LOG_SUFFIXES, may_be_database

_FOR_ALL_USERS: Final = 0o777
"""The mode of a linked database's directory. The program's user is unknown, and creates the log."""


class MountedDatabases:
    """The mounted databases of one node."""

    def __init__(self, engine: Engine, fills: VolumeFills) -> None:
        """Work on the containers of `engine`; `fills` knows the files of their projects."""
        self._engine = engine
        self._fills = fills
        self._followed: dict[TaskId, Task] = {}  # whose containers may leave something to rescue
        self._with_replaced_link: set[TaskId] = set()
        self._rescuing = asyncio.Lock()

    def follow(self, task: Task) -> None:
        """Note a task whose container may be the last one that has used its databases."""
        if _linkable(task):
            self._followed[task.id] = task

    def forget(self, task: Task) -> None:
        """Drop what is noted about a task."""
        self._followed.pop(task.id, None)
        self._with_replaced_link.discard(task.id)

    async def mounted(self, task: Task, source: TaskSource, payload: Json) -> Json:
        """Return a create request that mounts the whole volumes of the task's databases.

        Raises:
            NotFound: the engine does not have the image.
        """
        host = payload["HostConfig"]
        for mount in _linkable(task):
            assert mount.fill is not None
            beginning = await self._beginning(mount)
            if not beginning:
                beginning = await self._fills.single_file(task, source, mount.fill)
            if not may_be_database(mount.path, beginning):
                continue
            if can_link(mount, host, await self._engine.image_volumes(payload["Image"])):
                host = {**host, "Mounts": _with_whole_volume(host["Mounts"], task, mount)}
        return {**payload, "HostConfig": host}

    async def link(self, task: Task, container_id: str) -> None:
        """Give a created container its links, once its volumes are filled.

        Raises:
            FailedPrecondition: the container would open a database without the log in its volume.
        """
        mounts = _linkable(task)
        container = await self._engine.inspect(container_id) if mounts else {}
        for mount in mounts:
            if top := _linked_volume(task, mount, container):
                await asyncio.to_thread(top.chmod, _FOR_ALL_USERS)
                link = tarfile.TarInfo(mount.target.lstrip("/"))
                link.type = tarfile.SYMTYPE
                link.linkname = posixpath.join(linked_directory(task, mount.target), mount.path)
                await self._engine.add_to_layer(container_id, link)
            elif any(one.get("Name") == mount.volume for one in container["Mounts"]):
                await self._check_no_log(mount)

    async def _check_no_log(self, mount: FileMount) -> None:
        for suffix in LOG_SUFFIXES:
            beginning = await self._beginning(mount._replace(path=mount.path + suffix))
            if any(beginning or b""):  # SQLite may end a log by filling its header with zeros
                raise FailedPrecondition(
                    f"the SQLite database {mount.target} has rows in its log, which the container"
                    " would not see with read_only or with a mount around the file",
                    f"deploy without that, and run {CHECKPOINT} in the container first",
                )

    async def unsafe(self, task: Task, container_id: str) -> tuple[UnsafeDatabase, ...] | None:
        """Return the databases of a running container whose logs are not with them.

        The result is None if the container has no file that is or may become a database.
        """
        beginnings = {mount: await self._beginning(mount) for mount in file_mounts(task)}
        databases = [mount for mount, beginning in beginnings.items() if beginning == HEADER]
        if not databases and b"" not in beginnings.values():
            return None
        container = await self._engine.inspect(container_id)
        found = []
        for mount in beginnings:
            if _linked_volume(task, mount, container):
                found.append(await self._judge_link(task, mount, container))
            elif mount in databases:
                describe = needs_restart if _could_link(mount, container) else needs_directory
                found.append(describe(task, mount))
        return tuple(filter(None, found))

    async def _judge_link(
        self, task: Task, mount: FileMount, container: Json
    ) -> UnsafeDatabase | None:
        """Find out whether a program has replaced its link, or does not follow it for the log."""
        link = f"/proc/{container['State']['Pid']}/root{mount.target}"
        if await asyncio.to_thread(_is_regular, Path(link)):
            self._with_replaced_link.add(task.id)
            return needs_restart(task, mount)
        for suffix in LOG_SUFFIXES:  # SQLite follows links since 3.10
            if await asyncio.to_thread(_is_regular, Path(link + suffix)):
                return needs_directory(task, mount)
        return None

    async def rescue(self, task: Task) -> None:
        """Move to a task's volumes what ended containers have of their databases.

        Raises:
            Unavailable: retry.
        """
        volumes = {mount.volume for mount in _linkable(task)}
        for other in list(self._followed.values()):
            if any(mount.volume in volumes for mount in _linkable(other)):
                problem = f"cannot keep the SQLite log of {other.name}"
                with Unavailable.wraps(problem, OSError, tarfile.TarError, ClusterError):
                    await self._rescue_from(other)

    async def _rescue_from(self, task: Task) -> None:
        async with self._rescuing:
            with contextlib.suppress(NotFound):
                container = await self._engine.inspect(task.container_name)
                if task.id in self._followed and container["State"]["Status"] == "exited":
                    for mount in _linkable(task):
                        await self._rescue_database(task, mount, container)
                    self.forget(task)

    async def _rescue_database(self, task: Task, mount: FileMount, container: Json) -> None:
        is_linked = _linked_volume(task, mount, container) is not None
        if is_linked:
            has_files = task.id in self._with_replaced_link
        else:
            has_files = _could_link(mount, container) and await self._beginning(mount) == HEADER
        # A restore test has only a clone of the volume.
        if has_files and any(one.get("Name") == mount.volume for one in container["Mounts"]):
            top = data_directory(await self._engine.volume(mount.volume))
            await layer_files.rescue(self._engine, container, mount, top, with_database=is_linked)

    async def _beginning(self, mount: FileMount) -> bytes | None:
        """Return the first bytes of a mounted file; None if it is missing or no regular file."""
        if not mount.volume:
            path = await asyncio.to_thread(os.path.realpath, mount.path)
            return await asyncio.to_thread(_read_beginning, Path(path))
        try:
            top = data_directory(await self._engine.volume(mount.volume))
        except NotFound:
            return None
        return await asyncio.to_thread(_read_beginning, top / mount.path)


def _linkable(task: Task) -> list[FileMount]:
    return [mount for mount in file_mounts(task) if mount.has_own_volume]


def _could_link(mount: FileMount, container: Json) -> bool:
    """Whether the successor of an inspected container gets a link to a database."""
    image_targets = container["Config"].get("Volumes") or ()
    return mount.has_own_volume and can_link(mount, container["HostConfig"], image_targets)


def _with_whole_volume(mounts: list[Json], task: Task, mount: FileMount) -> list[Json]:
    """Replace the mount of a file, or the two that stand for it on an older engine."""
    targets = (mount.target, whole_target(mount.target))
    replaced = [one for one in mounts if normal_path(one["Target"]) in targets]
    volume = next(one for one in replaced if one["Type"] == "volume")
    options = {key: value for key, value in volume["VolumeOptions"].items() if key != "Subpath"}
    whole = {**volume, "Target": linked_directory(task, mount.target), "VolumeOptions": options}
    return [*(one for one in mounts if one not in replaced), whole]


def _linked_volume(task: Task, mount: FileMount, container: Json) -> Path | None:
    """Return the directory on the host to which a container's link leads, if it has a link."""
    target = linked_directory(task, mount.target)
    sources = (Path(one["Source"]) for one in container["Mounts"] if one["Destination"] == target)
    return next(sources, None)


def _read_beginning(path: Path) -> bytes | None:
    flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK  # a container may replace the file
    if _is_regular(path):
        with contextlib.suppress(OSError), closing_descriptor(os.open(path, flags)) as descriptor:
            return os.read(descriptor, len(HEADER))
    return None


def _is_regular(path: Path) -> bool:
    try:
        return stat.S_ISREG(path.lstat().st_mode)
    except OSError:
        return False
