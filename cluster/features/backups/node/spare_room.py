"""Measures how much of a disk may go to backups that nobody has asked for; `free_space` acts on it.

A disk is *tight* if it has no spare room left. That is before the doctor warns of a filling disk.
It is *short* if the services may soon need all that is free. The gap between the two keeps a backup
from being made and given up in turns.
"""

import contextlib
from enum import IntEnum
from pathlib import Path
from typing import Final

from cluster.executor.disks import Disk, measure
from cluster.model.volumes.default_room import Footprint

FREE_SHARE: Final = 0.25
"""Of the bytes and of the inodes. With less, the node would begin to remove unused images."""

FREE_RESERVES: Final = 4
"""On a small disk, this is more than `FREE_SHARE`."""

FREE_PER_PUSHED: Final = 3
"""A manager accepts pushed images only while more is free than they take."""

SHORT_RESERVES: Final = 3
"""That is 15 %, but at most 6 GB: a large disk may be nearly full for years without danger."""

SHORT_PER_PUSHED: Final = 2
"""A manager refuses the pushes of a token that has pushed all images a little below this."""

_NOTHING: Final = Footprint()


class Pressure(IntEnum):
    """How full a disk is."""

    NONE = 0
    TIGHT = 1
    SHORT = 2


class SpareRoom:
    """The spare room on the disks of a node; the methods block."""

    def __init__(self) -> None:
        self._pushed: dict[int, int] = {}  # the bytes of pushed images, by device

    def count_pushed(self, images: Path) -> None:
        """Count the pushed images in a directory anew."""
        pushed: dict[int, int] = {}
        for path in images.rglob("*"):
            with contextlib.suppress(FileNotFoundError):
                status = path.lstat()
                pushed[status.st_dev] = pushed.get(status.st_dev, 0) + status.st_size
        self._pushed = pushed

    def pressure(self, place: Path) -> Pressure:
        """Return how full the disk of a directory is."""
        for disk in measure([str(place)]):
            lacks_for_pushes = disk.free_bytes < SHORT_PER_PUSHED * self._pushed_bytes(place)
            if lacks_for_pushes or disk.has_less_than(reserves=SHORT_RESERVES):
                return Pressure.SHORT
            if self._lack(disk, _NOTHING) != _NOTHING:
                return Pressure.TIGHT
        return Pressure.NONE

    def lack(self, place: Path, need: Footprint) -> Footprint | None:
        """Return how much is missing for new files in the spare room; None if they fit."""
        lacks = (self._lack(disk, need) for disk in measure([str(place)]))
        return next((lack for lack in lacks if lack != _NOTHING), None)

    def _lack(self, disk: Disk, need: Footprint) -> Footprint:
        kept_bytes = max(
            round(FREE_SHARE * disk.total_bytes),
            FREE_RESERVES * disk.reserve_bytes,
            FREE_PER_PUSHED * self._pushed_bytes(Path(disk.directory)),
        )
        kept_inodes = round(FREE_SHARE * disk.total_inodes)
        inodes = need.inodes if disk.total_inodes else 0
        return Footprint(
            size_bytes=max(0, kept_bytes + need.size_bytes - disk.free_bytes),
            inodes=max(0, kept_inodes + inodes - disk.free_inodes),
        )

    def _pushed_bytes(self, place: Path) -> int:
        return self._pushed.get(device_of(place), 0) if self._pushed else 0


def device_of(place: Path) -> int:
    """Return what identifies the disk of a directory; -1 if the directory is gone."""
    try:
        return place.stat().st_dev
    except OSError:
        return -1
