"""Carries out the steps of `cluster.features.backups.leader.runs`, beside those of `volume_steps`.

========  =======================================================================================
at the source
lend      like "mirror", but the mirror stays for the next round, at most for `keep_s`
unmirror  removes that mirror
dump      fills the mirror with the output of a command
describe  returns the `FrozenVolume` in the mirror
at the target
expect    lasts as long as copies of `volumes` may grow
copy      is the receiving end of rsync
sums      returns the digest of what has arrived
publish   makes a whole copy of it
renew     gives a copy a later time: the volume has not changed
drop      removes a copy
========  =======================================================================================
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from cluster.engine.engine import Engine
from cluster.errors import ClusterError, FailedPrecondition, NotFound, PermissionDenied, Unavailable
from cluster.executor.disks import measure, wait_full
from cluster.executor.hooks import shown_lines
from cluster.features.backups.node.checksums import Known, list_files, read_listing, write_listing
from cluster.features.backups.node.directories import CHECKSUMS, FILES, BackupDirectories
from cluster.features.backups.node.dumps import check_dump, check_restored
from cluster.features.volumes.node.files import disk_usage, in_thread, mark_of, remove_tree, room_at
from cluster.features.volumes.node.mirror import MIRROR_PREFIX, Mirror, can_clone
from cluster.features.volumes.node.programs import Send, check_rsync, take
from cluster.log import log
from cluster.model.volume import DUMP_FILE, FrozenVolume, VolumeBackup, VolumeStep
from cluster.task_group import run_beside
from stack.engine_api.well_known import TASK_ID_LABEL

DUMP_SILENT_S: Final = 1800.0

Received = AsyncIterator[bytes]
Action = Callable[[VolumeStep, Received, Send], Awaitable[object]]
"""Carries out a step; a result other than None is sent as JSON."""


class BackupSteps:
    """The steps of one node."""

    def __init__(
        self,
        engine: Engine,
        directories: BackupDirectories,
        mirrors: dict[tuple[str, str], Mirror],
        root_of: Callable[[str], Awaitable[Path]],
        forbidden: frozenset[str],
    ) -> None:
        """Share the `mirrors`, by copy and volume, with `volume_steps`."""
        self._engine = engine
        self._directories = directories
        self._mirrors = mirrors
        self._root_of = root_of
        self._forbidden = forbidden
        self._lasting: dict[str, Mirror] = {}  # by volume, as are the next three
        self._known: dict[str, Known] = {}
        self._until_s: dict[str, float] = {}
        self._lent: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        self.actions: dict[str, Action] = {
            "lend": self._lend,
            "unmirror": lambda step, *_: self._unmirror(step.volume),
            "dump": lambda step, *_: self._dump(step),
            "describe": lambda step, *_: self._describe(step),
            "expect": self._expect,
            "copy": self._copy,
            "sums": lambda step, *_: self._sums(step),
            "publish": lambda step, *_: self._publish(step),
            "renew": lambda step, *_: self._renew(step),
            "drop": lambda step, *_: self._drop(step),
        }

    async def run(self) -> None:
        """Remove the mirrors that no leader has asked for in time, until cancelled."""
        while True:
            await asyncio.sleep(60)
            for name, until_s in list(self._until_s.items()):
                if until_s < asyncio.get_running_loop().time() and not self._lent[name].locked():
                    await self._unmirror(name)

    # -- at the source -----------------------------------------------------------------------

    async def _lend(self, step: VolumeStep, _: Received, send: Send) -> None:
        name = step.volume
        async with self._lent[name]:
            root = await self._root_of(name)
            check_restored(root, name)
            if name in self._lasting and self._lasting[name].mark != mark_of(root):
                await self._remove_mirror(name)
            if name not in self._lasting:
                if not await in_thread(can_clone, root):
                    _check_room(f"a mirror of {name}", await in_thread(disk_usage, root), root)
                directory = root.with_name(f"{MIRROR_PREFIX}lasting")
                self._lasting[name] = Mirror(root, directory, notes_changes=False)
            self._mirrors[step.copy, name] = self._lasting[name]
            try:
                await stay(send)
            finally:
                del self._mirrors[step.copy, name]
                self._until_s[name] = asyncio.get_running_loop().time() + step.keep_s
                with contextlib.suppress(OSError):  # the volume is gone
                    if not room_at(root):  # the service needs the disk more
                        await self._remove_mirror(name)

    async def _unmirror(self, name: str) -> None:
        async with self._lent[name]:
            await self._remove_mirror(name)

    async def _remove_mirror(self, name: str) -> None:
        self._known.pop(name, None)
        self._until_s.pop(name, None)
        if name in self._lasting:
            await clean_up(self._lasting.pop(name).remove)

    async def _dump(self, step: VolumeStep) -> int:
        if "exec" in self._forbidden:  # unlike a hook, the command is no part of the task
            raise PermissionDenied(
                "this node forbids others to enter the containers of its tasks (stackd --forbid"
                " exec): leave out dump and restore, so that the files are copied"
            )
        files, loop = self._mirror(step).files, asyncio.get_running_loop()
        filters = {"label": [f"{TASK_ID_LABEL}={step.task_id}"], "volume": [step.volume]}
        found = await self._engine.list_containers({**filters, "status": ["running", "paused"]})
        if not found:
            raise Unavailable("the container for the dump does not run")
        files.parent.mkdir(mode=0o700, exist_ok=True)
        files.mkdir(exist_ok=True)
        payload = {"AttachStdout": True, "AttachStderr": True, "Cmd": list(step.command)}
        try:
            async with asyncio.timeout(DUMP_SILENT_S) as limit:
                with (files / DUMP_FILE).open("wb") as file:

                    async def write(data: bytes) -> None:
                        await in_thread(file.write, data)
                        limit.reschedule(loop.time() + DUMP_SILENT_S)

                    work = self._engine.execute(found[0]["Id"], payload, write=write)
                    status, said = await run_beside(work, watch_room(files, step.volume))
                    size = file.tell()
        except TimeoutError:
            raise Unavailable(f"the dump has written nothing for {DUMP_SILENT_S:.0f} s") from None
        if status or not size:
            how = f"ended with status {status}" if status else "wrote nothing to its output"
            raise FailedPrecondition(f"the dump command {how}: {shown_lines(said)}".rstrip(": "))
        return size

    async def _describe(self, step: VolumeStep) -> FrozenVolume:
        mirror, name = self._mirror(step), step.volume
        is_lasting = mirror is self._lasting.get(name)
        known = self._known.get(name, {}) if is_lasting else {}
        await in_thread(mirror.tidy)
        listing = await in_thread(list_files, mirror.files, known, is_written=True)
        if is_lasting:
            self._known[name] = listing.known
        if mirror.mark != mark_of(await self._root_of(name)):
            raise Unavailable(f"volume {name} was replaced meanwhile")
        return FrozenVolume(
            mark=mirror.mark,
            digest=listing.digest,
            size_bytes=listing.size_bytes,
            is_empty=not listing.known,
        )

    def _mirror(self, step: VolumeStep) -> Mirror:
        if (step.copy, step.volume) not in self._mirrors:
            raise Unavailable("the connection to the leader was lost")
        return self._mirrors[step.copy, step.volume]

    # -- at the target -----------------------------------------------------------------------

    async def _expect(self, step: VolumeStep, _: Received, send: Send) -> None:
        check_rsync()
        (await self._directories.top()).mkdir(mode=0o700, exist_ok=True)
        directories = [await self._grown(replace(step, volume=name)) for name in step.volumes]
        try:
            for directory in directories:
                directory.mkdir(parents=True)
            await stay(send)
        finally:
            await clean_up(lambda: list(map(remove_tree, directories)))

    async def _copy(self, step: VolumeStep, received: Received, send: Send) -> None:
        grown = await self._grown(step)
        await in_thread(remove_tree, grown / FILES)
        if not step.replaces:
            _check_room(f"a copy of {step.volume}", _record(step).size_bytes, grown)
        (grown / FILES).mkdir()
        basis = [
            await self._directories.directory(step.volume, one) / FILES for one in step.replaces
        ]
        work = take(
            grown / FILES,
            received,
            send,
            by_content=bool(step.attempt),
            basis=next(iter(basis), None),
        )
        await run_beside(work, watch_room(grown, step.volume))

    async def _sums(self, step: VolumeStep) -> str:
        grown, known = await self._grown(step), dict[bytes, bytes]()
        if _record(step).is_dump:
            await in_thread(check_dump, grown / FILES)
        for one in () if step.attempt else step.replaces:
            path = await self._directories.directory(step.volume, one) / CHECKSUMS
            known.update((await in_thread(read_listing, path)).known)
        listing = await in_thread(list_files, grown / FILES, known)
        await in_thread(write_listing, grown / CHECKSUMS, listing)
        return listing.digest

    async def _publish(self, step: VolumeStep) -> None:
        await self._directories.publish(await self._grown(step), _record(step))

    async def _renew(self, step: VolumeStep) -> None:
        async with self._directories.locks[step.volume]:
            for had in await self._directories.list(step.volume):
                if had.id == step.copy and not had.is_damaged:
                    await self._directories.write(_record(step))
                    return
        self._directories.on_change()
        raise NotFound(f"the copy of volume {step.volume} has gone")

    async def _drop(self, step: VolumeStep) -> None:
        async with self._directories.locks[step.volume]:
            await self._directories.remove(_record(step))

    async def _grown(self, step: VolumeStep) -> Path:
        return (await self._directories.directory(step.volume, step.copy)).with_name(
            f".new-{step.copy}"
        )


async def stay(send: Send) -> None:
    """Say that a step has begun, and wait for the end of its request."""
    await send(b"begun")
    await asyncio.Event().wait()


async def clean_up(remove: Callable[[], object]) -> None:
    """Remove files in a thread; the next start removes what remains."""
    try:
        await in_thread(remove)
    except ClusterError as error:
        log.warning("cannot clean up after a copy of a volume", error=str(error))


async def watch_room(directory: Path, volume: str) -> None:
    """Raise `FailedPrecondition` when the disk of a directory is down to its reserve."""
    disk = await wait_full(await in_thread(measure, [str(directory)]), slack_bytes=0)
    raise FailedPrecondition(
        f"the disk has no room for volume {volume} ({disk}): free some, or take another node"
    )


def _check_room(what: str, needed_bytes: int, directory: Path) -> None:
    if needed_bytes > room_at(directory):
        raise FailedPrecondition(
            f"{what} needs {needed_bytes / 1e6:,.0f} MB, and the disk has no room: free some"
        )


def _record(step: VolumeStep) -> VolumeBackup:
    assert step.record is not None
    return step.record
