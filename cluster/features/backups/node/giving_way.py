"""Removes from a node's disk what is kept only while there is room; `free_space` says when.

| gives way | in this order | who decides |
|---|---|---|
| extra backups | as `rules.extra_room` says | the node |
| mirrors of default volumes, and their copies under way | the largest first | the node |
| default backups | the largest volume first, and its oldest first | the leader |

A volume is a *default* one if no file gives it a policy. A node cannot know whether a backup is the
only copy of its data, so it keeps all default backups while it has no leader.
"""

import asyncio
import contextlib
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterator
from itertools import groupby
from pathlib import Path
from typing import Final, NamedTuple

from cluster.errors import ClusterError, DiskFull
from cluster.features.backups.node.block_store import own_bytes
from cluster.features.backups.node.directories import BackupDirectories
from cluster.features.backups.node.spare_room import device_of
from cluster.features.backups.room_steps import HoldRoom, PlannedCopy
from cluster.features.backups.rules.extra_room import giving_way
from cluster.features.volumes.node.files import in_thread
from cluster.features.volumes.node.mirror import Mirror, can_clone
from cluster.features.volumes.node.running_steps import Work
from cluster.features.volumes.node.steps import VolumeSteps
from cluster.model.volumes.default_room import DispensableAnswer, DispensableQuestion
from cluster.model.volumes.volume import VolumeBackup
from cluster.runtime.extension_point import ExtensionPoint
from cluster.runtime.log import log

LARGER_BY: Final = 2
"""A default volume displaces only those that are so many times larger, so two never take turns."""

ASK_TIMEOUT_S: Final = 15.0
"""The leader may have to wait for the node of a volume."""

_REMEMBERED_S: Final = 3600.0
"""For so long, a copy that has given way needs more room to come back."""

_DEFAULT_FILE: Final = "default"
"""In the directory of a default volume's mirror, with the volume's size; it outlasts a restart."""

Ask = Callable[[DispensableQuestion], Awaitable[DispensableAnswer]]


class Claim(NamedTuple):
    """Who needs room on the disk of `place`, and so what gives way beyond the extra backups.

    Attributes:
        takes_copies: the mirrors of default volumes, and their copies under way.
        takes_backups: default backups.
        copy: the default copy that needs the room. Only much larger volumes give way to it, and
            the older backups of its own.
        trifle_bytes: the smallest default volumes keep their backups, up to this size in all.
    """

    place: Path
    takes_copies: bool = True
    takes_backups: bool = True
    copy: PlannedCopy | None = None
    trifle_bytes: int = 0

    def outranks(self, volume: str, size_bytes: int) -> bool:
        """Whether a default volume of this size gives way."""
        if self.copy is None:
            return True
        return volume != self.copy.volume and size_bytes > LARGER_BY * self.copy.size.size_bytes


class _Copy(NamedTuple):
    """The mirror of a default volume, or a copy of it that is under way in the `hold`."""

    size_bytes: int
    volume: str
    place: Path
    hold: HoldRoom | None = None


