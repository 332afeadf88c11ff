"""Describes the named volumes of the local engine for the managers, and notices their changes.

`volume_contents` says whether containers have written to them, `volume_glances` which are empty or
hold a database, and `adoptions` adds those that are still anonymous. It also checks the volumes of
a task before its container is made.

A plain container is one that is not a task. A writer is a running plain container with a writable
mount of a volume, or of the host directory that a volume has taken over as its data.
"""

import asyncio
import contextlib
import datetime
import math
import os
import re
from collections import Counter, deque
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Set
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, Final, NamedTuple, NoReturn

from msgspec.structs import replace

from cluster.engine.engine import Engine
from cluster.engine.outdated_directories import bring_back, bring_back_for_bind, put_away_around
from cluster.engine.volume_directory import check_directory, data_directory, source_of
from cluster.errors import FailedPrecondition, NotFound
from cluster.executor.payloads.create_payload import CLUSTER_LABEL
from cluster.executor.slots.adoptions import Adoptions
from cluster.executor.volumes.volume_contents import VolumeContents
from cluster.executor.volumes.volume_glances import Glance, VolumeGlances
from cluster.locality.anonymous import volumes_among
from cluster.locality.vanished import NEEDED_VOLUMES_LABEL
from cluster.model.tasks.task import Task
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.volume import NodeVolume, is_own
from cluster.model.volumes.volume_recovery import ASIDE_LABEL
from cluster.runtime.log import log
from cluster.runtime.task_group import TaskGroup
from stack.engine_api.anonymous_volumes import UNADOPTED_LABEL
from stack.engine_api.host_paths import DIRECTORY_LABEL, may_hold_data, normal_path, overlap
from stack.engine_api.redaction import redacted_option
from stack.engine_api.volume_options import VolumeSettings, difference, is_other_data, way_out
from stack.engine_api.well_known import SERVICE_ID_LABEL

MAX_VOLUMES: Final = 5000
"""The most volumes in a report, which the managers store; see `fair_share`."""

MAX_WRITERS: Final = 3
WRITER_CHANGES: Final = 10
WRITER_PERIOD_S: Final = 600.0
"""At most `WRITER_CHANGES` are reported in this time, as each is a write to the managers' log.

The end of a writer that a report has named is always reported, or the managers would warn of it.
"""

LOOK_TIMEOUT_S: Final = 30.0
"""A volume's directory may be on a file server that is gone, which must not hide a task's end."""

_SINCE_FILE: Final = "volumes-compared"  # empty; the time of its last change counts
_ANONYMOUS: Final = re.compile("[0-9a-f]{64}")
_STACK_LABEL: Final = "com.docker.stack.namespace"
_EVENTS: Final = {
    "type": ["volume", "container"],
    "event": ["create", "destroy", "start", "die", "rename", "mount", "unmount"],
}


class _Writer(NamedTuple):
    name: str
    volumes: frozenset[str]
    paths: frozenset[str]  # of its bind mounts

    def writes_to(self, volume: NodeVolume) -> bool:
        if volume.name in self.volumes:
            return True
        return bool(volume.directory) and any(overlap(volume.directory, p) for p in self.paths)


