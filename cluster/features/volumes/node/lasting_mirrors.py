"""Keeps the lasting mirrors of a node's volumes, and lends each to one transfer at a time.

A *mirror* is a local snapshot beside a volume (`mirror`). A *lasting* one is kept between backup
runs, and over restarts, so that it is quickly updated. Saves and moves *borrow* it.
They may take hours, so a backup run that has waited for long leaves it to them, and makes another.
"""

import asyncio
import contextlib
import os
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable
from itertools import count
from pathlib import Path
from typing import Final

import msgspec

from cluster.engine.volume_directory import mark_of
from cluster.errors import DiskFull
from cluster.features.volumes.node.files import in_thread, room_at
from cluster.features.volumes.node.handlers import clean_up
from cluster.features.volumes.node.local_volumes import LocalVolumes
from cluster.features.volumes.node.mirror import Mirror, remove_mirror
from cluster.features.volumes.node.pending_dumps import check_restored
from cluster.runtime.task_group import wait_at_most
from stack.engine_api.volume_markers import LASTING_MIRROR, MIRROR_PREFIX

PATIENCE_S: Final = 30.0
"""How long a transfer waits for another one that has the mirror, before it makes a second."""

AFTER_START_S: Final = 3600.0
"""After a start a mirror gets its time anew, and at least this: the node may have missed runs."""

_EXPIRE_EVERY_S: Final = 60  # an unused mirror costs only disk space meanwhile
_STOPPING_S: Final = 10.0
_TERMS: Final = "terms"

MakeRoom = Callable[[Path], Awaitable[None]]
"""Makes room for a new mirror of the volume in a directory, or raises `DiskFull`."""


class _Terms(msgspec.Struct, frozen=True):
    """Beside a mirror's files: of which data it is, and how long it is kept without a run."""

    mark: str
    keep_s: float


class _Kept:
    """A lasting mirror; a transfer holds `lock` while it has it."""

    def __init__(self, mirror: Mirror, keep_s: float) -> None:
        self.mirror = mirror
        self.expiry_s = asyncio.get_running_loop().time() + keep_s
        self.lock = asyncio.Lock()
        self.is_borrowed = False


