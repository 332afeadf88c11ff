"""Keeps a part of the node's disks free of backups that nobody has asked for, for whatever grows.

These are the *extra* backups, and all copies of *default* volumes, to which no file gives a policy.
They use only the `spare_room`, and `giving_way` removes them:

| when | what gives way |
|---|---|
| a disk is tight | extra backups, then mirrors and copies under way |
| a disk is short | default backups too, unless they are too small to matter |
| a policy, a move, a restore or an image needs the room | all of them |
| a default volume needs spare room | extra backups, then what much larger volumes have |
"""

import asyncio
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

from cluster.engine.volume_directory import mark_of
from cluster.errors import ClusterError, DiskFull
from cluster.executor.disks import WATCH_INTERVAL_S
from cluster.features.backups import room_steps
from cluster.features.backups.node.directories import BackupDirectories
from cluster.features.backups.node.giving_way import Claim, GivingWay
from cluster.features.backups.node.run_numbers import last_run
from cluster.features.backups.node.spare_room import Pressure, SpareRoom, device_of
from cluster.features.backups.room_steps import PlannedCopy
from cluster.features.backups.rules.extra_room import giving_way, too_many
from cluster.features.volumes.node.files import footprint, in_thread, room_at
from cluster.features.volumes.node.handlers import Received, plain, stay, streaming
from cluster.features.volumes.node.mirror import Mirror, can_clone
from cluster.features.volumes.node.programs import Send
from cluster.features.volumes.node.steps import VolumeSteps
from cluster.model.volumes.default_room import Footprint
from cluster.model.volumes.volume import FrozenVolume
from cluster.runtime.log import log
from cluster.runtime.task_group import run_beside, wait_at_most
from stack.engine_api.wording import format_size

LOOK_EVERY_S: Final = 0.5  # a fast writer needs longer to fill what is kept free
_LOOKS_PER_COUNT: Final = 60  # counting reads the record of every backup
_LOOKS_PER_RETRY: Final = 10  # a leader may be back, or a restore may have ended
_RETRY_S: Final = 30.0

_OVERHEAD: Final = 1.1
"""A new copy needs so many times the volume's size: it has checksums, and the volume may grow."""

_MAX_DOUBLINGS: Final = 10
"""Even a small volume then stays away."""

TRIFLE_BYTES: Final = 16 * 1024**2
"""A disk that fills does not take its last default backups if they have less than this together."""