class NodeVolumes:
    """The named volumes of an engine."""

    def __init__(self, engine: Engine, adoptions: Adoptions) -> None:
        """Read them from `engine`, which the caller opens."""
        self._engine = engine
        self._adoptions = adoptions
        self._contents = VolumeContents()
        self._glances = VolumeGlances()
        self._watched: tuple[NodeVolume, ...] = ()  # those with a content, as last listed
        self._in_place: tuple[NodeVolume, ...] = ()  # those with a directory, as last listed
        self._writing: dict[str, _Writer] | None = None  # by container; events keep it current
        self._listed_writers: frozenset[str] = frozenset()  # the names in the latest listing
        self._reported_at_s: deque[float] = deque(maxlen=WRITER_CHANGES)

    async def list(self) -> tuple[NodeVolume, ...]:
        """Return all named volumes, sorted by name.

        Raises:
            ClusterError: the engine cannot list them; retry.
        """
        unadopted = self._adoptions.unadopted  # first, so that none is missed while it is adopted
        listed = (*await self._engine.list_volumes(), *unadopted)
        named = {one["Name"]: one for one in listed if not _ANONYMOUS.fullmatch(one["Name"])}
        contents = await self._contents.of(named.values())
        directories = await asyncio.to_thread(_directories, named.values())
        glances = await self._glances.of(named.values())
        volumes = []
        for name, one in named.items():
            glance = glances.get(name, Glance())
            volume = replace(
                described(one),
                content=contents.get(name, ""),
                directory=directories.get(name, ""),
                databases=glance.databases,
                is_empty=glance.is_empty,
            )
            volumes.append(volume)
        self._in_place = tuple(one for one in volumes if one.directory)
        writing = await self._list_writers() if self._writing is None else self._writing
        writers = sorted(writing.values(), key=lambda one: one.name)
        shown = fair_share(replace(one, writers=_writer_names(writers, one)) for one in volumes)
        self._listed_writers = frozenset(name for one in shown for name in one.writers)
        self._watched = tuple(one for one in shown if one.content)
        return shown

    async def may_have_written(self, task: Task, known: Set[str]) -> bool:
        """Whether a task's volumes may have data now, apart from those with the names `known`.

        The data of an unadopted volume moves when its container stops, so only `list` finds it.
        """
        used = [one for one in volumes_among(self._watched, task) if one.name not in known]
        if any(UNADOPTED_LABEL in one.labels for one in used):
            return True
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(LOOK_TIMEOUT_S):
                return await self._contents.has_written({one.name for one in used})
        return False

    async def watch(self, on_change: Callable[[], None]) -> NoReturn:
        """Call `on_change` for the changes that the engine knows nothing of, until cancelled."""
        self._adoptions.on_change = on_change
        async with TaskGroup() as group:
            group.create_task(self._glances.run(on_change))
            await self._contents.run(on_change)

    @asynccontextmanager
    async def changes(self) -> AsyncIterator[AsyncIterator[str]]:
        """Iterate over changes: the name of a volume that stackd has removed, "" for any other.

        Raises:
            Unavailable: the engine ended the stream.
        """
        async with self._engine.events(_EVENTS) as events:
            self._engine.removed_volumes.clear()  # their events were missed
            self._writing = await self._list_writers()
            self._contents.look_soon()  # for the events that were missed
            self._glances.look_soon()
            try:
                yield self._changes(events, self._writing)
            finally:
                self._writing = None

    async def _changes(
        self, events: AsyncIterator[dict[str, Any]], writing: dict[str, _Writer]
    ) -> AsyncIterator[str]:
        async for event in events:
            actor = event.get("Actor") or {}
            action = event.get("Action")
            name = str(actor.get("ID", ""))
            if event.get("Type") != "container":
                change = self._on_volume_event(action, name)
                if change is not None:
                    yield change
                continue
            is_plain = CLUSTER_LABEL not in (actor.get("Attributes") or {})
            may_write = action == "start" or name in writing
            if is_plain and may_write and await self._update_writer(action, name, writing):
                yield ""

    def _on_volume_event(self, action: str | None, name: str) -> str | None:
        """Note an event of a volume; return what `changes` yields for it, None for nothing."""
        if action in {"mount", "unmount"}:
            self._contents.look_soon(name)
            self._glances.look_soon(name)
            is_in_place = any(volume.name == name for volume in self._in_place)
            # With the first mount, the copy of a file that the volume has taken over is final.
            return "" if action == "mount" and is_in_place else None
        is_own_removal = action == "destroy" and name in self._engine.removed_volumes
        if is_own_removal:
            self._engine.removed_volumes.remove(name)
        if _ANONYMOUS.fullmatch(name):
            return None
        self._contents.forget(name)
        self._glances.forget(name)
        return name if is_own_removal else ""

    async def _update_writer(
        self, action: str | None, container: str, writing: dict[str, _Writer]
    ) -> bool:
        """Update `writing` after an event of a plain container; return whether a report is due."""
        before = writing.get(container)
        inspected = await self._inspect_writer(container)
        if inspected is None or action in {"die", "destroy"}:
            writing.pop(container, None)
        else:
            writing[container] = inspected
        after = writing.get(container)
        if after == before or not (self._is_shown(before) or self._is_shown(after)):
            return False
        if after is None and before is not None and before.name in self._listed_writers:
            return True
        return self._take_report_allowance()

    def _is_shown(self, writer: _Writer | None) -> bool:
        """Whether a writer appears in reports. Most bind mounts do not touch any volume's data."""
        if writer is None:
            return False
        return bool(writer.volumes) or any(map(writer.writes_to, self._in_place))

    def _take_report_allowance(self) -> bool:
        """Count a change of the writers and return True, unless there were too many recently."""
        now_s = asyncio.get_running_loop().time()
        is_often = len(self._reported_at_s) == WRITER_CHANGES
        if is_often and now_s - self._reported_at_s[0] < WRITER_PERIOD_S:
            return False
        self._reported_at_s.append(now_s)
        return True

    async def _inspect_writer(self, container: str) -> _Writer | None:
        try:
            found = await self._engine.inspect(container)
        except NotFound:
            return None
        return _writer(found["Name"], found)

    async def _list_writers(self) -> dict[str, _Writer]:
        """Return the plain containers that run and may write to named volumes or paths, by ID."""
        writers = {}
        for container in await self._engine.list_containers({"status": ["running", "paused"]}):
            if CLUSTER_LABEL in (container.get("Labels") or {}):
                continue
            name = min(
                container.get("Names") or [container["Id"]], key=len
            )  # links add longer ones
            if writer := _writer(name, container):
                writers[container["Id"]] = writer
        return writers