class LastingMirrors:
    """The lasting mirrors of one node.

    Attributes:
        on_removal: each is called with the name of a volume whose mirror stops being kept.
    """

    def __init__(self, volumes: LocalVolumes) -> None:
        self._volumes = volumes
        self.on_removal: list[Callable[[str], None]] = []
        self._kept: dict[str, _Kept] = {}  # by volume
        self._turns = defaultdict[str, asyncio.Lock](asyncio.Lock)  # of runs and removals

    def get(self, name: str) -> Mirror | None:
        """Return the lasting mirror of a volume, if it has one."""
        return self._kept[name].mirror if name in self._kept else None

    def names(self) -> list[str]:
        """Return the volumes that have a lasting mirror."""
        return list(self._kept)

    def idle(self) -> list[str]:
        """Return the volumes whose lasting mirror no transfer has or waits for."""
        free = (name for name, kept in self._kept.items() if not kept.lock.locked())
        return [name for name in free if not self._turns[name].locked()]

    async def recover(self, name: str, root: Path) -> None:
        """Take over the lasting mirror of an earlier process, and remove its other mirrors."""
        if found := await in_thread(_recover, root):
            self._kept[name] = _Kept(*found)

    async def run(self) -> None:
        """Remove the mirrors that no leader has asked for in time, until cancelled."""
        while True:
            await asyncio.sleep(_EXPIRE_EVERY_S)
            for name in self.idle():
                now_s = asyncio.get_running_loop().time()
                if name in self.idle() and self._kept[name].expiry_s < now_s:
                    await self.remove(name)

    @contextlib.asynccontextmanager
    async def lent(self, name: str, keep_s: float, make_room: MakeRoom) -> AsyncIterator[Mirror]:
        """Yield the mirror of a volume, which is new if need be, and keep it for `keep_s` more."""
        async with self._turns[name]:
            root = await self._volumes.root(name)
            check_restored(root, name)
            kept = await self._take_or_make(name, root, make_room)
            try:
                async with using(kept.mirror, is_move=False):
                    yield kept.mirror
            finally:
                kept.expiry_s = asyncio.get_running_loop().time() + keep_s
                _write_terms(kept.mirror, keep_s)
                await self._give_back(name, kept, root)

    @contextlib.asynccontextmanager
    async def borrowed(self, name: str, root: Path) -> AsyncIterator[Mirror | None]:
        """Yield the mirror of a volume; None if it has none, or another transfer keeps it busy."""
        kept = await self._take(name, root)
        if kept is None:
            yield None
            return
        kept.is_borrowed = True
        try:
            yield kept.mirror
        finally:
            kept.is_borrowed = False
            await self._give_back(name, kept, root)

    async def wait_for_rest(self, name: str) -> None:
        """Give a transfer that was cancelled the time to stop writing to a volume's mirror."""

        async def until_free(kept: _Kept) -> None:
            async with kept.lock:
                return

        if name in self._kept:
            await wait_at_most(_STOPPING_S, until_free(self._kept[name]))

    async def remove(self, name: str) -> None:
        """Remove the mirror of a volume once no run has it; a borrower removes it at its end."""
        async with self._turns[name]:
            await self._remove(name)

    async def _remove(self, name: str) -> None:
        kept = self._give_up(name)
        if kept is not None and not kept.is_borrowed:
            await clean_up(kept.mirror.remove)

    async def _take_or_make(self, name: str, root: Path, make_room: MakeRoom) -> _Kept:
        """Return a locked mirror; wait on for a borrower if there is no room for a second one."""
        while True:
            if kept := await self._take(name, root):
                return kept
            try:
                await make_room(root)
                break
            except DiskFull:
                if name not in self._kept:
                    raise
        await self._remove(name)
        kept = _Kept(Mirror(root, _free_directory(root), notes_changes=False), AFTER_START_S)
        await kept.lock.acquire()
        self._kept[name] = kept
        return kept

    async def _take(self, name: str, root: Path) -> _Kept | None:
        """Wait for the mirror of the present data of a volume, and return it locked."""
        kept = self._kept.get(name)
        if kept is None:
            return None
        mark = mark_of(root)
        try:
            async with asyncio.timeout(PATIENCE_S):
                await kept.lock.acquire()
        except TimeoutError:
            return None
        if self._kept.get(name) is not kept:  # it was removed meanwhile
            kept.lock.release()
            return None
        if kept.mirror.mark != mark:
            self._give_up(name)
            await self._give_back(name, kept, root)
            return None
        return kept

    async def _give_back(self, name: str, kept: _Kept, root: Path) -> None:
        """Unlock a mirror, and remove it unless it is still to be kept."""
        with contextlib.suppress(OSError):  # the volume is gone
            if self._kept.get(name) is kept and not room_at(root):  # the service needs the disk
                self._give_up(name)
        try:
            if self._kept.get(name) is not kept:
                await clean_up(kept.mirror.remove)
        finally:
            kept.lock.release()

    def _give_up(self, name: str) -> _Kept | None:
        for forget in self.on_removal:
            forget(name)
        return self._kept.pop(name, None)


@contextlib.asynccontextmanager
async def using(mirror: Mirror, *, is_move: bool) -> AsyncIterator[None]:
    """Let a mirror follow the changes of its volume for the length of a transfer."""
    transfer = mirror.begin_transfer(is_move=is_move)
    try:
        yield
    finally:
        await in_thread(mirror.end_transfer, transfer)


def _free_directory(root: Path) -> Path:
    """Make a directory for a lasting mirror; a borrower may still have the usual one."""
    directory = root.with_name(LASTING_MIRROR)
    numbers = count(1)
    while directory.exists():
        directory = root.with_name(f"{LASTING_MIRROR}-{next(numbers)}")
    directory.mkdir(mode=0o700)
    return directory


def _write_terms(mirror: Mirror, keep_s: float) -> None:
    with contextlib.suppress(OSError):  # the next process keeps the mirror for `AFTER_START_S`
        terms = _Terms(mirror.mark, keep_s)
        (mirror.directory / _TERMS).write_bytes(msgspec.json.encode(terms))


def _recover(root: Path) -> tuple[Mirror, float] | None:
    """Return the lasting mirror beside a volume with the seconds to keep it; remove all others."""
    lasting = max(root.parent.glob(f"{LASTING_MIRROR}*"), key=os.path.getmtime, default=None)
    found = _usable(root, lasting) if lasting else None
    for directory in root.parent.glob(f"{MIRROR_PREFIX}*"):
        if found is None or directory != lasting:
            remove_mirror(directory)
    return found


def _usable(root: Path, directory: Path) -> tuple[Mirror, float] | None:
    try:
        mirror = Mirror(root, directory, notes_changes=False)
    except OSError:  # the directory that the volume has taken over is gone
        return None
    try:
        terms = msgspec.json.decode((directory / _TERMS).read_bytes(), type=_Terms)
    except OSError, msgspec.DecodeError:  # its first run has not ended, or the power was cut
        terms = _Terms(mirror.mark, 0)
    if terms.mark != mirror.mark:
        return None
    return mirror, max(terms.keep_s, AFTER_START_S)
