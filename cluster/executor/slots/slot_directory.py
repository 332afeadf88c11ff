"""Exchanges the data directory of a slot's volume, without losing a directory that has data.

`slot_volumes` and `adoptions` call it while they hold the lock of the slot. `slot_files` does the
work on the disk.

A directory is written if it differs from the files that the image gave it. A former directory is
one that was replaced while a container still ran with it. To set data aside is to keep it in a new
volume with another name.
"""

import asyncio
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from cluster.engine.aside_volumes import create_aside, set_aside
from cluster.engine.engine import Engine
from cluster.engine.volume_directory import data_directory
from cluster.executor.slots import slot_files
from cluster.locality.left_volumes import aside_name
from cluster.model.spec_struct import Json
from cluster.model.stack import stack_of
from cluster.model.units import Timestamp
from cluster.runtime.log import log
from stack.engine_api.well_known import TASK_ID_LABEL


@dataclass(frozen=True)
class SlotDirectory:
    """A volume of a slot, as the engine describes it."""

    engine: Engine
    volume: Json

    @property
    def name(self) -> str:
        """The name of the volume."""
        return str(self.volume["Name"])

    @property
    def top(self) -> Path:
        """The directory with its files."""
        return data_directory(self.volume)

    async def is_written(self) -> bool:
        """Whether the directory that a starting container would get has data."""
        return await is_written(self.top)

    async def users(self) -> list[Json]:
        """Return the running task containers that use the present directory, not a former one."""
        formers = await to_end(slot_files.formers_of, self.top)
        return [one for one in await self._running() if one["Id"] not in formers]

    async def settle(self, *, has_failed: bool = False) -> None:
        """Bring back or remove the former directories, as far as running containers allow.

        A former directory that is written or in use becomes the present one again, if the present
        one is unused and unwritten. `has_failed` says that the task which got the present directory
        never came to run. Its data then does not keep a running container's directory from
        returning.
        """
        for container_id, former in (await to_end(slot_files.formers_of, self.top)).items():
            runs = any(one["Id"] == container_id for one in await self._running())
            if runs:
                if await self.users() or (not has_failed and await self.is_written()):
                    continue
                await to_end(slot_files.trade, self.top, former)
            else:
                await self.keep(former)
            await to_end(slot_files.remove_former, self.top, former)

    async def keep(self, other: Path) -> None:
        """Move the data of an unused directory, if it is written, into this volume.

        If this volume is in use or written, the data is set aside in a new volume instead.
        """
        if not await is_written(other):
            return
        if not await self.users() and not await self.is_written():
            await to_end(slot_files.trade, self.top, other)
            return
        aside = aside_name(self.name, Timestamp(time.time_ns()))
        stack = stack_of(self.volume.get("Labels"))
        aside_top = await create_aside(self.engine, aside, former=self.name, stack=stack)
        await to_end(set_aside, other, aside_top, disk=self.top.parent)
        log.warning("set aside what a replaced task has written", volume=self.name, aside=aside)

    async def _running(self) -> list[Json]:
        filters = {"volume": [self.name], "label": [TASK_ID_LABEL], "status": ["running", "paused"]}
        return await self.engine.list_containers(filters)


async def is_written(top: Path) -> bool:
    """Whether a directory has more than what an image gave it."""
    return await to_end(slot_files.own_content, top) == "written"


async def to_end[**P, T](work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Work on files in a thread; a cancelled caller keeps its locks until that has ended."""
    running = asyncio.ensure_future(asyncio.to_thread(work, *args, **kwargs))
    try:
        return await asyncio.shield(running)
    finally:
        await asyncio.wait({running})
