"""Finds the disks of this node that are filling, and measures what takes their room.

A *part* is one kind of data on a disk. Measuring the parts reads the status of every file, so it is
done only for a filling disk, in the background and within time limits. `checks` gets what is known
after a short wait. Volumes that were set aside do not change, and are measured once.
"""

import asyncio
import contextlib
from collections.abc import Mapping, Sequence
from http import HTTPStatus
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.engine.client import EngineClient
from cluster.engine.disk_usage import read_usage, usage_path
from cluster.engine.engine import Engine
from cluster.errors import ClusterError
from cluster.executor.disks import RELIEF, Disk
from cluster.features.doctor.node.file_counts import count_files
from cluster.model.messages.diagnosis import Amount, DiskPart, FillingDisk
from cluster.model.spec_struct import Json
from cluster.model.volumes.volume import is_own
from cluster.model.volumes.volume_recovery import ASIDE_LABEL
from cluster.runtime.clock import Clock
from cluster.runtime.log import log
from cluster.runtime.task_group import wait_at_most

LOW_FREE_SHARE: Final = 0.15
LOW_RESERVES: Final = 3
"""On a small disk the reserve is a large share, and the warning must come well before it."""

LOW_FREE_PER_PUSHED: Final = 2.2
"""A manager refuses pushes when pushed images take as much as is free, however much that is.

It refuses a token that has pushed all of them while 1.67 times as much is still free.
"""

WAIT_S: Final = 4.0
"""The checks of the networks take as long."""

PART_LIMIT_S: Final = 15.0
REST_FACTOR: Final = 200
"""A measurement is reused for so many times as long as it took: half a percent of a core."""

CHANGED_SHARE: Final = 0.02
"""It is repeated earlier when the disk's use has changed by so much, as after a prune."""

_LAYERS: Final = ("overlay2", "fuse-overlayfs", "vfs", "image", "containerd")


def is_filling(disk: Disk, pushed_bytes: int, *, was_filling: bool) -> bool:
    """Whether users should hear of a disk. That ends only with a margin, so it does not flap."""
    margin = RELIEF if was_filling else 1
    return (
        1 - disk.used_share < LOW_FREE_SHARE * margin
        or disk.has_less_than(reserves=LOW_RESERVES * margin)
        or disk.free_bytes < pushed_bytes * LOW_FREE_PER_PUSHED * margin
    )


class _Measurement(NamedTuple):
    disk: Disk
    parts: Mapping[str, Amount]
    until_s: float


