"""Makes the volumes that stand for paths of the project ready, before a container starts.

`container` calls it, `container_users` finds the owners, and `volume_files` touches the files.

Engines before API 1.45 cannot mount a part of a volume. There the container gets a bind mount of a
place in memory, onto which this process mounts the opened part. It also gets the whole volume at a
masked path, so that the engine still lists it among the users of the volume.
"""

import asyncio
import ctypes
import errno
import hashlib
import os
import posixpath
import shlex
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.engine.engine import Engine
from cluster.errors import FailedPrecondition, InvalidArgument
from cluster.executor.container_users import ContainerUsers
from cluster.executor.fill_rules import Stamp, delivered, files_of, is_inside
from cluster.executor.mounted_files import MountedFile, TaskSource
from cluster.executor.project_files import archive_of
from cluster.executor.task_files import TaskFiles
from cluster.executor.template_context import TemplateContext
from cluster.executor.volume_files import Owner, Unapplied, locked_volume
from cluster.model.container import Mount, VolumeOptions
from cluster.model.hooks import extensions_of, is_step, owner_of, part_id
from cluster.model.ids import TaskId
from cluster.model.spec_struct import Json
from cluster.model.task import Task
from cluster.model.volume import DUMP_FILE, PENDING_DUMP, is_own
from cluster.model.volume_mounts import mounts_of
from stack.engine_api.extensions import VolumeFill
from stack.engine_api.host_paths import normal_path
from stack.engine_api.project_files import Entry
from stack.engine_api.wording import name_some

CLONE_LABEL: Final = "com.stackyard.clone-of"
"""On an anonymous volume that takes the place of a named one, as in a restore test."""

_WHOLE: Final = "/.stackyard-volumes"
_MASKED: Final = (
    "/proc/asound /proc/acpi /proc/interrupts /proc/kcore /proc/keys /proc/latency_stats "
    "/proc/timer_list /proc/timer_stats /proc/sched_debug /proc/scsi /sys/firmware "
    "/sys/devices/virtual/powercap"
)
"""What those engines mask unless a request has a list of its own."""

_MS_BIND: Final = 4096  # <sys/mount.h>
_NAMED_FILES: Final = 3

_libc = ctypes.CDLL(None, use_errno=True)
_threads = ThreadPoolExecutor(8, "fills")


class _Use(NamedTuple):
    """A mount of a filled volume; its part is mounted at `place`, if there is one."""

    subpath: str
    target: str
    writes: bool
    user: Owner
    place: Path | None


