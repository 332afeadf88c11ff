"""Keeps a task from starting while another container writes to the volume or path it takes over.

The other container belongs to a compose project, or is any other one that is not a task of this
cluster. Two databases on one volume destroy its data, and neither notices the other, as each has
its own process IDs.
"""

import asyncio
import posixpath
from typing import Any, Final

from cluster.engine.engine import Engine
from cluster.engine.volume_directory import data_directory, source_of
from cluster.errors import Unavailable
from cluster.executor.payloads.create_payload import CLUSTER_LABEL
from cluster.model.stack import stack_of
from cluster.model.tasks.task import Task
from cluster.model.tasks.volume_mounts import has_volumes, mounts_of
from cluster.model.volumes.volume import is_own
from stack.engine_api.host_paths import PATH_LABEL, is_within, normal_path
from stack.engine_api.well_known import SERVICE_ID_LABEL

_PROJECT_LABEL: Final = "com.docker.compose.project"
_SERVICE_LABEL: Final = "com.docker.compose.service"
_DIRECTORY_LABEL: Final = "com.docker.compose.project.working_dir"
_LIVE: Final = ["running", "paused", "restarting"]
_STARTED: Final = [*_LIVE, "exited"]


async def check_former_writers(engine: Engine, task: Task, container_id: str) -> None:
    """Check that the created container of a task would not be the second writer of a volume.

    Any other writer of a volume blocks the task, unless the volume may be shared, as with a backup
    container that joins it. The same service in a compose project with the stack's name blocks the
    task even then.

    A bind mount, or a host path that a volume has taken over, is blocked only by the service of the
    same name in the compose project to which the path belongs.

    Raises:
        Unavailable: the task must wait; the text says what to stop.
    """
    volumes = (
        sorted(_writable_volumes(await engine.inspect(container_id))) if has_volumes(task) else []
    )
    for volume in volumes:
        writers = [
            one
            for one in await engine.list_containers({"volume": [volume], "status": _LIVE})
            if CLUSTER_LABEL not in (one.get("Labels") or {}) and volume in _writable_volumes(one)
        ]
        if writers and await _may_be_shared(engine, task, volume):
            writers = [one for one in writers if _service_name(one) == task.service_name]
        await _check_no_writers(engine, writers, f"volume {volume}")
    paths = [one.source for one in mounts_of(task.spec) if one.type == "bind" and not one.read_only]
    paths += await _taken_over_paths(engine, volumes)
    name = task.service_name.removeprefix(f"{stack_of(task.service_labels)}_")
    filters = {"label": [f"{_SERVICE_LABEL}={name}"], "status": _LIVE}
    namesakes = await engine.list_containers(filters) if paths else []
    for path in map(normal_path, paths):
        await _check_no_writers(engine, [one for one in namesakes if _keeps_data(one, path)], path)


async def _check_no_writers(engine: Engine, writers: list[dict[str, Any]], storage: str) -> None:
    """Raise `Unavailable` if there are writers, so that the agent waits and tries again."""
    if writers:
        names = sorted(min(w.get("Names") or [w["Id"]], key=len).lstrip("/") for w in writers)
        host = (await engine.info())["Name"]
        raise Unavailable(
            f"waiting: container {names[0]} still writes to {storage}: run "
            f"`docker stop {' '.join(names)}` on {host}"
        )


async def _taken_over_paths(engine: Engine, volumes: list[str]) -> list[str]:
    """Return the directories and files of the host in which the data of these volumes lives."""
    paths = []
    for name in volumes:
        volume = await engine.volume(name)
        if PATH_LABEL not in (volume.get("Labels") or {}):
            continue
        if path := await asyncio.to_thread(source_of, data_directory(volume)):
            paths.append(path)
    return paths


def _keeps_data(container: dict[str, Any], path: str) -> bool:
    """Whether a compose project's container may write to a path in or beside that project."""
    labels = container["Labels"]
    mounts = container.get("Mounts") or ()
    project = labels.get(_DIRECTORY_LABEL)
    if not project or CLUSTER_LABEL in labels:
        return False
    above = posixpath.dirname(project)  # not "/", which has the engine's socket
    is_near = is_within(path, project if above == "/" else above)
    written = (one.get("Source", "") for one in mounts if one.get("RW"))
    return is_near and any(is_within(source, path) for source in written)


async def _may_be_shared(engine: Engine, task: Task, volume: str) -> bool:
    """Whether a volume is shared by its driver, made by the task's stack, or used by it before."""
    stack = stack_of(task.service_labels)
    found = await engine.volume(volume)
    if not is_own(found["Driver"], found.get("Options")):
        return True
    if stack and stack_of(found.get("Labels") or {}) == stack:
        return True
    service = f"{SERVICE_ID_LABEL}={task.service_id}"
    filters = {"volume": [volume], "label": [service], "status": _STARTED}
    return bool(await engine.list_containers(filters))


def _service_name(container: dict[str, Any]) -> str:
    """Return what the service of a compose project's container is called in a stack."""
    labels = container.get("Labels") or {}
    return f"{labels.get(_PROJECT_LABEL, '')}_{labels.get(_SERVICE_LABEL, '')}"


def _writable_volumes(container: dict[str, Any]) -> set[str]:
    mounts = container.get("Mounts") or ()
    return {mount["Name"] for mount in mounts if mount.get("RW") and mount.get("Name")}
