"""Makes the volumes that stand for paths of the project ready, before a container starts.

To fill a volume, or deliver to it, is to copy the project's files into it. A part of a volume is a
subpath that a container mounts.

`container` calls this module, `container_users` finds the owners, and `path_volume` writes files.

Engines before API 1.45 cannot mount a part of a volume. There the container gets a bind mount of a
place in memory, onto which this process mounts the opened part. It also gets the whole volume at a
masked path, so that the engine still lists it among the users of the volume.
"""

import errno
import hashlib
import posixpath
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractAsyncContextManager
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from cluster.engine.engine import Engine
from cluster.engine.volume_directory import data_directory
from cluster.errors import FailedPrecondition, InvalidArgument, NotFound
from cluster.executor.fills.container_users import ContainerUsers
from cluster.executor.fills.fill_record import Stamp, is_inside
from cluster.executor.fills.fill_rules import Delivery
from cluster.executor.fills.fill_warnings import warnings_of
from cluster.executor.fills.path_volume import PathVolume, Supply, Use
from cluster.executor.mounts.large_paths import Blobs
from cluster.executor.mounts.mounted_files import MountedFile, TaskSource
from cluster.executor.mounts.task_archives import Archives, in_thread, opened_archives
from cluster.executor.mounts.task_files import TaskFiles
from cluster.executor.payloads.template_context import TemplateContext
from cluster.model.ids import TaskId
from cluster.model.messages.restore_test import CLONE_LABEL
from cluster.model.services.container import Mount, VolumeOptions
from cluster.model.spec_struct import Json
from cluster.model.tasks.hooks import extensions_of, owner_of, part_id
from cluster.model.tasks.task import Task
from cluster.model.tasks.volume_mounts import mounts_of
from cluster.model.volumes.volume import is_own
from cluster.runtime.extension_point import ExtensionPoint
from stack.engine_api.extensions import VolumeFill
from stack.engine_api.host_paths import is_within, normal_path
from stack.engine_api.project_files import WRITABLE_OF_TASK

_WHOLE: Final = "/.stackyard-volumes"
"""A masked directory of the container, in which it has the whole volumes of mounted parts."""

_TARGET_HASH_DIGITS: Final = 16  # enough to tell the mounts of one container apart
_MASKED: Final = (
    "/proc/asound /proc/acpi /proc/interrupts /proc/kcore /proc/keys /proc/latency_stats "
    "/proc/timer_list /proc/timer_stats /proc/sched_debug /proc/scsi /sys/firmware "
    "/sys/devices/virtual/powercap"
)
"""What those engines mask unless a request has a list of its own."""


class _Started(NamedTuple):
    """A running task, and one of the volumes that it fills."""

    task: Task
    source: TaskSource
    fill: VolumeFill


class _FilledMount(NamedTuple):
    """A task's mount of a volume that stands for a path of the project."""

    number: int  # its position among all mounts of the task
    fill: VolumeFill
    mount: Mount
    target: str  # with its templates filled in