class DiskSurvey:
    """What one node knows about the use of its disks."""

    def __init__(self, engine: Engine, pushed_images: Path, clock: Clock) -> None:
        self._engine = engine
        self._pushed_images = pushed_images
        self._clock = clock
        self._engine_directories: Sequence[str] = ()
        self._filling: dict[str, Disk] = {}  # by directory, as are the measurements
        self._measurements: dict[str, _Measurement] = {}
        self._asides: dict[str, Amount] = {}
        self._is_wanted = asyncio.Event()
        self._is_done = asyncio.Event()

    @property
    def asides(self) -> dict[str, Amount]:
        """The volumes that were set aside and have been measured, by name."""
        return dict(self._asides)

    async def filling_disks(
        self, disks: Sequence[Disk], engine_directories: Sequence[str]
    ) -> tuple[FillingDisk, ...]:
        """Return those of the disks that are filling, with their parts if these are known."""
        filling = {}
        near_limit = set()
        for disk in disks:
            pushed = await count_files([self._pushed_images], disk.directory, WAIT_S)
            was_filling = disk.directory in self._filling
            if is_filling(disk, pushed.size_bytes, was_filling=was_filling):
                filling[disk.directory] = disk
                if not is_filling(disk, 0, was_filling=was_filling):
                    near_limit.add(disk.directory)
        self._filling = filling
        if engine_directories:  # otherwise the engine has never responded
            self._engine_directories = engine_directories
            self._is_done.clear()
            self._is_wanted.set()
            await wait_at_most(WAIT_S, self._is_done.wait())
        return tuple(
            self._report(disk, limits_pushes=directory in near_limit)
            for directory, disk in filling.items()
        )

    async def run(self) -> None:
        """Measure what `filling_disks` asks for, until cancelled."""
        while True:
            await self._is_wanted.wait()
            self._is_wanted.clear()
            with log.warning_on(ClusterError, OSError, event="cannot measure the use of a disk"):
                await self._measure()
            if not self._is_wanted.is_set():
                self._is_done.set()

    def _report(self, disk: Disk, *, limits_pushes: bool) -> FillingDisk:
        known = self._known(disk)
        return FillingDisk(
            directory=disk.directory,
            total=Amount(size_bytes=disk.total_bytes, inodes=disk.total_inodes),
            free=Amount(size_bytes=disk.free_bytes, inodes=disk.free_inodes),
            lacks_inodes=disk.inodes_share > disk.bytes_share and not limits_pushes,
            limits_pushes=limits_pushes,
            parts=known.parts if known else {},
        )

    def _known(self, disk: Disk) -> _Measurement | None:
        """Return the last measurement of a disk, unless its use has changed too much since."""
        last = self._measurements.get(disk.directory)
        if last is None:
            return None
        of_bytes = abs(disk.bytes_share - last.disk.bytes_share)
        of_inodes = abs(disk.inodes_share - last.disk.inodes_share)
        return last if max(of_bytes, of_inodes) < CHANGED_SHARE else None

    async def _measure(self) -> None:
        volumes = []
        asides = {}
        for volume in await self._engine.list_volumes():
            if not is_own(volume["Driver"], volume.get("Options")):
                continue  # a network file system may hang
            directory = Path(volume["Mountpoint"]).parent  # mirrors lie beside the data
            if ASIDE_LABEL in (volume.get("Labels") or ()):
                asides[volume["Name"]] = directory
            else:
                volumes.append(directory)
        for disk in self._filling.values():
            known = self._known(disk)
            if known is None or known.until_s <= self._clock.monotonic_s():
                await self._measure_parts(disk, self._places(volumes, list(asides.values())))
        await self._measure_asides(asides)

    def _places(self, volumes: list[Path], asides: list[Path]) -> dict[DiskPart, list[Path]]:
        root, *of_containerd = map(Path, self._engine_directories)
        return {
            DiskPart.IMAGES: [*(root / name for name in _LAYERS), *of_containerd],
            DiskPart.VOLUMES: volumes,
            DiskPart.ASIDES: asides,
            DiskPart.BACKUPS: [root / "stackyard-copies"],
            DiskPart.KEPT_LOGS: [root / "stackyard-logs"],
            DiskPart.LOGS: [root / "containers"],
            DiskPart.PUSHED_IMAGES: [self._pushed_images],
        }

    async def _measure_parts(self, disk: Disk, places: Mapping[DiskPart, list[Path]]) -> None:
        began_s = self._clock.monotonic_s()
        parts: dict[str, Amount] = {}
        for part, roots in places.items():
            parts[part] = await count_files(roots, disk.directory, PART_LIMIT_S)
        if parts[DiskPart.IMAGES].inodes:
            with contextlib.suppress(ClusterError):  # all layers then count as images
                parts.update(split_layers(parts[DiskPart.IMAGES], await self._engine_sizes()))
        now_s = self._clock.monotonic_s()
        until_s = now_s + (now_s - began_s) * REST_FACTOR
        self._measurements[disk.directory] = _Measurement(disk, parts, until_s)

    async def _engine_sizes(self) -> Json:
        """Return the engine's ``/system/df``. It stops counting when the connection is closed."""
        path = usage_path("image", "container", "build-cache")
        async with EngineClient(self._engine.socket) as client:
            response = await client.request("GET", path, timeout_s=PART_LIMIT_S)
        sizes: Json = response.json() if response.status == HTTPStatus.OK else {}
        return sizes

    async def _measure_asides(self, asides: Mapping[str, Path]) -> None:
        self._asides = {name: amount for name, amount in self._asides.items() if name in asides}
        for name, directory in asides.items():
            # A volume is created before it gets its data, so an empty one is measured again.
            if not self._asides.get(name, Amount()).inodes:
                data = directory / "_data"
                self._asides[name] = await count_files([data], str(directory), PART_LIMIT_S)


def split_layers(layers: Amount, sizes: Json) -> dict[str, Amount]:
    """Divide the engine's layers into parts, by the `sizes` in its ``/system/df``.

    The engine counts no inodes, so all of them stay with the images.
    """
    usage = read_usage(sizes)
    cache_bytes = sum(one["Size"] for one in usage.build_cache if not one["Shared"])
    written_bytes = sum(max(0, one.get("SizeRw", 0)) for one in usage.containers)
    if layers.is_partial:
        image_bytes = layers.size_bytes if usage.images_bytes is None else usage.images_bytes
    else:
        written_bytes = min(written_bytes, layers.size_bytes)  # they may be on another disk
        cache_bytes = min(cache_bytes, layers.size_bytes - written_bytes)
        image_bytes = layers.size_bytes - cache_bytes - written_bytes
    return {
        DiskPart.IMAGES: replace(layers, size_bytes=image_bytes),
        DiskPart.BUILD_CACHE: Amount(size_bytes=cache_bytes),
        DiskPart.CONTAINERS: Amount(size_bytes=written_bytes),
    }