class VolumeFills:
    """Fills the volumes of one node's tasks."""

    def __init__(self, engine: Engine, files: TaskFiles, cluster_id: str) -> None:
        """Work on the volumes of `engine`; `files` has the places for parts of volumes."""
        self._engine = engine
        self._files = files
        self._cluster_id = cluster_id
        self._users = ContainerUsers(engine, cluster_id)
        self._started: dict[TaskId, tuple[Task, TaskSource]] = {}

    def mount_parts(
        self, task: Task, templates: TemplateContext, host: Json, *, has_subpaths: bool
    ) -> None:
        """Replace the mounts in a ``HostConfig`` whose ``Subpath`` the engine cannot follow."""
        places: list[Json] = []
        for number, _, mount, target in _filled_mounts(task, templates):
            if not _subpath(mount) or (has_subpaths and mount.source):
                continue
            places = places or self._make_places(task)
            whole = next(one for one in host["Mounts"] if one["Target"] == target)
            del whole["VolumeOptions"]["Subpath"]
            whole["Target"] = whole_target(target)
            host["Mounts"].append(places[number] | {"Target": target, "ReadOnly": mount.read_only})
            if mount.source and _WHOLE not in host.setdefault("MaskedPaths", _MASKED.split()):
                host["MaskedPaths"].append(_WHOLE)

    def follow(self, task: Task, source: TaskSource) -> None:
        """Note that a task's container runs, or is about to; restore tests have only clones."""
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
        files = [MountedFile(target="", content=b"", uid=0, gid=0, mode=0)]
        files *= len(mounts_of(task.spec))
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
        if not (mounts := list(_filled_mounts(task, templates))):
            return {}
        container, rules = await self._engine.inspect(container_id), self._files.rules
        is_mapped = extensions_of(task.spec).container.userns_mode != "host"
        root = Owner(rules.root_uid, rules.root_gid) if is_mapped else Owner()
        users = await self._users.at(container, tuple(one[3] for one in mounts), root)
        made = {normal_path(one["Destination"]): one.get("Name") for one in container["Mounts"]}
        has_places = any(whole_target(one[3]) in made for one in mounts)
        places = self._make_places(task) if has_places else []
        uses: dict[tuple[str, VolumeFill], list[_Use]] = {}
        for number, fill, mount, target in mounts:
            whole = made.get(whole_target(target))
            place = Path(places[number]["Source"]) if whole else None
            use = _Use(_subpath(mount), target, not mount.read_only, users[target], place)
            uses.setdefault((whole or made[normal_path(target)], fill), []).append(use)
        self.follow(task, source)
        unapplied: dict[str, str] = {}
        for (name, fill), of_volume in uses.items():
            unapplied.update(await self._fill(task, source, name, fill, of_volume))
        return unapplied

    async def take_back(self, task: Task) -> None:
        """Undo what a task has delivered that never came to run, if older ones use the volume.

        A rollback keeps those tasks, so none would start and bring their files back.
        """
        for fill in _fills_of(task):
            others = [
                (other, source, one)
                for other, source in self._started.values()
                for one in _fills_of(other)
                if one.volume == fill.volume and owner_of(other.id) != owner_of(task.id)
            ]
            for other, source, one in sorted(others, key=lambda o: o[0].spec_version)[-1:]:
                if other.spec_version < task.spec_version:
                    await self._fill(other, source, one.volume, one, (), task.spec_version)

    async def _fill(
        self,
        task: Task,
        source: TaskSource,
        name: str,
        fill: VolumeFill,
        uses: Sequence[_Use],
        failed_version: int | None = None,
    ) -> Iterator[tuple[str, str]]:
        volume = await self._engine.volume(name)
        if not is_own(volume["Driver"], volume.get("Options")):
            raise FailedPrecondition(
                f"volume {name} uses a custom driver or device on this node, so it cannot hold the "
                f"project's {fill.path}: remove that volume"
            )
        files = files_of(archive_of(task, source, fill.archive) if fill.archive else (), fill.path)
        stamp = Stamp(self._cluster_id, task.spec_version, task.meta.version, task.meta.created_at)
        top, roots = Path(volume["Mountpoint"]), {0, self._files.rules.root_uid}
        work = asyncio.wrap_future(
            _threads.submit(_make_ready, top, files, stamp, uses, roots, failed_version)
        )
        try:
            left = await asyncio.shield(work)
        except OSError as error:
            raise _failure(fill, error) from error
        finally:  # a transfer takes the volume when the task has ended
            await asyncio.wait({work})
        return _warnings(task, fill, uses, left, is_file=any(not f.path for f in files.values()))


def _fills_of(task: Task) -> tuple[VolumeFill, ...]:
    return extensions_of(task.spec).container.volume_fills


def whole_target(target: str) -> str:
    """Return where a container has the volume of which this process has mounted a part."""
    return f"{_WHOLE}/{hashlib.sha256(target.encode()).hexdigest()[:16]}"


def _filled_mounts(
    task: Task, templates: TemplateContext
) -> Iterator[tuple[int, VolumeFill, Mount, str]]:
    """Yield the mounts of filled volumes, each with its number, its fill and its target."""
    fills = {one.volume: one for one in _fills_of(task)}
    for number, mount in enumerate(mounts_of(task.spec) if fills else ()):
        labels = (mount.volume_options or VolumeOptions()).labels or {}
        name = mount.source or labels.get(CLONE_LABEL, "")
        if mount.type == "volume" and name in fills:
            yield number, fills[name], mount, templates.fill(mount.target, "a mount's target")