class VolumeFills:
    """Fills the volumes of one node's tasks."""

    def __init__(self, engine: Engine, files: TaskFiles, cluster_id: str) -> None:
        """Work on the volumes of `engine`; `files` has the places for parts of volumes."""
        self._engine = engine
        self._files = files
        self._cluster_id = cluster_id
        self.users = ContainerUsers(engine, cluster_id)
        self.blobs = ExtensionPoint[Blobs | None](None)  # the registry provides them
        self._started: dict[TaskId, tuple[Task, TaskSource]] = {}

    def mount_parts(
        self, task: Task, templates: TemplateContext, host: Json, *, has_subpaths: bool
    ) -> None:
        """Replace the mounts in a ``HostConfig`` whose ``Subpath`` the engine cannot follow."""
        places: list[Json] = []
        for filled in _filled_mounts(task, templates):
            mount = filled.mount
            if not _subpath(mount) or (has_subpaths and mount.source):
                continue
            places = places or self._make_places(task)
            whole = next(other for other in host["Mounts"] if other["Target"] == filled.target)
            del whole["VolumeOptions"]["Subpath"]
            whole["Target"] = whole_target(filled.target)
            part = places[filled.number] | {"Target": filled.target, "ReadOnly": mount.read_only}
            host["Mounts"].append(part)
            if mount.source:
                masked = host.setdefault("MaskedPaths", _MASKED.split())
                if _WHOLE not in masked:
                    masked.append(_WHOLE)

    def follow(self, task: Task, source: TaskSource) -> None:
        """Remember a task whose container runs or is about to, so that `take_back` finds it.

        A task without named volumes is skipped: a restore test mounts only anonymous clones.
        """
        if _fills_of(task) and any(
            mount.source for mount in mounts_of(task.spec) if mount.type == "volume"
        ):
            self._started[task.id] = task, source

    def discard(self, task: Task) -> None:
        """Forget a task, and unmount its parts of volumes; a running container keeps them."""
        if _fills_of(task):
            self._started.pop(task.id, None)
            self._files.discard(part_id(task.id, "volumes"))

    def _make_places(self, task: Task) -> list[Json]:
        """Make an empty file in memory for each mount of a task; return bind mounts of them."""
        empty = MountedFile(target="", content=b"", uid=0, gid=0, mode=0)
        files = [empty] * len(mounts_of(task.spec))
        self._files.write(part_id(task.id, "volumes"), files)
        return self._files.mounts(part_id(task.id, "volumes"), files)

    async def make_ready(
        self, task: Task, templates: TemplateContext, container_id: str, source: TaskSource
    ) -> dict[str, str]:
        """Fill the volumes of a created container, and return what was not applied, with advice.

        Raises:
            Unavailable: retry.
            ClusterError: a volume cannot be made ready; the message says why.
        """
        mounts = list(_filled_mounts(task, templates))
        if not mounts:
            return {}
        uses = await self._uses_of(task, container_id, mounts)
        self.follow(task, source)
        unapplied: dict[str, str] = {}
        async with self._archives(task, source, [fill for _, fill in uses]) as archives:
            for (name, fill), of_volume in uses.items():
                volume = await self._volume(task, name, fill)
                supply = self._supply(task, fill, archives)
                plan = await _in_thread(
                    partial(volume.make_ready, supply, of_volume), fill, archives
                )
                subpaths = [one.subpath for one in of_volume]
                unapplied |= warnings_of(plan, fill, subpaths, is_file=supply.is_file)
        return unapplied

    async def _uses_of(
        self, task: Task, container_id: str, mounts: list[_FilledMount]
    ) -> dict[tuple[str, VolumeFill], list[Use]]:
        """Return how a created container uses each volume, by its engine's name and its fill."""
        container = await self._engine.inspect(container_id)
        targets = tuple(filled.target for filled in mounts)
        users = await self.users.at(container, targets, self._files.rules.root_of(task))
        volume_at = {
            normal_path(made["Destination"]): made.get("Name") for made in container["Mounts"]
        }
        has_places = any(whole_target(target) in volume_at for target in targets)
        places = self._make_places(task) if has_places else []
        uses: dict[tuple[str, VolumeFill], list[Use]] = {}
        for filled in mounts:
            whole = volume_at.get(whole_target(filled.target))  # if `mount_parts` has moved it
            use = Use(
                subpath=_subpath(filled.mount),
                writes=not filled.mount.read_only,
                user=users[filled.target],
                mount_points=tuple(_mount_points(container, filled.target)),
                place=Path(places[filled.number]["Source"]) if whole else None,
            )
            linked = volume_at.get(linked_directory(task, filled.target))
            name = whole or linked or volume_at[normal_path(filled.target)]
            uses.setdefault((name, filled.fill), []).append(use)
        return uses

    async def single_file(self, task: Task, source: TaskSource, fill: VolumeFill) -> bytes:
        """Return the project's content of a single file; nothing if it is large or was not sent."""
        async with self._archives(task, source, [fill]) as archives:
            entries = archives[fill.archive].archive.entries
        return next((one.content for one in entries if one.top == fill.path), b"")

    async def take_back(self, task: Task) -> None:
        """Undo the deliveries of a task that never came to run, or of a one-off task.

        The other tasks that use the volume keep running, so no start would restore their files.
        Their files are therefore delivered again here, the oldest spec first.
        """
        for fill in _fills_of(task):
            try:
                volume = await self._volume(task, fill.volume, fill)
            except NotFound:  # the task has ended before its container was created
                continue
            others = self._others_with(fill.volume, task)
            first = self._stamp(others[0].task) if others else Stamp()
            withdraw = partial(volume.withdraw, self._stamp(task), first)
            if not await _in_thread(withdraw, fill, {}):
                continue
            for other in others:
                async with self._archives(other.task, other.source, [other.fill]) as archives:
                    supply = self._supply(other.task, other.fill, archives)
                    await _in_thread(partial(volume.make_ready, supply, ()), fill, archives)

    def _others_with(self, volume: str, task: Task) -> list[_Started]:
        """Return the newest other task of each service that fills a volume, oldest first."""
        started = [
            _Started(other, source, fill)
            for other, source in self._started.values()
            for fill in _fills_of(other)
            if fill.volume == volume and owner_of(other.id) != owner_of(task.id)
        ]
        started.sort(key=lambda one: one.task.spec_version)
        newest = {(one.task.service_id, one.fill): one for one in started}
        return sorted(newest.values(), key=lambda one: one.task.spec_version)

    def _archives(
        self, task: Task, source: TaskSource, fills: Iterable[VolumeFill]
    ) -> AbstractAsyncContextManager[Archives]:
        targets = (one.archive for one in fills)
        return opened_archives(task, source, targets, self.blobs.value, WRITABLE_OF_TASK)

    async def _volume(self, task: Task, name: str, fill: VolumeFill) -> PathVolume:
        volume = await self._engine.volume(name)
        rules = self._files.rules
        if not is_own(volume["Driver"], volume.get("Options")):
            raise FailedPrecondition(
                f"volume {name} uses a custom driver or device on this node, so it cannot hold the "
                f"project's {fill.path}: remove that volume"
            )
        return PathVolume(data_directory(volume), rules.root_of(task), rules.root_uid)

    def _supply(self, task: Task, fill: VolumeFill, archives: Archives) -> Supply:
        files = archives[fill.archive]
        delivery = Delivery(files.archive, fill.path, self._stamp(task), time.time_ns())
        return Supply(delivery, files.open)

    def _stamp(self, task: Task) -> Stamp:
        return Stamp(self._cluster_id, task.spec_version, task.meta.version, task.meta.created_at)