def fair_share(volumes: Iterable[NodeVolume]) -> tuple[NodeVolume, ...]:
    """Return at most `MAX_VOLUMES`, sorted by name; the stacks with the most lose some."""
    counts = Counter[str]()
    turns = []
    for volume in sorted(volumes, key=lambda one: one.name):
        stack = volume.labels.get(_STACK_LABEL, "")
        counts[stack] += 1
        turns.append((counts[stack], volume))
    first = sorted(turns, key=lambda turn: turn[0])[:MAX_VOLUMES]
    return tuple(sorted((volume for _, volume in first), key=lambda one: one.name))


def _writer(name: str, container: Mapping[str, Any]) -> _Writer | None:
    """Return what a container may write to, None if that is no named volume and no data path."""
    written = [one for one in container.get("Mounts") or () if one.get("RW")]
    names = (one.get("Name") for one in written)
    volumes = frozenset(one for one in names if one and not _ANONYMOUS.fullmatch(one))
    sources = (normal_path(one["Source"]) for one in written if one.get("Type") == "bind")
    paths = frozenset(filter(may_hold_data, sources))
    return _Writer(name.removeprefix("/"), volumes, paths) if volumes or paths else None


def _writer_names(writers: Iterable[_Writer], volume: NodeVolume) -> tuple[str, ...]:
    return tuple(one.name for one in writers if one.writes_to(volume))[:MAX_WRITERS]


def _directories(volumes: Iterable[Mapping[str, Any]]) -> dict[str, str]:
    """Return for each volume the directory of the host that it has taken over, or ""; it blocks."""
    own = (one for one in volumes if is_own(one["Driver"], one.get("Options")))
    return {one["Name"]: source_of(data_directory(one)) for one in own}


def compared_since_s(state_dir: Path) -> float:
    """Return the Unix time since which this node compares the options of volumes with mounts.

    It is 0 if the node has never run an earlier release, which did not compare them. The first call
    stores the time, and must come before the agent saves its tasks in `state_dir`.
    """
    path = state_dir / _SINCE_FILE
    try:
        if not path.exists():
            is_upgraded = any(state_dir.glob("agent.*"))
            path.touch(mode=0o600)
            os.utime(path, None if is_upgraded else (0, 0))
        return path.stat().st_mtime
    except OSError:  # a full disk must not stop services: the next start notes it
        return math.inf


async def check_needed(engine: Engine, task: Task, payload: Mapping[str, Any]) -> None:
    """Refuse to create a container for which the engine would replace data with an empty volume.

    Raises:
        FailedPrecondition: a volume is gone that the leader expects here.
    """
    needed = task.service_labels.get(NEEDED_VOLUMES_LABEL, "").split()
    for mount in payload["HostConfig"].get("Mounts") or ():
        name = mount.get("Source")
        if mount["Type"] != "volume" or name not in needed:
            continue
        try:
            await engine.volume(name)
        except NotFound as error:
            raise FailedPrecondition(
                f"volume {name} is missing on this node: restore it, or begin with an empty one:"
                f" `stack volume use {name} NODE`"
            ) from error


