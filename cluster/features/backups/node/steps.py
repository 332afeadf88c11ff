"""Carries out the steps of backups on a node: makes, keeps and restores backups of volumes.

`cluster.features.backups.steps` defines the steps. Their handlers are registered with the node's
`VolumeSteps`, whose mirrors and staging directories they use.

A *mirror* is a local snapshot beside a volume. A *lasting* mirror is kept between backup runs, so
that it is quickly updated, and is *lent* to one run at a time.
"""

import asyncio
import contextlib
from functools import partial
from pathlib import Path
from typing import Final
from weakref import WeakValueDictionary

from msgspec.structs import replace

from cluster.engine.directory_trees import remove_tree, write_out
from cluster.engine.engine import Engine
from cluster.engine.volume_directory import mark_of
from cluster.errors import (
    DamagedBackup,
    DiskFull,
    FailedPrecondition,
    NotFound,
    PermissionDenied,
    Unavailable,
)
from cluster.executor.volumes.volume_contents import content_now
from cluster.features.backups import restore_steps, steps
from cluster.features.backups.node import block_transfer, page_transfer, pages
from cluster.features.backups.node.block_store import own_bytes, remove_backup
from cluster.features.backups.node.block_transfer import Messages
from cluster.features.backups.node.checksums import (
    Known,
    Summary,
    list_files,
    read_large,
    read_listing,
    write_listing,
)
from cluster.features.backups.node.command_processes import kill_command
from cluster.features.backups.node.directories import BackupDirectories
from cluster.features.backups.node.disk_room import measure_restored, measure_room
from cluster.features.backups.node.dumps import check_dump, stage_dump, why_failed
from cluster.features.backups.node.free_space import FreeSpace
from cluster.features.backups.node.large_files import create_empty
from cluster.features.backups.node.mirror_digests import MirrorDigests
from cluster.features.backups.node.page_listing import read_entries
from cluster.features.backups.node.recovery import set_aside, take_backup
from cluster.features.backups.node.relay import relayed
from cluster.features.backups.node.repairs import examine
from cluster.features.backups.node.restic import Restic, check_restic
from cluster.features.backups.node.resting_data import RestingData, lend_resting
from cluster.features.backups.node.restore_tests import fetch_for_test
from cluster.features.backups.node.run_numbers import last_run, note_run
from cluster.features.backups.node.segments import LARGE_BYTES
from cluster.features.backups.node.stored_backup import FILES, TREE, StoredBackup
from cluster.features.volumes.node.files import disk_usage, in_thread, room_at
from cluster.features.volumes.node.handlers import (
    Received,
    clean_up,
    plain,
    stay,
    streaming,
    watch_room,
)
from cluster.features.volumes.node.mirror import Mirror, can_clone
from cluster.features.volumes.node.programs import Send, check_rsync, push, take
from cluster.features.volumes.node.steps import VolumeSteps
from cluster.model.volumes.volume import DUMP_FILE, FrozenVolume, VolumeBackup
from cluster.runtime.task_group import run_beside, unavailable_after
from stack.engine_api.well_known import TASK_ID_LABEL
from stack.engine_api.wording import format_size

DUMP_SILENT_S: Final = 1800.0  # a dump that writes nothing for so long is taken to hang
_DIRECT: Final = contextlib.nullcontext("")  # stands in for `relayed` where there is no relay