def _fills_of(task: Task) -> tuple[VolumeFill, ...]:
    return extensions_of(task.spec).container.volume_fills


def whole_target(target: str) -> str:
    """Return the masked path at which a container has the whole volume of the part at `target`."""
    digest = hashlib.sha256(normal_path(target).encode()).hexdigest()
    return f"{_WHOLE}/{digest[:_TARGET_HASH_DIGITS]}"


def linked_directory(task: Task, target: str) -> str:
    """Return where a container has the volume of a database that it finds at `target` by a link.

    That is beside the link, so that ``chown -R`` of an entry point reaches it. The name cannot be
    guessed, since a web server may deny access only to the link.
    """
    target = normal_path(target)
    digest = hashlib.sha256(f"{task.id} {target}".encode()).hexdigest()[:_TARGET_HASH_DIGITS]
    return posixpath.join(posixpath.dirname(target), f".stackyard-{digest}")


def _filled_mounts(task: Task, templates: TemplateContext) -> Iterator[_FilledMount]:
    """Yield the mounts of the volumes that the task fills."""
    fills = {fill.volume: fill for fill in _fills_of(task)}
    if not fills:
        return
    for number, mount in enumerate(mounts_of(task.spec)):
        labels = (mount.volume_options or VolumeOptions()).labels or {}
        name = mount.source or labels.get(CLONE_LABEL, "")
        if mount.type == "volume" and name in fills:
            target = templates.fill(mount.target, "a mount's target")
            yield _FilledMount(number, fills[name], mount, target)


def _subpath(mount: Mount) -> str:
    path = (mount.volume_options or VolumeOptions()).subpath
    if path and not is_inside(path):
        raise InvalidArgument(f"{mount.target}: the subpath {path!r} is not a plain relative path")
    return path


def _mount_points(container: Json, target: str) -> Iterator[str]:
    """Yield the paths that the engine creates below a target, relative to that."""
    paths = [
        *(one["Destination"] for one in container["Mounts"]),
        *(container["HostConfig"].get("Tmpfs") or ()),
        container["Config"].get("WorkingDir") or "/",
    ]
    outer = normal_path(target)
    for path in map(normal_path, paths):
        if path != outer and is_within(path, outer):
            yield posixpath.relpath(path, outer)


async def _in_thread[T](work: Callable[[], T], fill: VolumeFill, archives: Archives) -> T:
    try:
        return await in_thread(work, archives)
    except OSError as error:
        raise _failure(fill, error) from error


def _failure(fill: VolumeFill, error: OSError) -> FailedPrecondition:
    why = error.strerror
    if error.errno in (errno.ENOSPC, errno.EDQUOT):
        why = "the disk of this node is full: free up disk space"
    elif error.errno in (errno.ELOOP, errno.ENOTDIR):
        why = f"{error.filename!r} is a symlink or not a directory: mount the real path instead"
    return FailedPrecondition(f"volume {fill.volume} cannot be prepared for {fill.path}: {why}")