class GivingWay:
    """What gives way on one node.

    Attributes:
        ask_leader: provided by a node that can reach one.
    """

    def __init__(self, volumes: VolumeSteps, directories: BackupDirectories) -> None:
        self._volumes = volumes
        self._directories = directories
        self.ask_leader = ExtensionPoint[Ask | None](None)
        self._under_way: list[_Copy] = []
        self._given_way_s = defaultdict[str, list[float]](list)  # by volume
        self._turn = asyncio.Lock()

    @contextlib.contextmanager
    def under_way(self, hold: HoldRoom, place: Path) -> Iterator[None]:
        """Let a copy that is being written to the disk of `place` give way, too."""
        copy = _Copy(hold.copy.size.size_bytes, hold.copy.volume, place, hold)
        self._under_way.append(copy)
        try:
            yield
        finally:
            with contextlib.suppress(ValueError):  # it has given way
                self._under_way.remove(copy)
            self._volumes.running.forget(Work(hold.transfer_id, copy.volume))

    def holds(self) -> list[HoldRoom]:
        """Return the steps of the copies that are under way, and have not given way."""
        return [copy.hold for copy in self._under_way if copy.hold is not None]

    async def disk_name(self, place: Path) -> Path:
        """Return the directory by which users know the disk of another one."""
        engine_root = (await self._directories.top()).parent
        return engine_root if device_of(engine_root) == device_of(place) else place

    def mark_mirror(self, mirror: Mirror, default_bytes: int | None) -> None:
        """Record the size of a default volume with its mirror, or with None that it is no such."""
        path = mirror.files.with_name(_DEFAULT_FILE)
        with contextlib.suppress(OSError):  # on a full disk, the mirror goes after the run anyway
            if default_bytes is None:
                path.unlink(missing_ok=True)
            else:
                path.parent.mkdir(mode=0o700, exist_ok=True)
                path.write_text(str(default_bytes))

    def recent_losses(self, volume: str) -> int:
        """Return how often a copy of a volume has given way lately."""
        since_s = asyncio.get_running_loop().time() - _REMEMBERED_S
        for name, times_s in list(self._given_way_s.items()):
            times_s[:] = [at_s for at_s in times_s if at_s > since_s]
            if not times_s:
                del self._given_way_s[name]
        return len(self._given_way_s.get(volume, ()))

    def mirror_places(self) -> list[Path]:
        """Return a directory on the disk of each lasting mirror of a default volume."""
        return [copy.place for copy in self._mirrors(self._volumes.lasting.names())]

    async def gain_bytes(self, claim: Claim, staying: Collection[VolumeBackup] = ()) -> int:
        """Return about how much `free` could gain; without a leader, no default backup counts."""
        # A restore counts the mirrors of its own volumes itself.
        restored = {backup.volume for backup in staying}
        copies = [copy for copy in self._copies(claim) if copy.volume not in restored]
        gain_bytes = await in_thread(lambda: sum(map(_own_bytes_of, copies)))
        if not await self._has_backups(claim.place):
            return gain_bytes
        going = [backup for run in giving_way(await self._directories.list()) for backup in run]
        going += await self._default_backups(claim)
        paths = {await self._directories.directory(one.volume, one.id) for one in going}
        paths -= {await self._directories.directory(one.volume, one.id) for one in staying}
        return gain_bytes + await in_thread(own_bytes, paths)

    async def free(self, claim: Claim, lacks_room: Callable[[], bool]) -> None:
        """Remove what a claim outranks for as long as its disk `lacks_room`, which may block."""
        if not await in_thread(lacks_room):
            return
        has_backups = await self._has_backups(claim.place)
        async with self._turn:
            for run in giving_way(await self._directories.list()) if has_backups else ():
                if not await in_thread(lacks_room):
                    return
                await self._directories.remove_extras(run)
            for copy in self._copies(claim):
                if not await in_thread(lacks_room):
                    return
                await self._give_up(copy)
        # The leader may be slow to answer, and meanwhile copies under way must be able to end.
        if has_backups and await in_thread(lacks_room):
            await self._remove_backups(claim, lacks_room)

    async def _has_backups(self, place: Path) -> bool:
        return device_of(await self._directories.top()) == device_of(place)

    def _copies(self, claim: Claim) -> list[_Copy]:
        if not claim.takes_copies:
            return []
        copies = [
            copy
            for copy in (*self._under_way, *self._mirrors(self._volumes.lasting.idle()))
            if claim.outranks(copy.volume, copy.size_bytes)
            if device_of(copy.place) == device_of(claim.place)
        ]
        return sorted(copies, key=lambda copy: -copy.size_bytes)

    def _mirrors(self, names: Collection[str]) -> Iterator[_Copy]:
        for name in names:
            mirror = self._volumes.lasting.get(name)
            assert mirror is not None
            with contextlib.suppress(OSError, ValueError):  # the volume has a policy
                size_bytes = int(mirror.files.with_name(_DEFAULT_FILE).read_text())
                yield _Copy(size_bytes, name, mirror.files.parent.parent)

    async def _give_up(self, copy: _Copy) -> None:
        disk = await self.disk_name(copy.place)
        if copy.hold is not None:
            if copy not in self._under_way:  # it has ended meanwhile
                return
            self._under_way.remove(copy)
        self._note_loss(copy.volume)
        log.info("copy of a default volume given up", volume=copy.volume)
        if copy.hold is not None:
            error = DiskFull(f"too little stayed free on the disk of {disk} while it was copied")
            await self._volumes.running.end(Work(copy.hold.transfer_id, copy.volume), error)
        is_mirror = copy.hold is None or copy.hold.copy.kind == "mirror"
        if is_mirror and copy.volume in self._volumes.lasting.idle():
            await self._volumes.lasting.remove(copy.volume)

    async def _remove_backups(self, claim: Claim, lacks_room: Callable[[], bool]) -> None:
        sizes = {one.volume: one.size_bytes for one in await self._default_backups(claim)}
        left_bytes = sum(sizes.values())
        for name, size_bytes in sizes.items():
            if left_bytes < claim.trifle_bytes or not await in_thread(lacks_room):
                return
            left_bytes -= size_bytes
            has_lost = False
            for backup in await self._default_backups(claim, name):
                if await in_thread(lacks_room) and await self._directories.remove_unused(backup):
                    has_lost = True
                    log.warning("default backup given up", volume=name, backup=backup.id)
            is_own_history = claim.copy is not None and claim.copy.volume == name
            if has_lost and not is_own_history:
                self._note_loss(name)

    async def _default_backups(self, claim: Claim, volume: str = "") -> list[VolumeBackup]:
        """Return the default backups that give way to a claim; see `DispensableQuestion`."""
        ask = self.ask_leader.value
        if ask is None or not claim.takes_backups:
            return []
        answer = DispensableAnswer()
        with log.warning_on(ClusterError, event="default backups stay without a leader's answer"):
            answer = await ask(DispensableQuestion(volume=volume))
        found: list[VolumeBackup] = []
        for name, of_volume in groupby(answer.backups, key=lambda backup: backup.volume):
            backups = list(of_volume)
            if claim.outranks(name, backups[-1].size_bytes):
                found += backups
            elif claim.copy is not None and claim.copy.volume == name:
                found += backups[:-1]
        return found

    def _note_loss(self, volume: str) -> None:
        self._given_way_s[volume].append(asyncio.get_running_loop().time())


def _own_bytes_of(copy: _Copy) -> int:
    """Return what the end of a copy frees; of one that is under way, that is not known."""
    return 0 if copy.hold is not None or can_clone(copy.place) else copy.size_bytes