async def check_volumes(
    engine: Engine, payload: Mapping[str, Any], since_s: float, stack: str
) -> None:
    """Refuse to create a container if a volume here would lead it to other data than it asks for.

    There are two exceptions, because earlier releases did not compare options. A service may go on
    if one of its containers here has the same mount. It may also go on if it has no container left
    and the volume is older than `since_s`. The doctor reports both cases.

    Outdated files that were put away return to their directory, as the user has chosen it again.

    `stack` is that of the service, "" for none.

    Raises:
        FailedPrecondition: a volume has other options, or its directory is gone.
    """
    for mount in payload["HostConfig"].get("Mounts") or ():
        name = mount.get("Source")
        if mount["Type"] == "bind" and name and not mount.get("ReadOnly"):
            await _bring_back_bound_files(engine, Path(name))
        wanted = _asked_by(mount)
        if mount["Type"] != "volume" or not name or not any(wanted):
            continue
        try:
            volume = await engine.volume(name)
        except NotFound:
            continue
        if is_own(volume["Driver"], volume["Options"]):
            if ASIDE_LABEL not in (volume["Labels"] or ()):  # `volume use` may choose an old copy
                await asyncio.to_thread(bring_back, data_directory(volume))
            # The engine would copy the image's files into the mount point of a missing disk.
            await asyncio.to_thread(check_directory, data_directory(volume))
        actual = VolumeSettings(volume["Driver"], volume["Options"] or {}, volume["Labels"] or {})
        text = difference(actual, wanted)
        if not text:
            continue
        service_id = payload["Labels"][SERVICE_ID_LABEL]
        is_old = described(volume).created_at < since_s * SECOND_NS
        if is_other_data(actual, wanted) and not await _has_used_same_options(
            engine, service_id, mount, guess=is_old
        ):
            if actual.labels.get(_STACK_LABEL, "") != stack:
                text = "other options"  # the values are not for the users of another stack
            raise FailedPrecondition(f"volume {name} on this node has {text}: {way_out(name)}")
        log.warning("a volume has other options than a task asks for", volume=name, has=text)


async def _has_used_same_options(
    engine: Engine, service_id: str, mount: Mapping[str, Any], *, guess: bool
) -> bool:
    """Whether a container of a service has asked for a volume with the same driver and options.

    Without any container that has the volume, the result is `guess`.
    """
    filters = {"volume": [mount["Source"]], "label": [f"{SERVICE_ID_LABEL}={service_id}"]}
    containers = await engine.list_containers(filters)
    for container in containers:
        with contextlib.suppress(NotFound):
            mounts = (await engine.inspect(container["Id"]))["HostConfig"].get("Mounts") or ()
            if any(_asks_for_same(other, mount) for other in mounts):
                return True
    return guess and not containers


def _asks_for_same(mount: Mapping[str, Any], other: Mapping[str, Any]) -> bool:
    """Whether two mounts name one volume with equal drivers and options; labels may differ."""
    first = _asked_by(mount)
    second = _asked_by(other)
    has_same_name = mount.get("Source") == other.get("Source")
    return has_same_name and first.driver == second.driver and first.options == second.options


def _asked_by(mount: Mapping[str, Any]) -> VolumeSettings:
    options = mount.get("VolumeOptions") or {}
    driver = options.get("DriverConfig") or {}
    return VolumeSettings(
        driver.get("Name") or "", driver.get("Options") or {}, options.get("Labels") or {}
    )


def described(volume: Mapping[str, Any]) -> NodeVolume:
    """Describe a volume as the engine lists it, without passwords in its options.

    The label of a directory is left out, so that it travels with no move or backup.
    """
    labels = volume.get("Labels") or {}
    return NodeVolume(
        name=str(volume["Name"]),
        driver=str(volume.get("Driver") or "local"),
        labels={name: value for name, value in labels.items() if name != DIRECTORY_LABEL},
        options={
            name: redacted_option(str(value), name)
            for name, value in (volume.get("Options") or {}).items()
        },
        created_at=_timestamp(str(volume.get("CreatedAt") or "")),
    )


def _timestamp(text: str) -> Timestamp:
    """Read a time as the engine prints it, to the second; 0 if there is none."""
    try:
        seconds = int(datetime.datetime.fromisoformat(text).timestamp())
        return Timestamp(max(0, seconds) * SECOND_NS)  # year 1: the driver reports none
    except ValueError:
        return Timestamp(0)


async def _bring_back_bound_files(engine: Engine, source: Path) -> None:
    if directory := await asyncio.to_thread(put_away_around, source):
        listed = await engine.list_volumes()
        tops = [data_directory(one) for one in listed if is_own(one["Driver"], one.get("Options"))]
        await asyncio.to_thread(bring_back_for_bind, directory, tops)
