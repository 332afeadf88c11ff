"""Finds the directories with a container's data, and words the warnings of `start_watch`."""

import asyncio
import contextlib
from pathlib import Path
from typing import NamedTuple

from cluster.engine.engine import Engine
from cluster.engine.volume_directory import data_directory
from cluster.executor.initialisation import storage_of
from cluster.model.spec_struct import Json
from cluster.model.stack import stack_of
from cluster.model.tasks.host_names import short_service_name
from cluster.model.tasks.task import Task
from cluster.model.volumes.volume import is_own
from stack.engine_api.databases import has_database_files, is_database
from stack.engine_api.host_paths import may_hold_data


class DataPlace(NamedTuple):
    """A directory that a container writes to."""

    path: Path
    source: str  # the volume's name, or the mounted path
    volume: str = ""  # the volume whose removal deletes the data, if there is one


class Interruption(NamedTuple):
    """The warning about a place that may be half set up."""

    problem: str  # with the steps that delete the data
    keeping: str  # how to keep the data instead
    needs_consent: bool = False  # it stops deployments until a user has chosen

    def __str__(self) -> str:
        return f"{self.problem}. {self.keeping}"


async def data_places(engine: Engine, inspected: Json) -> list[DataPlace]:
    """Return the places of a container, except volumes that a driver or a file server keeps."""
    places = []
    for mount in storage_of(inspected):
        source = mount.get("Source", "")
        if mount.get("Type") == "bind" and may_hold_data(source):
            places.append(DataPlace(Path(source), source))
        elif mount.get("Type") == "volume":
            volume = await engine.volume(mount["Name"])
            if place := await asyncio.to_thread(_place_of_volume, volume):
                places.append(place)
    return list(dict.fromkeys(places))


def interruption_warning(
    task: Task, place: DataPlace, node_name: str, *, is_kept: bool
) -> Interruption:
    """Say that a place may be half set up, and how to go on; this blocks.

    Only the warning about a database stops deployments. Many other programs crash once at their
    first start, as when their database is not ready, and then complete their files by themselves.
    """
    if place.volume:
        subject = f"volume {place.volume}"
        # Other nodes may have good data under that name, as for a global service.
        removal = f"run `stack volume rm --node {node_name} {place.volume}`"
    else:
        subject = f"directory {place.path} on {node_name}"
        removal = "empty that directory"
    stack = f"stack -p {stack_of(task.service_labels)}"
    service = short_service_name(task)
    problem = (
        f"{subject} may be incomplete, as the first start of {task.service_name} on it was"
        f" interrupted. To delete the data and start afresh, run `{stack} down {service}`,"
        f" {removal}, and deploy again"
    )
    if is_kept:
        keeping = "The service was restarted, so the data is kept and this warning ends"
    elif _is_of_database(task, place):
        keeping = f"To keep the data as it is, deploy once with --accept {place.source}"
        return Interruption(problem, keeping, needs_consent=True)
    else:
        keeping = f"To keep the data and end this warning, run `{stack} restart {service}`"
    return Interruption(problem, keeping)


def _is_of_database(task: Task, place: DataPlace) -> bool:
    with contextlib.suppress(OSError):
        if has_database_files(path.name for path in place.path.iterdir()):
            return True
    container = task.spec.container
    return is_database(container.image, (*container.command, *container.args))


def _place_of_volume(volume: Json) -> DataPlace | None:
    name = volume["Name"]
    options = volume.get("Options") or {}
    if is_own(volume["Driver"], options):
        top = data_directory(volume)
        if top.is_symlink():  # it has taken over a directory of the host
            return DataPlace(top.readlink(), name)
        return DataPlace(top, name, volume=name)
    if "bind" in options.get("o", "").split(",") and options.get("device"):
        return DataPlace(Path(options["device"]), name)
    return None