def _subpath(mount: Mount) -> str:
    path = (mount.volume_options or VolumeOptions()).subpath
    if path and not is_inside(path):
        raise InvalidArgument(f"{mount.target}: the subpath {path!r} is not a plain relative path")
    return path


def _make_ready(
    top: Path,
    files: Mapping[str, Entry],
    stamp: Stamp,
    uses: Sequence[_Use],
    roots: set[int],
    failed_version: int | None,
) -> Unapplied:
    """Make one volume ready; one that waits for its dump gets only what is needed to mount it."""
    with locked_volume(top) as volume:
        if volume.record.stamp.spec_version == failed_version:
            volume.record.stamp = stamp
        volume.record.mounted.update(one.subpath for one in uses if one.subpath)
        if (top.with_name(PENDING_DUMP) / DUMP_FILE).exists():
            left = Unapplied([], [])
            mounted = {path: files[path] for path in volume.record.mounted & files.keys()}
            volume.record.files |= {p: delivered(one, is_first=True) for p, one in mounted.items()}
            files = {path: replace(one, content=b"") for path, one in mounted.items()}
        else:
            left = volume.deliver(files, stamp)
        for use in uses:
            if use.subpath:
                volume.provide(use.subpath, files.get(use.subpath))
            with volume.opened(use.subpath) as part:
                if use.place is not None:
                    _bind(Path(f"/proc/self/fd/{part}"), use.place)
            volume.admit(use.subpath, use.user, roots, writes=use.writes)
    return left


def _bind(part: Path, place: Path) -> None:
    if part.is_dir():
        place.unlink()
        place.mkdir()
    if _libc.mount(bytes(part), bytes(place), None, ctypes.c_ulong(_MS_BIND), None):
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def _failure(fill: VolumeFill, error: OSError) -> FailedPrecondition:
    why = error.strerror
    if error.errno in (errno.ENOSPC, errno.EDQUOT):
        why = "the disk of this node is full: free up disk space"
    elif error.errno in (errno.ELOOP, errno.ENOTDIR):
        why = f"{error.filename!r} is a symlink or not a directory: mount the real path instead"
    return FailedPrecondition(f"volume {fill.volume} cannot be prepared for {fill.path}: {why}")


def _warnings(
    task: Task, fill: VolumeFill, uses: Sequence[_Use], left: Unapplied, *, is_file: bool
) -> Iterator[tuple[str, str]]:
    """Say what was not applied among the files that a container sees, and what a user can do."""
    policy = task.spec.restart_policy
    ends = task.is_of_job or is_step(task.id) or (policy is not None and policy.condition == "none")
    for paths in left:
        seen = {
            fill.path if is_file else posixpath.join(fill.path, path): (
                posixpath.join(use.target, path[len(use.subpath) :].lstrip("/")).rstrip("/"),
                use.writes,
            )
            for path in paths
            for use in sorted(uses, key=lambda one: one.writes)
            if f"{path}/".startswith(f"{use.subpath}/".lstrip("/"))
        }
        if not seen:
            continue
        names = name_some(map(shlex.quote, seen), _NAMED_FILES)
        path, (inside, writes) = next(iter(seen.items()))
        run, file = f"stack exec -T {task.service_name}", shlex.quote(inside)
        if paths is left.conflicts:
            text = (
                f"{names}: the project's version was not applied, as a container has changed or "
                f"deleted the one in volume {fill.volume}"
            )
            advice = f"to overwrite that, run `{run} tee {file} <{shlex.quote(path)} >/dev/null`"
        else:
            text = f"{names}: no longer in the project, but kept in volume {fill.volume} as data"
            advice = f"if it is not needed, run `{run} rm {file}`"
        if ends or not writes:  # no container to run that in
            advice = (
                f"to change that, edit the files of `stack volume save {fill.volume}`, and bring "
                f"them back with `stack volume load --plain {fill.volume}`"
            )
        else:
            advice += f" and `stack service update --force {task.service_name}` in the project"
        yield text, advice
