"""Lets the engine pull an image only while its disk keeps the reserve of free space.

The space that a pull needs is unknown in advance, because layers are compressed and some are
already present. So the disk is watched (`disks`), and the pull is aborted when it reaches the
reserve. The node then cleans up, and tries once more. `task_images` decides what is pulled.
"""

import asyncio
import contextlib
from collections.abc import Callable, Sequence
from typing import Final

from cluster.engine.engine import Engine
from cluster.errors import ClusterError, FailedPrecondition
from cluster.executor.disks import BYTES_PER_INODE, Disk, measure, nearly_full, wait_full
from cluster.executor.room_maker import RoomMaker
from cluster.runtime.extension_point import ExtensionPoint
from cluster.runtime.log import log
from cluster.runtime.task_group import run_beside, wait_at_most
from stack.engine_api.docker_phrases import NO_SPACE
from stack.engine_api.well_known import FREE_SPACE

SLACK_BYTES: Final = 16 << 20
"""Space that may go during a pull on a full disk: tasks write, and checking an image needs some."""

REMEMBERED_S: Final = 600.0
"""An image that did not fit is not tried again for so long, unless more is free."""

_SETTLE_S: Final = 1.0  # until the engine has noticed that nobody waits for a pull
_RELEASE_S: Final = 10.0  # until it has given up the layer that it was unpacking

PullContext = Callable[[str], contextlib.AbstractAsyncContextManager[object]]
"""Surrounds the pull of an image, given the name that the engine pulls."""


class NoRoom(FailedPrecondition):
    """An image does not fit on this node."""

    def __init__(self, image: str, disk: Disk) -> None:
        super().__init__(f"no room for image {image}: {disk}; {FREE_SPACE}")
        self.disk = disk


class ImagePulls:
    """The pulls of this node's engine."""

    def __init__(self, engine: Engine, directories: Callable[[], Sequence[str]]) -> None:
        """Pull through `engine`; `directories` returns where that keeps its data."""
        self._engine = engine
        self._directories = directories
        self._too_large: dict[str, tuple[Disk, float]] = {}  # by name: for which disk, until when
        self._running = 0
        self._has_leftovers = False
        self.room = RoomMaker()
        self.observer: ExtensionPoint[PullContext] = ExtensionPoint(contextlib.nullcontext)

    async def pull(self, name: str, encoded_auth: str | None, *, image: str) -> None:
        """Pull an image. `name` is its name for the engine, and `image` its name in messages.

        Raises:
            NoRoom: it does not fit; nothing of it is left.
            ClusterError: as for `Engine.pull`.
        """
        async with self.observer.value(name):
            try:
                await self._pull_if_it_fits(name, encoded_auth, image)
            except NoRoom as error:
                await self._make_room(error.disk)
                await self._pull_if_it_fits(name, encoded_auth, image)

    async def _make_room(self, former: Disk) -> None:
        """Have the node clean up a disk, which was as `former` before a pull that did not fit."""

        async def measured() -> Disk:
            return next(iter(await asyncio.to_thread(measure, [former.directory])), former)

        async def wait_released() -> None:
            while _has_more_room(former, await measured()):  # noqa: ASYNC110 - disks send no events
                await asyncio.sleep(_SETTLE_S)

        await wait_at_most(_RELEASE_S, wait_released())
        before = await measured()
        await self.room.make_room()
        if _has_more_room(await measured(), before):
            self._too_large.clear()

    async def _pull_if_it_fits(self, name: str, encoded_auth: str | None, image: str) -> None:
        disks = await asyncio.to_thread(measure, self._directories())
        full = nearly_full(disks)
        if full and await self._engine.image_origin(name) is None:
            raise NoRoom(image, full[0])
        now_s = asyncio.get_running_loop().time()
        self._too_large = {key: one for key, one in self._too_large.items() if one[1] > now_s}
        if name in self._too_large:
            former = self._too_large[name][0]
            for disk in disks:
                if disk.directory == former.directory and not _has_more_room(disk, former):
                    raise NoRoom(image, disk)
        is_alone = not self._running
        self._running += 1
        try:
            await self._pull_watching_disks(name, encoded_auth, image, disks)
        except NoRoom as error:
            log.warning("an image does not fit", image=image, disk=str(error.disk))
            if is_alone and self._running == 1:  # else another one may have taken the room
                self._too_large[name] = error.disk, now_s + REMEMBERED_S
            self._has_leftovers = True
            await asyncio.sleep(_SETTLE_S)
            raise
        finally:
            self._running -= 1
            if self._has_leftovers:
                await self.remove_leftovers()

    async def _pull_watching_disks(
        self, name: str, auth: str | None, image: str, disks: list[Disk]
    ) -> None:
        """Pull an image, and abort with `NoRoom` when a disk is down to its reserve."""

        async def watch() -> None:
            raise NoRoom(image, await wait_full(disks, slack_bytes=SLACK_BYTES))

        try:
            await run_beside(self._engine.pull(name, auth), watch())
        except ClusterError as error:
            if disks and NO_SPACE in str(error):
                raise NoRoom(image, min(disks, key=lambda disk: disk.free_bytes)) from error
            raise

    async def remove_leftovers(self) -> None:
        """Remove the layers of pulls that were broken off, unless another pull is running."""
        if not self._running:
            self._has_leftovers = False
            with contextlib.suppress(ClusterError):
                await self._engine.remove_unfinished_pulls()


def _has_more_room(disk: Disk, former: Disk) -> bool:
    gained_bytes = disk.free_bytes - former.free_bytes
    gained_inodes = disk.free_inodes - former.free_inodes
    return max(gained_bytes, gained_inodes * BYTES_PER_INODE) >= SLACK_BYTES