class FreeSpace:
    """Watches the disks of one node, and carries out `room_steps`."""

    def __init__(self, volumes: VolumeSteps, directories: BackupDirectories) -> None:
        self._volumes = volumes
        self._directories = directories
        self._spare = SpareRoom()
        self._giving_way = GivingWay(volumes, directories)
        self.ask_leader = self._giving_way.ask_leader
        self.actions = (
            plain(room_steps.MeasureFootprint, self._measure_footprint),
            plain(room_steps.DescribeLive, self._describe_live),
            plain(room_steps.CheckRoom, self._check),
            streaming(room_steps.HoldRoom, self._hold),
            plain(room_steps.MeasureDispensable, self._measure_dispensable),
        )

    async def run(self, images: Path) -> None:
        """Give room back while a disk is tight, until cancelled; `images` has the pushed ones."""
        while True:
            try:
                await self._watch(images)
            except (ClusterError, OSError) as error:
                log.warning("cannot keep the disk free", error=str(error))
                await asyncio.sleep(_RETRY_S)

    async def make_room(self, needed_bytes: int) -> None:
        """Free room for data that somebody has asked for; none if it would not fit even then."""
        claim = Claim(await self._backups_place())
        lack_bytes = needed_bytes - await in_thread(room_at, claim.place)
        if lack_bytes > 0 and await self._giving_way.gain_bytes(claim) >= lack_bytes:
            await self._giving_way.free(claim, lambda: room_at(claim.place) < needed_bytes)

    def mark_mirror(self, mirror: Mirror, default_bytes: int | None) -> None:
        """Note whether a lasting mirror is that of a default volume, and then the volume's size."""
        self._giving_way.mark_mirror(mirror, default_bytes)

    async def _watch(self, images: Path) -> None:
        """Watch the disks for a while, or wait until the node has something that may give way."""
        has_news = self._directories.may_give_way
        has_news.clear()
        backups = await self._directories.list()
        places = self._giving_way.mirror_places()
        if not (backups or places):
            await wait_at_most(_RETRY_S, has_news.wait())  # a start finds mirrors without a word
            return
        await self._directories.remove_extras(too_many(backups))
        await in_thread(self._spare.count_pushed, images)
        by_device = {device_of(place): place for place in (*places, await self._backups_place())}
        relieved: dict[Path, Pressure] = {}  # where nothing more could give way
        for look in range(_LOOKS_PER_COUNT):
            if has_news.is_set() or look % _LOOKS_PER_RETRY == 0:
                has_news.clear()
                relieved.clear()
            for place in by_device.values():
                pressure = await in_thread(self._spare.pressure, place)
                if pressure > relieved.get(place, Pressure.NONE):
                    await self._relieve(place)
                    pressure = min(pressure, await in_thread(self._spare.pressure, place))
                relieved[place] = pressure
            await asyncio.sleep(LOOK_EVERY_S)

    async def _relieve(self, place: Path) -> None:
        await self._end_tightness(place)
        is_short = self._is_at_least(place, Pressure.SHORT)
        lack = await in_thread(self._spare.lack, place, Footprint())
        if lack is not None:  # the size of a backup does not show how many inodes it has
            claim = Claim(place, trifle_bytes=0 if lack.inodes else TRIFLE_BYTES)
            await self._giving_way.free(claim, is_short)

    async def _end_tightness(self, place: Path) -> None:
        claim = Claim(place, takes_backups=False)
        await self._giving_way.free(claim, self._is_at_least(place, Pressure.TIGHT))

    def _is_at_least(self, place: Path, pressure: Pressure) -> Callable[[], bool]:
        return lambda: self._spare.pressure(place) >= pressure

    async def _backups_place(self) -> Path:
        top = await self._directories.top()
        return top if top.exists() else top.parent

    # -- copies of default volumes -----------------------------------------------------------

    async def _measure_footprint(self, step: room_steps.MeasureFootprint) -> Footprint:
        return await in_thread(footprint, await self._volumes.root(step.volume))

    async def _describe_live(self, step: room_steps.DescribeLive) -> FrozenVolume:
        root = await self._volumes.root(step.volume)
        size = await in_thread(footprint, root, step.enough_bytes)
        return FrozenVolume(
            mark=mark_of(root),
            digest="",
            size_bytes=size.size_bytes,
            is_empty=not size.inodes,
            last_run=await in_thread(last_run, root),
        )

    async def _check(self, step: room_steps.CheckRoom) -> Footprint:
        claim = await self._claim_of(step.copy)
        need = await self._need_of(step.copy)
        await self._check_gain(step.copy, claim, need.plus(step.beside))
        return need

    async def _hold(self, step: room_steps.HoldRoom, _: Received, send: Send) -> None:
        claim = await self._claim_of(step.copy)
        need = await self._need_of(step.copy)
        lack = partial(self._spare.lack, claim.place, need)
        await self._check_gain(step.copy, claim, need)
        await self._giving_way.free(claim, lambda: lack() is not None)
        if await in_thread(lack) is not None:
            raise await self._refusal(step.copy, claim.place)

        async def watch() -> None:
            while step in self._giving_way.holds():
                await asyncio.sleep(WATCH_INTERVAL_S)
                await self._end_tightness(claim.place)

        try:
            with self._giving_way.under_way(step, claim.place):
                await run_beside(stay(send), watch())
        finally:
            self._directories.may_give_way.set()  # `_watch` takes over

    async def _claim_of(self, copy: PlannedCopy) -> Claim:
        place = await self._backups_place()
        if copy.kind in ("mirror", "upload"):
            place = (await self._volumes.root(copy.volume)).parent
        return Claim(place, takes_copies=copy.displaces, takes_backups=copy.displaces, copy=copy)

    async def _need_of(self, copy: PlannedCopy) -> Footprint:
        """Return what a copy adds to its disk.

        After one has given way here, the next needs room for the whole volume, and then twice as
        much each time. So a volume that does not quite fit is soon no longer paused and copied.
        """
        losses = self._giving_way.recent_losses(copy.volume)
        mirror = self._volumes.lasting.get(copy.volume) if copy.kind == "mirror" else None
        if mirror is not None:
            self.mark_mirror(mirror, copy.size.size_bytes)  # a manual run may have made it
            return Footprint()
        if copy.basis_bytes is not None and not losses:
            return Footprint(size_bytes=max(0, copy.size.size_bytes - copy.basis_bytes))
        factor = _OVERHEAD * 2 ** min(max(0, losses - 1), _MAX_DOUBLINGS)
        size_bytes = copy.size.size_bytes
        if copy.kind in ("mirror", "upload") and not losses:
            shares_blocks = await in_thread(can_clone, await self._volumes.root(copy.volume))
            size_bytes = 0 if shares_blocks else size_bytes
        return Footprint(
            size_bytes=round(factor * size_bytes), inodes=round(factor * copy.size.inodes)
        )

    async def _check_gain(self, copy: PlannedCopy, claim: Claim, need: Footprint) -> None:
        """Raise `DiskFull` if a copy would not fit even in place of all that it outranks."""
        lack = await in_thread(self._spare.lack, claim.place, need)
        if lack is None:
            return
        # Only their removal shows how many inodes the extra backups have.
        may_gain_inodes = not lack.inodes or giving_way(await self._directories.list())
        if not may_gain_inodes or await self._giving_way.gain_bytes(claim) < lack.size_bytes:
            raise await self._refusal(copy, claim.place, lacks_inodes=bool(lack.inodes))

    async def _refusal(
        self, copy: PlannedCopy, place: Path, *, lacks_inodes: bool = False
    ) -> DiskFull:
        disk = await self._giving_way.disk_name(place)
        what = f"{copy.size.inodes} files" if lacks_inodes else format_size(copy.size.size_bytes)
        kind = "inodes" if lacks_inodes else "space"
        return DiskFull(f"a copy of its {what} would leave too little {kind} on the disk of {disk}")

    async def _measure_dispensable(self, step: room_steps.MeasureDispensable) -> int:
        return await self._giving_way.gain_bytes(Claim(await self._backups_place()), step.staying)
