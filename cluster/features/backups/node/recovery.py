"""Restores a volume from a backup on this node, and sets aside the outdated data of a lost node.

`steps` calls these functions when `cluster.features.backups.leader.recovery` orders it.

To *set aside* a volume is to move its data to a volume with another name.
"""

import contextlib
import os
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from cluster.engine import aside_volumes
from cluster.engine.engine import Engine
from cluster.engine.volume_directory import data_directory
from cluster.errors import RUN_AGAIN, DamagedBackup, FailedPrecondition, NotFound
from cluster.features.backups.node.directories import BackupDirectories
from cluster.features.backups.node.dumps import stage_dump
from cluster.features.backups.node.stored_backup import StoredBackup
from cluster.features.backups.steps import RestoreBackup
from cluster.features.volumes.node.files import in_thread
from cluster.model.stack import stack_of
from stack.engine_api.well_known import TASK_ID_LABEL
from stack.engine_api.wording import name_some

_SHOWN_NAME_CHARACTERS: Final = 200  # a container chooses the names of files


async def take_backup(directories: BackupDirectories, step: RestoreBackup, staged: Path) -> None:
    """Fill an empty directory with a clone of the step's backup, and check every file of that.

    Raises:
        NotFound: the backup is gone.
        DamagedBackup: a file differs from its checksum.
        FailedPrecondition: it does not fit, or this node lacks a path of the step.
    """
    for path in step.paths:
        if not await in_thread(os.path.exists, path):
            raise FailedPrecondition(
                f"the service mounts {path}, which is missing on the node with the backup"
            )
    async with directories.held(step.volume, step.record.id) as (backup, stored):
        if names := await _clone_and_check(stored, staged):
            with contextlib.suppress(OSError):
                await directories.write(replace(backup, is_damaged=True))
    if names:
        await directories.mark_shared_damage(step.volume)
        damaged = name_some((repr(name[:_SHOWN_NAME_CHARACTERS]) for name in names), 1)
        raise DamagedBackup(
            f"the backup of volume {step.volume} is damaged ({damaged}), and nothing was changed",
            f"{RUN_AGAIN}, which names other backups",
        )
    if backup.is_dump:
        await in_thread(stage_dump, staged, step.service)


async def _clone_and_check(stored: StoredBackup, staged: Path) -> list[str]:
    """Clone a backup, and return its damaged files; raise if only the clone has gone wrong."""
    try:
        names = await stored.clone_and_check(staged)
    except OSError:
        if names := await in_thread(stored.damaged_files):
            return names
        raise
    if names and not await in_thread(stored.damaged_files):
        raise FailedPrecondition(f"{names[0]!r} differs from its clone: check the disk")
    return names


async def set_aside(
    engine: Engine, name: str, aside: str, remove: Callable[[str], Awaitable[None]]
) -> None:
    """Move the data of the unused volume `name` to a new volume `aside`, and `remove` the old.

    A volume with a disk of its own stays, empty. This may be repeated after a failure.

    Raises:
        FailedPrecondition: the container of a task is still being removed; try again.
    """
    try:
        volume = await engine.volume(name)
    except NotFound:
        return
    root = data_directory(volume)
    stack = stack_of(volume.get("Labels"))
    aside_top = await aside_volumes.create_aside(engine, aside, former=name, stack=stack)
    await in_thread(aside_volumes.set_aside, root, aside_top, disk=root.parent)
    if await in_thread(aside_volumes.keeps_asides, root):
        return
    users = await engine.list_containers({"volume": [name]})
    of_tasks = [user for user in users if TASK_ID_LABEL in (user.get("Labels") or ())]
    try:
        await remove(name)
    except FailedPrecondition:
        # If a user's own container blocks the removal, the emptied volume may stay.
        if users == of_tasks:
            raise
