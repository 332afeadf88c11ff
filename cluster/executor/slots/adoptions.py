"""Moves the data in the engine's own anonymous volumes to the named volumes of their slots.

This move is called adoption. A container has such volumes if an earlier release created it. The
container keeps running, and its data moves when it has stopped. Until then `node_volumes` reports
each volume under its future name. `slot_volumes` calls this module while it holds the slot's lock.
"""

import contextlib
from collections.abc import Callable
from pathlib import Path

from cluster.engine.engine import Engine
from cluster.engine.volume_directory import data_directory
from cluster.errors import NotFound
from cluster.executor.slots import slot_files
from cluster.executor.slots.image_files import ImageFiles
from cluster.executor.slots.slot_directory import SlotDirectory, is_written, to_end
from cluster.executor.slots.slot_mounts import (
    mount_points,
    slot_labels,
    slot_targets,
    uncopied_targets,
)
from cluster.model.ids import TaskId
from cluster.model.spec_struct import Json
from cluster.model.tasks.task import Task
from cluster.model.volumes.volume import is_own
from cluster.runtime.log import log
from stack.engine_api.anonymous_volumes import UNADOPTED_LABEL, anonymous_name


class Adoptions:
    """The containers of one node that may have such volumes.

    Attributes:
        on_change: called when `unadopted` has changed.
    """

    def __init__(self, engine: Engine, images: ImageFiles) -> None:
        """Work on the volumes of `engine`."""
        self._engine = engine
        self._images = images
        self._running: dict[TaskId, list[Json]] = {}
        self.on_change: Callable[[], None] = lambda: None

    @property
    def unadopted(self) -> list[Json]:
        """The volumes of running containers, as the engine would list them with their new names."""
        return [volume for volumes in self._running.values() for volume in volumes]

    async def look_after(self, task: Task) -> list[Json]:
        """Adopt the volumes of a task's container if it has stopped.

        Return the volumes that cannot be adopted yet because the container still runs. They are
        listed in `unadopted` until a later call.
        """
        waiting: list[Json] = []
        try:
            container = await self._engine.inspect(task.container_name)
        except NotFound:
            pass
        else:
            volumes = await self._volumes_of(task, container)
            if container["State"]["Running"]:
                waiting = list(volumes.values())
            else:
                for target, volume in volumes.items():
                    await self._adopt(task, target, volume)
        if waiting != self._running.pop(task.id, []):
            self.on_change()
        if waiting:
            self._running[task.id] = waiting
        return waiting

    async def _volumes_of(self, task: Task, container: Json) -> dict[str, Json]:
        """Return the container's anonymous volumes by target, with their future names and labels.

        It also stores, beside each volume, a record of the files that came from the image.
        """
        targets = slot_targets(container["HostConfig"], container["Config"].get("Volumes") or ())
        found: dict[str, Json] = {}
        for mount in container["Mounts"] or ():
            target = mount["Destination"]
            if target in targets and is_own(mount["Driver"], None):
                labels = {**slot_labels(task, task.slot, target), UNADOPTED_LABEL: "true"}
                name = anonymous_name(task.service_name, task.slot, target)
                volume = await self._engine.volume(mount["Name"])
                found[target] = {**volume, "Name": name, "Labels": labels}
        tops = {target: data_directory(volume) for target, volume in found.items()}
        with contextlib.suppress(NotFound):  # without its image, all files count as written
            await self._record_image_files(task, container, tops)
        return found

    async def _record_image_files(self, task: Task, container: Json, tops: dict[str, Path]) -> None:
        """Record which files came from the image, for each directory in `tops` without a record.

        The volumes may have changed since, so the engine copies the image's files into new ones.
        """
        lacking = [one for one in tops if not await to_end(slot_files.has_record, tops[one])]
        if not lacking:
            return
        async with self._images.copied(container, lacking, uncopied_targets(task)) as fresh:
            for target in lacking:
                points = mount_points(container, target)
                image = container["Image"]
                await to_end(slot_files.record, tops[target], image, points, like=fresh[target])

    async def _adopt(self, task: Task, target: str, volume: Json) -> None:
        """Move the data into the slot's named volume, if a container has written any."""
        name = volume["Name"]
        top = data_directory(volume)
        if await is_written(top):
            await self._engine.create_volume(name, slot_labels(task, task.slot, target))
            await SlotDirectory(self._engine, await self._engine.volume(name)).keep(top)
            log.info("anonymous volume adopted", task=task.id, volume=name)