class BackupSteps:
    """The backup steps of one node; `directories` has the backups that it keeps."""

    def __init__(
        self, volumes: VolumeSteps, engine: Engine, state_dir: Path, forbidden: frozenset[str]
    ) -> None:
        """Register with `volumes`; `forbidden` has words of `node_policy.FORBIDDABLE`."""
        self._volumes = volumes
        self._engine = engine
        self._state_dir = state_dir
        self._forbidden = forbidden
        self.directories = BackupDirectories(engine)
        self._known_checksums: dict[str, Known] = {}  # of plain lists, by volume
        self._mirror_digests: dict[str, MirrorDigests] = {}  # by volume
        self._attempt_locks = WeakValueDictionary[str, asyncio.Lock]()  # by run
        self._run_number_lock = asyncio.Lock()
        self.free_space = FreeSpace(volumes, self.directories)
        self.directories.make_room.provide(self.free_space.make_room)
        volumes.give_way.provide(self.free_space.make_room)
        volumes.cleanups.append(self.directories.tidy)
        volumes.lasting.on_removal.append(self._forget_checksums)
        volumes.handle(
            *self.free_space.actions,
            streaming(steps.LendMirror, self._lend),
            plain(steps.RemoveMirror, lambda step: volumes.lasting.remove(step.volume)),
            streaming(restore_steps.LendResting, partial(lend_resting, volumes)),
            plain(restore_steps.MeasureRoom, partial(measure_room, volumes, self.directories)),
            plain(restore_steps.MeasureRestored, partial(measure_restored, self.directories)),
            plain(steps.Dump, self._dump),
            plain(steps.Describe, self._describe),
            plain(steps.NoteRun, self._note_run),
            streaming(steps.SendBlocks, self._send_blocks),
            streaming(steps.SendPages, self._send_pages),
            streaming(steps.SaveOffsite, self._save_offsite),
            plain(steps.CheckRestic, lambda _: in_thread(check_restic)),
            streaming(steps.ExpectBackups, self._expect),
            streaming(steps.ReceiveBlocks, self._receive_blocks),
            streaming(steps.ReceivePages, self._receive_pages),
            streaming(steps.ReceiveBackup, self._receive),
            plain(steps.SumBackup, self._write_checksums),
            plain(steps.PublishBackup, self._publish),
            plain(steps.RenewBackup, self._renew),
            plain(steps.DropBackup, lambda step: self.directories.remove(step.record)),
            plain(steps.MarkBackup, lambda step: self.directories.mark(step.record)),
            plain(steps.MeasureBackups, self._measure),
            plain(steps.ExamineBackup, self._examine),
            streaming(steps.FetchForTest, self._fetch_for_test),
            plain(steps.RestoreBackup, self._restore),
            streaming(steps.SendLargeFiles, self._send_large_files),
            streaming(steps.StageLargeFiles, self._stage_large_files),
            streaming(steps.SendBackup, self._send),
            streaming(steps.StagePages, self._stage_pages),
            plain(steps.CheckRestored, self._check_restored),
            streaming(steps.FetchOffsite, self._fetch),
            plain(steps.SetAside, self._set_aside),
            plain(steps.DiscardUnwritten, self._discard),
        )

    # -- at the source -----------------------------------------------------------------------

    async def _lend(self, step: steps.LendMirror, _: Received, send: Send) -> None:
        """Lend a volume's lasting mirror to a backup run, until the leader ends the step."""
        name = step.volume
        make_room = partial(self._make_room_for_mirror, name)
        async with self._volumes.lasting.lent(name, step.keep_s, make_room) as mirror:
            self.free_space.mark_mirror(mirror, step.default_bytes)
            self._volumes.mirrors[step.transfer_id, name] = mirror
            try:
                await stay(send)
            finally:
                del self._volumes.mirrors[step.transfer_id, name]

    async def _make_room_for_mirror(self, name: str, root: Path) -> None:
        if await in_thread(can_clone, root):
            return
        size_bytes = await in_thread(disk_usage, root)
        await self.free_space.make_room(size_bytes)
        if size_bytes > room_at(root):
            await self._volumes.room.make_room()
        _check_room(f"a mirror of {name}", size_bytes, root)

    def _forget_checksums(self, name: str) -> None:
        self._known_checksums.pop(name, None)
        self._mirror_digests.pop(name, None)

    async def _dump(self, step: steps.Dump) -> int:
        """Run the dump command in a task's container, into the run's mirror; return the size."""
        if "exec" in self._forbidden:  # unlike a hook, the command is no part of the task
            raise PermissionDenied(
                "this node does not allow running commands in containers (stackd --forbid exec):"
                " remove dump and restore from the volume's settings to back up its files instead"
            )
        files = self._volumes.mirror(step.transfer_id, step.volume).files
        loop = asyncio.get_running_loop()
        filters = {"label": [f"{TASK_ID_LABEL}={step.task_id}"], "volume": [step.volume]}
        found = await self._engine.list_containers({**filters, "status": ["running", "paused"]})
        if not found:
            raise Unavailable("the container for the dump does not run")
        files.parent.mkdir(mode=0o700, exist_ok=True)
        files.mkdir(exist_ok=True)
        payload = {"AttachStdout": True, "AttachStderr": True, "Cmd": list(step.command)}
        late = f"the dump has written nothing for {DUMP_SILENT_S:.0f} s"
        async with unavailable_after(DUMP_SILENT_S, late) as limit:
            with (files / DUMP_FILE).open("wb") as file:

                async def write(data: bytes) -> None:
                    await in_thread(file.write, data)
                    limit.reschedule(loop.time() + DUMP_SILENT_S)

                container_id = found[0]["Id"]
                created = list[str]()
                work = self._engine.execute(
                    container_id, payload, write=write, on_created=created.append
                )
                try:
                    status, errors = await run_beside(work, watch_room(files, step.volume))
                except BaseException:  # a dump that nobody reads would keep its locks for ever
                    for exec_id in created:
                        await kill_command(self._engine, container_id, exec_id)
                    raise
                size = file.tell()
        if status or not size:
            how = f"ended with status {status}" if status else "wrote nothing to its output"
            why = why_failed(step.command, status, errors)
            raise FailedPrecondition(f"the dump command {how}: {why}".rstrip(": "))
        return size

    async def _describe(self, step: steps.Describe) -> FrozenVolume:
        """Return the digest and size of a run's mirror; a lasting one's checksums are cached."""
        mirror = self._volumes.mirror(step.transfer_id, step.volume)
        name = step.volume
        if isinstance(mirror, RestingData):
            summary = await self._list(step, mirror)
            await self._volumes.pauses.check_unused([mirror.source])
            return FrozenVolume(mark=mirror.mark, **summary._asdict())
        await in_thread(mirror.tidy)
        summary = await self._list(step, mirror)
        root = await self._volumes.root(name)
        run = await in_thread(last_run, root)  # first, as a volume that is removed has none
        if mirror.mark != mark_of(root):
            raise Unavailable(f"volume {name} was replaced meanwhile")
        return FrozenVolume(mark=mirror.mark, last_run=run, **summary._asdict())

    async def _list(self, step: steps.Describe, mirror: Mirror) -> Summary:
        name = step.volume
        if step.allows_blocks:
            digests = self._digests_of(name, mirror)
            return await in_thread(digests.list_files, has_pages=step.allows_pages)
        is_lasting = mirror is self._volumes.lasting.get(name)
        known = self._known_checksums.get(name, {}) if is_lasting else {}
        listing = await in_thread(list_files, mirror.files, known, is_written=True)
        if is_lasting:
            self._known_checksums[name] = listing.known
        return listing.summary()

    def _digests_of(self, name: str, mirror: Mirror) -> MirrorDigests:
        if isinstance(mirror, RestingData):
            return mirror.digests
        if mirror is self._volumes.lasting.get(name):
            return self._mirror_digests.setdefault(name, MirrorDigests(mirror))
        return MirrorDigests(mirror)  # for an off-site backup, which needs only the summary

    async def _note_run(self, step: steps.NoteRun) -> None:
        async with self._run_number_lock:  # an off-site run may be under way too
            await in_thread(note_run, await self._volumes.root(step.volume), step.number)

    async def _send_blocks(self, step: steps.SendBlocks, received: Received, send: Send) -> None:
        digests = self._digests_of(step.volume, self._volumes.mirror(step.transfer_id, step.volume))
        await block_transfer.send_changes(digests, Messages(received, send))

    async def _send_pages(self, step: steps.SendPages, received: Received, send: Send) -> None:
        digests = self._digests_of(step.volume, self._volumes.mirror(step.transfer_id, step.volume))
        await page_transfer.send_changes(digests.pages, Messages(received, send))

    async def _save_offsite(self, step: steps.SaveOffsite, received: Received, send: Send) -> None:
        files = self._volumes.mirror(step.transfer_id, step.volume).files
        async with relayed(received, send) if step.is_relayed else _DIRECT as relay:
            restic = Restic(step.repository, self._state_dir, relay)
            await restic.save(files, step.snapshot, bytes_per_s=step.bytes_per_s)

    # -- at the target -----------------------------------------------------------------------

    async def _expect(self, step: steps.ExpectBackups, _: Received, send: Send) -> None:
        check_rsync()
        (await self.directories.top()).mkdir(mode=0o700, exist_ok=True)
        directories = [
            await self.directories.incoming(name, step.transfer_id) for name in step.volumes
        ]
        # The leader tries again after a full disk, without waiting for the last attempt to end.
        async with self._attempt_locks.setdefault(step.transfer_id, asyncio.Lock()):
            try:
                for directory in directories:
                    directory.mkdir(parents=True)
                await stay(send)
            finally:
                # The removal may outlast this step, and the next attempt needs the same names.
                left = [_out_of_the_way(one) for one in directories if one.exists()]
                await clean_up(lambda: list(map(remove_backup, left)))

    async def _receive_blocks(
        self, step: steps.ReceiveBlocks, received: Received, send: Send
    ) -> None:
        incoming = await self.directories.incoming(step.volume, step.transfer_id)
        basis = await self._basis(step.volume, step.replaces)
        if basis is None:
            _check_room(f"a backup of {step.volume}", step.record.size_bytes, incoming)
        elif not await in_thread(block_transfer.audit, basis, step.transfer_id):
            await self.directories.mark_shared_damage(step.volume)
        work = block_transfer.receive_changes(incoming, basis, Messages(received, send))
        await run_beside(work, watch_room(incoming, step.volume))

    async def _receive_pages(
        self, step: steps.ReceivePages, received: Received, send: Send
    ) -> None:
        incoming = await self.directories.incoming(step.volume, step.transfer_id)
        basis = await self._basis(step.volume, step.replaces)
        if basis is None and not step.record.is_blockwise:
            _check_room(f"a backup of {step.volume}", step.record.size_bytes, incoming)
        if basis is not None and not await in_thread(page_transfer.audit, basis, step.transfer_id):
            await self.directories.mark_shared_damage(step.volume)
        other = Messages(received, send)
        work = page_transfer.receive_changes(StoredBackup(incoming), step.record, basis, other)
        await run_beside(work, watch_room(incoming, step.volume))

    async def _receive(self, step: steps.ReceiveBackup, received: Received, send: Send) -> None:
        incoming = await self.directories.incoming(step.volume, step.transfer_id)
        is_blockwise = step.record.is_blockwise
        tree = incoming / (TREE if is_blockwise else FILES)
        await in_thread(remove_tree, tree)
        basis = await self._basis(step.volume, step.replaces)
        if basis is not None and basis.is_paged:  # the cluster is going back to an earlier release
            basis = None
        if basis is None and not is_blockwise:
            _check_room(f"a backup of {step.volume}", step.record.size_bytes, incoming)
        tree.mkdir()
        if is_blockwise:
            await in_thread(create_empty, tree, await in_thread(StoredBackup(incoming).large_files))
        work = take(
            tree,
            received,
            send,
            by_content=bool(step.attempt),
            basis=basis.tree if basis else None,
            below_bytes=LARGE_BYTES if is_blockwise else None,
        )
        await run_beside(work, watch_room(incoming, step.volume))

    async def _write_checksums(self, step: steps.SumBackup) -> str:
        """Store the checksums of a backup that has arrived, and return their digest."""
        incoming = StoredBackup(await self.directories.incoming(step.volume, step.transfer_id))
        basis = await self._basis(step.volume, step.replaces)
        known: Known = {}
        if step.record.is_dump:
            await in_thread(check_dump, incoming.directory / FILES)
        if basis is not None and step.attempt == 0:  # after a mismatch, every file is read
            known = (await in_thread(read_listing, basis.checksums)).known
        listing = await in_thread(incoming.list_files, known)
        await in_thread(write_listing, incoming.checksums, listing)
        return listing.blockwise_digest if incoming.is_blockwise else listing.digest

    async def _basis(self, volume: str, replaces: tuple[str, ...]) -> StoredBackup | None:
        """Return the earlier backup that a new one builds on."""
        if not replaces:
            return None
        return StoredBackup(await self.directories.directory(volume, replaces[0]))

    async def _publish(self, step: steps.PublishBackup) -> None:
        await self.directories.publish(
            await self.directories.incoming(step.volume, step.transfer_id), step.record
        )

    async def _renew(self, step: steps.RenewBackup) -> None:
        async with self.directories.held(step.volume, step.transfer_id) as (kept, stored):
            if kept.is_damaged or await in_thread(stored.shares_damage):
                await self.directories.write(replace(kept, is_damaged=True))
                raise DamagedBackup(f"the backup of volume {step.volume} is damaged")
            await self.directories.write(step.record)

    async def _measure(self, step: steps.MeasureBackups) -> int:
        paths = [await self.directories.directory(one.volume, one.id) for one in step.records]
        return await in_thread(own_bytes, paths)

    async def _examine(self, step: steps.ExamineBackup) -> steps.Damage:
        return await examine(self.directories, step.volume, step.record.id)

    async def _fetch_for_test(
        self, step: steps.FetchForTest, received: Received, send: Send
    ) -> None:
        incoming = await self.directories.incoming(step.volume, step.transfer_id)
        async with relayed(received, send) if step.is_relayed else _DIRECT as relay:
            restic = Restic(step.repository, self._state_dir, relay)
            await fetch_for_test(restic, step.snapshot, incoming)

    # -- restores ----------------------------------------------------------------------------

    async def _restore(self, step: steps.RestoreBackup) -> None:
        staged = await self._volumes.staged(step)
        await self.directories.make_room_for_clone(step.record.size_bytes, staged)
        await take_backup(self.directories, step, staged)
        await in_thread(write_out, staged)  # or the exchange would, while the services are stopped

    async def _send_large_files(
        self, step: steps.SendLargeFiles, received: Received, send: Send
    ) -> None:
        async with self.directories.held(step.volume, step.record.id) as held:
            await block_transfer.send_whole(held.stored, Messages(received, send))

    async def _stage_large_files(
        self, step: steps.StageLargeFiles, received: Received, send: Send
    ) -> None:
        other = Messages(received, send)
        await self._volumes.fill(step, lambda into: block_transfer.receive_whole(into, other))

    async def _send(self, step: steps.SendBackup, received: Received, send: Send) -> None:
        """Send all but the large files of a backup, which the other end has."""
        async with self.directories.held(step.volume, step.record.id) as held:
            if held.record.is_paged:
                await page_transfer.send_whole(held.stored, Messages(received, send))
            else:
                await push(held.stored.tree, received, send, is_quiet=True, by_content=False)

    async def _stage_pages(self, step: steps.StagePages, received: Received, send: Send) -> None:
        other = Messages(received, send)
        await self._volumes.fill(step, lambda into: page_transfer.receive_whole(into, other))

    async def _check_restored(self, step: steps.CheckRestored) -> None:
        staged = await self._volumes.staged(step)
        if await in_thread(_digest_of, staged, step.record) != step.record.digest:
            name = step.record.volume
            raise DamagedBackup(
                f"the backup of volume {name} is damaged, and nothing was changed: choose another"
                f" one in `stack backup ls {name}`"
            )
        if step.record.is_dump:
            await in_thread(stage_dump, staged, step.service)
        await in_thread(write_out, staged)

    async def _fetch(self, step: steps.FetchOffsite, received: Received, send: Send) -> None:
        async with relayed(received, send) if step.is_relayed else _DIRECT as relay:
            restic = Restic(step.repository, self._state_dir, relay)
            staged = await self._volumes.fill(step, lambda into: restic.fetch(step.snapshot, into))
        if step.snapshot.is_dump:
            await in_thread(stage_dump, staged, step.service)
        await in_thread(write_out, staged)

    async def _set_aside(self, step: steps.SetAside) -> None:
        await self._volumes.pauses.check_unused([step.volume])
        await set_aside(self._engine, step.volume, step.new_name, self._volumes.remove)

    async def _discard(self, step: steps.DiscardUnwritten) -> bool:
        """Remove a volume unless a container has written to it; return whether it is gone."""
        await self._volumes.pauses.check_unused([step.volume])
        try:
            volume = await self._engine.volume(step.volume)
        except NotFound:
            return True
        if await in_thread(content_now, volume) not in {"given", "empty"}:
            return False
        await self._volumes.remove(step.volume)
        return True


def _digest_of(root: Path, record: VolumeBackup) -> str:
    """Read the files below `root`, and return their digest in the format of a backup."""
    if record.is_paged:
        return pages.digest_of_entries(read_entries(root))
    listing = list_files(root, {}, large=read_large if record.is_blockwise else None)
    return listing.summary(has_large_files=record.is_blockwise).digest


def _out_of_the_way(incoming: Path) -> Path:
    """Give the directory of an unfinished backup another name, unless the disk is too full."""
    try:
        return incoming.rename(incoming.with_name(f".old-{incoming.stat().st_ino}"))
    except OSError:
        return incoming


def _check_room(what: str, needed_bytes: int, directory: Path) -> None:
    if needed_bytes > room_at(directory):
        raise DiskFull(
            f"{what} needs {format_size(needed_bytes)}, and the disk has no room: free disk space"
        )
