"""Finds the directories with a container's data, and keeps its host name there (`name_records`).

`cluster.executor.container` asks for the name when it creates a container. It has the name recorded
before the container starts, and when it finds one running, which an earlier release may have made.
"""

import asyncio
import contextlib
from pathlib import Path

from msgspec.structs import replace

from cluster.engine.engine import Engine
from cluster.engine.volume_directory import data_directory
from cluster.errors import NotFound
from cluster.executor.host_names.name_records import (
    DataDirectory,
    Replica,
    choose_name,
    record_name,
)
from cluster.executor.payloads.template_context import TemplateContext
from cluster.model.nodes.node import NodeDescription
from cluster.model.services.container import Mount
from cluster.model.spec_struct import Json
from cluster.model.tasks.host_names import data_mounts, may_keep_host_name
from cluster.model.tasks.task import Task
from cluster.model.volumes.volume import is_own
from stack.engine_api.anonymous_volumes import anonymous_name, is_deployed
from stack.engine_api.host_names import is_generated


async def with_host_name(engine: Engine, task: Task, node: NodeDescription, payload: Json) -> Json:
    """Return a create request with the lasting host name, if the task is a replica with data."""
    mounts = _mounts(task, node, payload["HostConfig"]) if keeps_host_name(task) else []
    if not mounts:
        return payload
    directories = await _directories(engine, mounts)
    name = await asyncio.to_thread(choose_name, Replica(task, node.hostname), directories)
    return {**payload, "Hostname": name}


async def keep_host_name(
    engine: Engine, task: Task, node: NodeDescription, container: Json
) -> None:
    """Record the host name of a task's inspected container with its data."""
    if not keeps_host_name(task):
        return
    name = container["Config"]["Hostname"]
    directories = await _directories(engine, _mounts(task, node, container["HostConfig"]))
    if directories and is_generated(name):
        await asyncio.to_thread(record_name, Replica(task, node.hostname), directories, name)


def keeps_host_name(task: Task) -> bool:
    """Whether the host name of a task is recorded, if its container has data."""
    return is_deployed(task.service_labels) and may_keep_host_name(task)


def _mounts(task: Task, node: NodeDescription, host: Json) -> list[Mount]:
    """Return a task's mounts for data, with the volumes of its slot that a ``HostConfig`` has."""
    fill = TemplateContext(task, node).fill
    mounts = [
        replace(mount, source=fill(mount.source, "a mount's source"))
        for mount in data_mounts(task.spec)
    ]
    for made in host.get("Mounts") or ():
        of_slot = anonymous_name(task.service_name, task.slot, made["Target"])
        if made.get("Source") == of_slot:
            mounts.append(Mount(source=of_slot, target=made["Target"]))
    return mounts


async def _directories(engine: Engine, mounts: list[Mount]) -> list[DataDirectory]:
    """Return the directories of mounts, except of volumes that are new or that a driver keeps."""
    directories = []
    for mount in mounts:
        if mount.type == "bind":
            directories.append(DataDirectory(Path(mount.source), mount.source, mount.target))
            continue
        with contextlib.suppress(NotFound):
            volume = await engine.volume(mount.source)
            if is_own(volume["Driver"], volume.get("Options")):
                top = data_directory(volume)
                directories.append(DataDirectory(top, mount.source, mount.target))
    return directories
