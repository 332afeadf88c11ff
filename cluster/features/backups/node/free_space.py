"""Keeps a part of the node's disk free of extra backups, for whatever grows there.

An *extra* backup is kept only while there is room. `directories` removes them, in the order of
`rules.extra_room`. All limits are wider than those at which the doctor warns of a filling disk.
"""

import asyncio
import contextlib
from functools import partial
from pathlib import Path
from typing import Final

from cluster.errors import ClusterError
from cluster.executor.disks import measure
from cluster.features.backups.node.directories import BackupDirectories
from cluster.features.backups.rules.extra_room import giving_way, too_many
from cluster.features.volumes.node.files import in_thread
from cluster.runtime.log import log

FREE_SHARE: Final = 0.25
"""Of the bytes and of the inodes. With less, the node would begin to remove unused images."""

FREE_RESERVES: Final = 4
"""On a small disk, this is more than `FREE_SHARE`."""

FREE_PER_PUSHED: Final = 3
"""A manager accepts pushed images only while more is free than they take."""

LOOK_EVERY_S: Final = 0.5  # a fast writer needs longer to fill what is kept free
_LOOKS_PER_COUNT: Final = 60  # counting reads the record of every backup
_RETRY_S: Final = 30.0


async def keep_free(directories: BackupDirectories, images: Path) -> None:
    """Remove extra backups while the disk is tight, until cancelled; `images` has pushed ones."""
    while True:
        directories.may_have_extras.clear()
        try:
            await _watch(directories, images)
        except (ClusterError, OSError) as error:
            log.warning("cannot look after the extra backups", error=str(error))
            await asyncio.sleep(_RETRY_S)
        else:
            await directories.may_have_extras.wait()


async def _watch(directories: BackupDirectories, images: Path) -> None:
    """Watch the disk for as long as the node has extra backups."""
    top = await directories.top()
    while True:
        backups = await directories.list()
        if not giving_way(backups):
            return
        await directories.remove_extras(too_many(backups))
        pushed_bytes = await in_thread(_bytes_on_disk_of, top, images)
        for _ in range(_LOOKS_PER_COUNT):
            await directories.give_way_while(partial(_is_tight, top, pushed_bytes))
            await asyncio.sleep(LOOK_EVERY_S)


def _is_tight(directory: Path, pushed_bytes: int) -> bool:
    return any(
        1 - disk.used_share < FREE_SHARE
        or disk.has_less_than(reserves=FREE_RESERVES)
        or disk.free_bytes < FREE_PER_PUSHED * pushed_bytes
        for disk in measure([str(directory)])
    )


def _bytes_on_disk_of(other: Path, directory: Path) -> int:
    """Return the size of those files below a directory that share the disk of `other`."""
    device = other.stat().st_dev
    size_bytes = 0
    for path in directory.rglob("*"):
        with contextlib.suppress(FileNotFoundError):
            status = path.lstat()
            if status.st_dev == device:
                size_bytes += status.st_size
    return size_bytes
