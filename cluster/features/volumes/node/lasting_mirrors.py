"""Keeps the lasting mirrors of a node's volumes, and lends each to one transfer at a time.

A *mirror* is a local snapshot beside a volume (`mirror`). A *lasting* one is kept between backup
runs, so that it is quickly updated.
"""

import asyncio
import contextlib
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Final

from cluster.engine.volume_directory import mark_of
from cluster.features.volumes.node.files import room_at
from cluster.features.volumes.node.handlers import clean_up
from cluster.features.volumes.node.local_volumes import LocalVolumes
from cluster.features.volumes.node.mirror import Mirror
from cluster.features.volumes.node.pending_dumps import check_restored
from stack.engine_api.volume_markers import LASTING_MIRROR

_EXPIRE_EVERY_S: Final = 60  # an unused mirror costs only disk space meanwhile

MakeRoom = Callable[[Path], Awaitable[None]]
"""Makes room for a new mirror of the volume in a directory, or raises `DiskFull`."""


class LastingMirrors:
    """The lasting mirrors of one node.

    Attributes:
        on_removal: each is called with the name of a volume whose mirror is removed.
    """

    def __init__(self, volumes: LocalVolumes) -> None:
        self._volumes = volumes
        self.on_removal: list[Callable[[str], None]] = []
        self._mirrors: dict[str, Mirror] = {}  # by volume, as are the next two
        self._expiry_s: dict[str, float] = {}
        self._locks = defaultdict[str, asyncio.Lock](asyncio.Lock)

    def get(self, name: str) -> Mirror | None:
        """Return the lasting mirror of a volume, if it has one."""
        return self._mirrors.get(name)

    async def run(self) -> None:
        """Remove the mirrors that no leader has asked for in time, until cancelled."""
        while True:
            await asyncio.sleep(_EXPIRE_EVERY_S)
            for name, until_s in list(self._expiry_s.items()):
                if until_s < asyncio.get_running_loop().time() and not self._locks[name].locked():
                    await self.remove(name)

    @contextlib.asynccontextmanager
    async def lent(self, name: str, keep_s: float, make_room: MakeRoom) -> AsyncIterator[Mirror]:
        """Yield the mirror of a volume, which is new if need be, and keep it for `keep_s` more."""
        async with self._locks[name]:
            root = await self._volumes.root(name)
            check_restored(root, name)
            if name in self._mirrors and self._mirrors[name].mark != mark_of(root):
                await self._remove(name)
            if name not in self._mirrors:
                await make_room(root)
                directory = root.with_name(LASTING_MIRROR)
                self._mirrors[name] = Mirror(root, directory, notes_changes=False)
            try:
                yield self._mirrors[name]
            finally:
                self._expiry_s[name] = asyncio.get_running_loop().time() + keep_s
                with contextlib.suppress(OSError):  # the volume is gone
                    if not room_at(root):  # the service needs the disk more
                        await self._remove(name)

    async def remove(self, name: str) -> None:
        """Remove the mirror of a volume, once no transfer has it."""
        async with self._locks[name]:
            await self._remove(name)

    async def _remove(self, name: str) -> None:
        for forget in self.on_removal:
            forget(name)
        self._expiry_s.pop(name, None)
        if name in self._mirrors:
            await clean_up(self._mirrors.pop(name).remove)
