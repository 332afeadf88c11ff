"""Moves the data in the engine's own anonymous volumes to the named volumes of their slots.

A container has such volumes if an earlier release created it, or if it is older than the first
deployment of its service by ``stack``. The container keeps running, and its data moves when it has
stopped. Until then `node_volumes` reports each volume under its future name. `slot_volumes` calls
this module while it holds the slot's lock.
"""

import contextlib
from collections.abc import Callable
from pathlib import Path

from cluster.engine.engine import Engine
from cluster.engine.volume_directory import data_directory
from cluster.errors import NotFound
from cluster.executor import slot_files
from cluster.executor.image_files import ImageFiles
from cluster.executor.slot_directory import SlotDirectory, is_written, to_end
from cluster.executor.slot_mounts import mount_points, slot_labels, slot_targets, uncopied_targets
from cluster.log import log
from cluster.model.ids import TaskId
from cluster.model.spec_struct import Json
from cluster.model.task import Task
from cluster.model.volume import is_own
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
        """Adopt the volumes of a task's container once it has stopped; return those that wait."""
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
        """Return the volumes by their targets, each with a record of what the image gave it."""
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
            await self._record(task, container, tops)
        return found

    async def _record(self, task: Task, container: Json, tops: dict[str, Path]) -> None:
        """Find out what the image gave, by letting it give the same once more."""
        lacking = [one for one in tops if not await to_end(slot_files.has_record, tops[one])]
        if not lacking:
            return
        async with self._images.copied(container, lacking, uncopied_targets(task)) as fresh:
            for target in lacking:
                points = mount_points(container, target)
                image = container["Image"]
                await to_end(slot_files.record, tops[target], image, points, like=fresh[target])

    async def _adopt(self, task: Task, target: str, volume: Json) -> None:
        name = volume["Name"]
        top = data_directory(volume)
        if await is_written(top):
            await self._engine.create_volume(name, slot_labels(task, task.slot, target))
            await SlotDirectory(self._engine, await self._engine.volume(name)).keep(top)
            log.info("anonymous volume adopted", task=task.id, volume=name)
