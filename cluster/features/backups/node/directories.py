"""Stores the backups that this node keeps of other nodes' volumes, out of the engine's sight.

    DOCKER_ROOT/stackyard-copies/VOLUME/ID/            see `stored_backup`
                                          /copy.json   a `VolumeBackup`

A backup is received under a name that begins with a dot and gets its ID by a rename, and one that
is removed is renamed first: a directory without a dot is complete. Only `repairs` writes its data
again. Files and blocks that have not changed are shared with the previous backup, and take no room.
An *extra* backup is kept only while there is room (`free_space`).
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple
from weakref import WeakValueDictionary

import msgspec
from msgspec.structs import replace

from cluster.engine.directory_trees import write_out
from cluster.engine.engine import Engine
from cluster.errors import RUN_AGAIN, InvalidArgument, NotFound
from cluster.features.backups.node.block_store import remove_backup
from cluster.features.backups.node.stored_backup import StoredBackup
from cluster.features.volumes.node.files import in_thread
from cluster.features.volumes.node.mirror import can_clone
from cluster.model.ids import VOLUME_NAME
from cluster.model.volumes.volume import VolumeBackup
from cluster.runtime.extension_point import ExtensionPoint
from cluster.runtime.log import log
from cluster.system.durable_files import replace_file

_RECORD: Final = "copy.json"


class Held(NamedTuple):
    """A complete backup that nothing else changes or removes meanwhile."""

    record: VolumeBackup
    stored: StoredBackup


class BackupDirectories:
    """The backups on one node.

    A step that reads or changes a complete backup does so while it is `held`. `on_change` is called
    after each change, to report it to the leader.
    """

    def __init__(self, engine: Engine) -> None:
        """Keep them on the disk of `engine`, so that a backup can become a volume by a rename."""
        self._engine = engine
        self._locks = WeakValueDictionary[Path, asyncio.Lock]()
        self.on_change: Callable[[], None] = lambda: None
        self.may_give_way = asyncio.Event()
        self.make_room = ExtensionPoint[Callable[[int], Awaitable[None]] | None](None)

    async def top(self) -> Path:
        """Return the directory of all backups, which need not exist."""
        return await self._engine.root_directory() / "stackyard-copies"

    async def directory(self, volume: str, backup_id: str = "") -> Path:
        """Return the directory of a backup, or that of all backups of a volume.

        Raises:
            InvalidArgument: these are no names.
        """
        if not (VOLUME_NAME.fullmatch(volume) and VOLUME_NAME.fullmatch(backup_id or volume)):
            raise InvalidArgument(f"{volume!r} and {backup_id!r} do not name a backup")
        return await self.top() / volume / backup_id

    async def incoming(self, volume: str, transfer_id: str) -> Path:
        """Return the directory of a backup that is not complete yet, or is only fetched."""
        return (await self.directory(volume, transfer_id)).with_name(f".new-{transfer_id}")

    async def list(self, volume: str = "*") -> tuple[VolumeBackup, ...]:
        """Return the complete backups, of each volume the oldest first."""
        return await in_thread(_records, await self.top(), volume)

    @asynccontextmanager
    async def held(self, volume: str, backup_id: str) -> AsyncIterator[Held]:
        """Keep a backup as it is until the context ends; the volume's other backups go on.

        Raises:
            NotFound: it is gone.
        """
        directory = await self.directory(volume, backup_id)
        async with self._locks.setdefault(directory, asyncio.Lock()):
            record = next((kept for kept in await self.list(volume) if kept.id == backup_id), None)
            if record is None:
                self.on_change()
                raise NotFound(f"the backup of volume {volume} is gone", RUN_AGAIN)
            yield Held(record, StoredBackup(directory))

    async def write(self, backup: VolumeBackup) -> None:
        """Replace the record of a complete backup."""
        await in_thread(_write, await self.directory(backup.volume, backup.id), backup)
        self.on_change()

    async def mark_shared_damage(
        self, volume: str, has_bad_file: Callable[[StoredBackup], bool] = lambda _: False
    ) -> None:
        """Mark the backups that share damage with another one; none may be `held`."""

        def is_affected(stored: StoredBackup) -> bool:
            return has_bad_file(stored) or stored.shares_damage()

        for backup in await self.list(volume):
            with suppress(NotFound, OSError):  # its own restore test or restore finds the damage
                async with self.held(volume, backup.id) as (record, stored):
                    if not record.is_damaged and await in_thread(is_affected, stored):
                        await self.write(replace(record, is_damaged=True))

    async def publish(self, incoming: Path, backup: VolumeBackup) -> None:
        """Make a complete backup of a directory with files and checksums."""
        await in_thread(_publish, incoming, backup)
        self.may_give_way.set()  # the one before it may go now
        self.on_change()

    async def remove(self, backup: VolumeBackup) -> None:
        """Remove a backup, or what is left of it, once it is not `held`."""
        directory = await self.directory(backup.volume, backup.id)
        try:
            async with self._locks.setdefault(directory, asyncio.Lock()):
                await in_thread(_remove, directory)
        finally:
            self.on_change()

    async def mark(self, backup: VolumeBackup) -> None:
        """Store whether a backup `is_extra`, unless it is gone."""
        with suppress(NotFound):
            async with self.held(backup.volume, backup.id) as held:
                await self.write(replace(held.record, is_extra=backup.is_extra))
        self.may_give_way.set()

    async def make_room_for_clone(self, size_bytes: int, target: Path) -> None:
        """Make room for a clone of a backup, unless that shares the backup's blocks."""
        if self.make_room.value is not None and not await in_thread(can_clone, target):
            await self.make_room.value(size_bytes)

    async def remove_extras(self, backups: Iterable[VolumeBackup]) -> None:
        """Remove those of some backups that are still extra, and that no step is reading."""
        for backup in backups:
            if await self._remove_idle(backup, lambda record: record.is_extra):
                log.info("extra backup removed", volume=backup.volume, backup=backup.id)

    async def remove_unused(self, backup: VolumeBackup) -> bool:
        """Remove a backup unless a step reads it or builds on it; return whether that is done."""
        is_newest = backup.id in (one.id for one in (await self.list(backup.volume))[-1:])
        directory = await self.directory(backup.volume)
        return await self._remove_idle(
            backup, lambda _: not (is_newest and any(directory.glob(".new-*")))
        )

    async def _remove_idle(
        self, backup: VolumeBackup, may_go: Callable[[VolumeBackup], bool]
    ) -> bool:
        directory = await self.directory(backup.volume, backup.id)
        lock = self._locks.get(directory)
        if lock is not None and lock.locked():
            return False
        with suppress(NotFound):
            async with self.held(backup.volume, backup.id) as held:
                if may_go(held.record):
                    await in_thread(_remove, directory)
                    self.on_change()
                    return True
        return False

    async def tidy(self) -> None:
        """Remove what an earlier process has left half done."""
        top = await self.top()
        for left in await in_thread(lambda: sorted(top.glob("*/.*"))):
            await in_thread(remove_backup, left)


def _records(top: Path, volume: str) -> tuple[VolumeBackup, ...]:
    found = []
    for path in top.glob(f"{volume}/[!.]*/{_RECORD}"):
        try:
            backup = msgspec.json.decode(path.read_bytes(), type=VolumeBackup)
        except FileNotFoundError:  # removed meanwhile
            continue
        except (OSError, msgspec.DecodeError) as error:
            log.warning("cannot read the record of a backup", path=str(path), error=str(error))
            continue
        is_in_place = path.parent == top / backup.volume / backup.id
        if is_in_place and StoredBackup(path.parent).tree.is_dir():
            found.append(backup)
    return tuple(sorted(found, key=lambda one: (one.volume, one.generation, one.taken_at)))


def _write(directory: Path, backup: VolumeBackup) -> None:
    replace_file(directory / _RECORD, [msgspec.json.encode(backup)])


def _publish(incoming: Path, backup: VolumeBackup) -> None:
    _write(incoming, backup)
    write_out(incoming)
    write_out(incoming.rename(incoming.with_name(backup.id)))


def _remove(directory: Path) -> None:
    if directory.exists():
        remove_backup(directory.rename(directory.with_name(f".{directory.name}")))
