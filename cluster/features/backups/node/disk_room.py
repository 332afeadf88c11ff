"""Measures what a restore needs and finds on this node's disks, for `leader.restore_room`."""

import os
from pathlib import Path
from typing import Final

from cluster.errors import NotFound
from cluster.features.backups.node.directories import BackupDirectories
from cluster.features.backups.restore_steps import MeasureRestored, MeasureRoom, VolumeRoom
from cluster.features.volumes.node import files
from cluster.features.volumes.node.files import disk_usage, in_thread
from cluster.features.volumes.node.mirror import can_clone
from cluster.features.volumes.node.steps import VolumeSteps
from cluster.system import libc
from cluster.system.durable_files import closing_descriptor
from stack.engine_api.volume_markers import MIRROR_PREFIX, STAGED_PREFIX

_PLAIN_FILE_SYSTEMS: Final = frozenset({0xEF53, 0x58465342, 0x01021994})
"""The numbers of ext4, XFS and tmpfs in statfs(2). Others may compress what they store."""


async def measure_room(
    volumes: VolumeSteps, backups: BackupDirectories, step: MeasureRoom
) -> VolumeRoom:
    """Measure a volume and its disk."""
    backups_top = await backups.top()
    try:
        top = await volumes.top(step.volume)
    except NotFound:
        top = None
    return await in_thread(_measure, top, backups_top, step.ample_bytes)


async def measure_restored(backups: BackupDirectories, step: MeasureRestored) -> int:
    """Return how many bytes a restore of a backup writes."""
    async with backups.held(step.record.volume, step.record.id) as held:
        return await in_thread(held.stored.restored_bytes)


def _measure(top: Path | None, backups_top: Path, ample_bytes: int | None) -> VolumeRoom:
    engine_root = backups_top.parent
    place = top.parent if top is not None else engine_root / "volumes"
    disk = place.stat().st_dev
    backups_disk = (backups_top if backups_top.exists() else engine_root).stat().st_dev
    shares_blocks = can_clone(top if top is not None else place)
    prefixes = (STAGED_PREFIX,) if shares_blocks else (STAGED_PREFIX, MIRROR_PREFIX)
    copies = [copy for prefix in prefixes for copy in place.glob(f"{prefix}*")]
    status = os.statvfs(place)
    room_bytes = files.room_at(place)
    if ample_bytes is not None and room_bytes >= ample_bytes:
        return VolumeRoom(disk=disk, room_bytes=room_bytes)
    with closing_descriptor(os.open(place, os.O_RDONLY)) as directory:
        is_plain = libc.file_system_type(directory) in _PLAIN_FILE_SYSTEMS
    return VolumeRoom(
        disk=disk,
        has_backups=disk == backups_disk,
        room_bytes=room_bytes,
        reserve_bytes=status.f_bavail * status.f_frsize - room_bytes,
        data_bytes=_size_if_there(top) if top is not None else 0,
        copies_bytes=sum(map(_size_if_there, copies)),
        can_clone=shares_blocks,
        is_exact=is_plain,
    )


def _size_if_there(directory: Path) -> int:
    try:
        return disk_usage(directory)
    except OSError:  # it was removed meanwhile
        return 0
