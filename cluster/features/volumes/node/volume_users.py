"""Finds the containers that mount volumes, for `container_pauses`."""

import contextlib
from collections.abc import Collection

from cluster.engine.engine import Engine
from cluster.engine.volume_directory import data_directory, source_of
from cluster.errors import NotFound
from cluster.features.volumes.node.files import in_thread
from cluster.model.spec_struct import Json
from stack.engine_api.host_paths import is_within, normal_path


async def users_of(engine: Engine, volumes: Collection[str]) -> dict[str, str]:
    """Return the names of the containers that may read or write, by ID; ended ones too."""
    return await mounters_of(engine, volumes) | await _with_bind_mount(engine, volumes)


async def writers_of(engine: Engine, volumes: Collection[str]) -> dict[str, str]:
    """Return those of `users_of` that may write."""
    mounters = await mounters_of(engine, volumes, counts_readers=False)
    return mounters | await _with_bind_mount(engine, volumes)


async def mounters_of(
    engine: Engine, volumes: Collection[str], *, counts_readers: bool = True
) -> dict[str, str]:
    """Return those of `users_of` that mount a volume by its name."""

    def counts(mount: Json) -> bool:  # the engine's filter also matches the targets of mounts
        return mount.get("Name") in volumes and (counts_readers or mount.get("RW", True))

    listed = await engine.list_containers({"volume": list(volumes)})
    return {entry["Id"]: _name(entry) for entry in listed if any(map(counts, _mounts(entry)))}


async def inspect_all(engine: Engine, ids: Collection[str]) -> dict[str, Json]:
    """Inspect the containers that still exist; the states in a list are wrong after a full disk."""
    inspected = {}
    for container_id in ids:
        with contextlib.suppress(NotFound):
            inspected[container_id] = await engine.inspect(container_id)
    return inspected


async def _with_bind_mount(engine: Engine, volumes: Collection[str]) -> dict[str, str]:
    """Return the containers with a writable bind mount in a directory that is a volume's."""
    directories = []
    for name in volumes:
        with contextlib.suppress(NotFound):
            top = data_directory(await engine.volume(name))
            if directory := await in_thread(source_of, top):
                directories.append(directory)
    if not directories:
        return {}

    def writes(mount: Json) -> bool:
        is_written = mount.get("Type") == "bind" and bool(mount.get("RW"))
        source = normal_path(mount.get("Source") or "")
        return is_written and any(is_within(source, directory) for directory in directories)

    listed = await engine.list_containers({})
    return {entry["Id"]: _name(entry) for entry in listed if any(map(writes, _mounts(entry)))}


def _mounts(entry: Json) -> list[Json]:
    return entry.get("Mounts") or []


def _name(entry: Json) -> str:
    return str((entry.get("Names") or [entry["Id"]])[0]).lstrip("/")
