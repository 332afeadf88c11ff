"""Measures, removes and copies volumes of the local engine, one step at a time, as managers order.

`cluster.agent.node_lines` receives the steps from `cluster.features.volumes.leader.control` and
`volume_copies`. What a copy needs beside a volume lasts as long as the request that has begun the
copy, so nothing is left of one whose leader is gone.

=======  ========================================================================================
action
=======  ========================================================================================
sizes    returns the bytes of all volumes, or of one
measure  returns the `Measures` of `volumes`
remove   removes a volume
restic   checks that restic is installed
aside    gives the data of a volume to a new one, whose name is `copy`
digest   describes the files of a volume, or with `copy` those that it has brought
at the source of a copy
mirror   lasts as long as the volume's mirror is needed
freeze   updates the mirrors of `volumes`, and returns the seconds of the pause
send     returns archives of `volumes`, one after the other
changes  returns the patches of the last "freeze"
push     is the sending end of rsync
backup   saves the mirror to a `repository` elsewhere
at the target
create   lasts as long as the copy; it grows in a directory beside the volume
receive  unpacks an archive there
patch    takes what "changes" returns
stage    is the receiving end of rsync
fetch    fills it from a `repository` elsewhere
recover  fills it with a copy that this node keeps
clean    empties the directory
place    makes the directory the volume's data
=======  ========================================================================================
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from threading import Lock
from typing import Any, Final

import msgspec

from cluster.engine.engine import Engine
from cluster.errors import (
    RUN_AGAIN,
    ClusterError,
    FailedPrecondition,
    NotFound,
    Unavailable,
    Unimplemented,
)
from cluster.features.backups.node.directories import BackupDirectories
from cluster.features.backups.node.dumps import check_restored, place_dump, stage_dump, staged_dump
from cluster.features.backups.node.recovery import set_aside, take_backup
from cluster.features.backups.node.restic import Restic, find_restic
from cluster.features.backups.node.steps import (
    Action,
    BackupSteps,
    Received,
    clean_up,
    stay,
    watch_room,
)
from cluster.features.volumes.node.confinement import closed_directory
from cluster.features.volumes.node.container_pauses import ContainerPauses
from cluster.features.volumes.node.files import (
    digest,
    disk_usage,
    exchange,
    in_thread,
    remove_tree,
    room_at,
    write_out,
)
from cluster.features.volumes.node.mirror import MIRROR_PREFIX, Mirror, apply_patches, can_clone
from cluster.features.volumes.node.programs import Send, check_rsync, pack, push, take, unpack
from cluster.log import log
from cluster.model.volume import Measures, VolumeStep, is_own
from cluster.task_group import run_beside
from stack.engine_api.well_known import TASK_ID_LABEL

RETRY_S: Final = 1.0

LIVE_UPDATES: Final = 4
QUICK_S: Final = 0.1
"""Before a pause, mirrors are updated until that is so quick, or becomes no quicker."""

_STAGED: Final = ".stackyard-received-"
"""Begins the name of a directory beside a volume's data; the ID of the copy follows."""


class VolumeSteps:
    """The steps of one node."""

    def __init__(
        self, engine: Engine, state_dir: Path, forbidden: frozenset[str] = frozenset()
    ) -> None:
        """Work on the volumes of `engine`, which the caller opens.

        Args:
            engine: the local engine.
            state_dir: directory for this node alone that survives a reboot.
            forbidden: words of `node_policy.FORBIDDABLE`.
        """
        self._engine = engine
        self._state_dir = state_dir
        self.directories = BackupDirectories(engine)
        self._former_records = state_dir / "copied-volumes"  # of tar, in earlier releases
        self._pauses = ContainerPauses(engine, state_dir / "paused-containers")
        self._mirrors: dict[tuple[str, str], Mirror] = {}  # by copy and volume
        self._receiving: dict[str, asyncio.Task[Any]] = {}
        self._copies: dict[str, str] = {}  # by volume, the newest one that it is the target of
        self._creating = asyncio.Lock()
        self._is_recovered = asyncio.Event()
        # of threads, which finish what was begun for a lost leader, before others touch the files
        self._changing = Lock()
        self.copy_steps = BackupSteps(
            engine, self.directories, self._mirrors, self._root, forbidden
        )
        self.actions: dict[str, Action] = {
            **self.copy_steps.actions,
            "sizes": lambda step, *_: self._sizes(step.volume),
            "measure": lambda step, *_: self._measure(step),
            "remove": lambda step, *_: self._remove(step.volume),
            "digest": lambda step, *_: self._digest(step),
            "mirror": self._keep_mirror,
            "freeze": lambda step, *_: self._freeze(step),
            "send": self._send,
            "changes": self._send_changes,
            "push": self._push,
            "create": self._create,
            **dict.fromkeys(("receive", "patch", "stage", "fetch"), self._receive),
            "backup": self._back_up,
            "restic": lambda *_: in_thread(lambda: bool(find_restic())),
            "recover": lambda step, *_: self._take_copy(step),
            "aside": lambda step, *_: self._set_aside(step),
            "clean": lambda step, *_: self._change(self._make_staged, step),
            "place": lambda step, *_: self._change(self._place, step),
        }

    async def recover(self) -> None:
        """Undo the pauses and unfinished copies of an earlier process; no step begins before."""
        while not self._is_recovered.is_set():
            try:
                await self._pauses.recover()
                await in_thread(remove_tree, self._former_records)
                await self.directories.tidy()
                for volume in filter(_has_files, await self._engine.list_volumes()):
                    for prefix in (_STAGED, MIRROR_PREFIX):
                        await in_thread(_remove_left, Path(volume["Mountpoint"]), prefix)
            except (ClusterError, OSError) as error:
                log.warning("cannot clean up after copies of volumes", error=str(error))
                await asyncio.sleep(RETRY_S)
            else:
                self._is_recovered.set()

    async def carry_out(self, step: VolumeStep, received: Received, send: Send) -> None:
        """Carry out a step, with the data that the manager sends, and send it the result.

        Raises:
            Unimplemented: a newer leader wants something that this version cannot do.
            ClusterError: the reason why it failed.
        """
        if step.action not in self.actions:
            raise Unimplemented(f"this stackd cannot {step.action} volumes: upgrade it")
        await self._is_recovered.wait()
        begin_s = time.monotonic()
        try:
            result = await self.actions[step.action](step, received, send)
        except OSError as error:
            raise Unavailable(error.strerror or str(error)) from error
        except OverflowError as error:  # containers choose the times of files
            raise FailedPrecondition(f"a file has a time that cannot be kept: {error}") from error
        if step.copy:
            volumes, took_s = step.volume or ",".join(step.volumes), time.monotonic() - begin_s
            log.info("copy step done", step=step.action, volumes=volumes, seconds=round(took_s, 2))
        if result is not None:
            await send(msgspec.json.encode(result))

    async def _sizes(self, volume: str) -> dict[str, int]:
        """Add up the files of all named volumes, or of one."""
        sizes = {}
        for one in await self._engine.list_volumes():
            is_wanted = one["Name"] == volume or (not volume and _has_files(one))
            if is_wanted and one.get("Mountpoint"):
                path = Path(one["Mountpoint"])
                sizes[str(one["Name"])] = await in_thread(disk_usage, path)
        return sizes

    async def _measure(self, step: VolumeStep) -> Measures:
        if step.is_move:
            check_rsync()
        roots = {
            str(one["Name"]): Path(one["Mountpoint"])
            for one in await self._engine.list_volumes()
            if one["Name"] in step.volumes and _has_files(one)
        }
        places = [root.parent for root in roots.values()]
        places = places or [Path((await self._engine.info())["DockerRootDir"], "volumes")]
        return await in_thread(
            lambda: Measures(
                sizes={name: disk_usage(root) for name, root in roots.items()},
                room_bytes=min(map(room_at, places)),
                can_clone=all(map(can_clone, roots.values())),
            )
        )

    async def _remove(self, volume: str) -> None:
        """Remove a volume, and the ended containers of tasks that had it."""
        filters = {"volume": [volume], "label": [TASK_ID_LABEL]}
        for container in await self._engine.list_containers(filters):
            if any(mount.get("Name") == volume for mount in container.get("Mounts") or ()):
                with contextlib.suppress(NotFound):  # the list is wrong after a full disk
                    state = (await self._engine.inspect(container["Id"]))["State"]["Status"]
                    if state in ("exited", "dead"):
                        await self._engine.remove(str(container["Id"]))
        await self._engine.remove_volume(volume)

    async def _set_aside(self, step: VolumeStep) -> None:
        await self._pauses.check_unused([step.volume])
        await set_aside(self._engine, step.volume, step.copy, self._remove)

    async def _digest(self, step: VolumeStep) -> str:
        root = await self._root(step.volume)
        return await in_thread(digest, _beside(root, _STAGED, step) if step.copy else root)

    # -- at the source -----------------------------------------------------------------------

    async def _keep_mirror(self, step: VolumeStep, _: Received, send: Send) -> None:
        root = await self._root(step.volume)
        check_restored(root, step.volume)
        mirror = Mirror(root, _beside(root, MIRROR_PREFIX, step), notes_changes=step.is_move)
        self._mirrors[step.copy, step.volume] = mirror
        try:
            await stay(send)
        finally:
            del self._mirrors[step.copy, step.volume]
            await clean_up(mirror.remove)

    async def _freeze(self, step: VolumeStep) -> float:
        """Bring the mirrors of all volumes to one moment, or near to the present one."""
        mirrors = [self._mirror(step, name) for name in step.volumes]

        async def update(*, is_quiet: bool) -> None:
            for mirror in mirrors:
                await in_thread(mirror.update, is_quiet=is_quiet)

        if step.is_final:
            await self._pauses.check_unused(step.volumes)
            await update(is_quiet=True)
            return 0.0
        last_s = float("inf")
        for _ in range(1 if step.is_move else LIVE_UPDATES):  # each update of a move is sent
            begin_s = time.monotonic()
            await update(is_quiet=False)
            took_s = time.monotonic() - begin_s
            for mirror in mirrors:
                await in_thread(mirror.tidy)
            if not QUICK_S < took_s < last_s / 2:
                break
            last_s = took_s
        if not step.pause_s:
            return 0.0
        return await self._pauses.run_paused(
            step.volumes, step.pause_s, lambda: update(is_quiet=True)
        )

    async def _send(self, step: VolumeStep, _: Received, send: Send) -> None:
        """Send archives; the last block of the last one says that all are of one moment."""
        roots = [await self._source(step, name) for name in step.volumes]
        is_quiet = step.is_mirrored or step.is_final or bool(step.pause_s)
        last_block = b""

        async def send_all() -> None:
            nonlocal last_block
            for root in roots:
                await send(last_block)
                last_block = await pack(root, send, is_quiet=is_quiet)

        if step.is_final:
            await self._pauses.check_unused(step.volumes)
        if step.pause_s:
            await self._pauses.run_paused(step.volumes, step.pause_s, send_all)
        else:
            await send_all()
        for name in step.volumes:  # nothing of it was removed meanwhile
            await self._source(step, name)
        await send(last_block)

    async def _send_changes(self, step: VolumeStep, _: Received, send: Send) -> None:
        patches = self._mirror(step, step.volume).patches()
        while batch := await in_thread(next, patches, b""):
            await send(batch)

    async def _push(self, step: VolumeStep, received: Received, send: Send) -> None:
        if step.is_final:
            await self._pauses.check_unused([step.volume])
        check_rsync()
        root = await self._source(step, step.volume)
        is_quiet = step.is_mirrored or step.is_final
        await push(root, received, send, is_quiet=is_quiet, by_content=_by_content(step))

    async def _back_up(self, step: VolumeStep, _: Received, __: Send) -> None:
        await self._restic(step).save(self._mirror(step, step.volume).files, step.saved)

    def _restic(self, step: VolumeStep) -> Restic:
        assert step.repository is not None
        return Restic(step.repository, self._state_dir)

    async def _source(self, step: VolumeStep, name: str) -> Path:
        if step.is_mirrored:
            return self._mirror(step, name).files
        root = await self._root(name)
        check_restored(root, name)
        return root

    def _mirror(self, step: VolumeStep, name: str) -> Mirror:
        if (step.copy, name) not in self._mirrors:
            raise Unavailable("the connection to the leader was lost", RUN_AGAIN)
        return self._mirrors[step.copy, name]

    # -- at the target -----------------------------------------------------------------------

    async def _create(self, step: VolumeStep, _: Received, send: Send) -> None:
        async with self._creating:
            is_new = all(one["Name"] != step.volume for one in await self._engine.list_volumes())
            await self._engine.create_volume(step.volume, step.labels)
            root = await self._root(step.volume)
            self._copies[step.volume] = step.copy
        made = await in_thread(root.stat)
        try:
            await self._keep_staged(root, step, send)
        finally:
            async with self._creating:
                if self._copies.get(step.volume) == step.copy:  # no other copy has begun since
                    del self._copies[step.volume]
                    if is_new and not step.is_move:
                        await self._remove_unloaded(step.volume, root, made)

    async def _remove_unloaded(self, volume: str, root: Path, made: os.stat_result) -> None:
        """Remove a volume that was made for a load, if it is still that empty directory."""
        try:
            if await in_thread(lambda: os.path.samestat(root.stat(), made) and _is_empty(root)):
                await self._engine.remove_volume(volume)
        except (ClusterError, OSError) as error:  # a container has it by now
            log.warning("cannot clean up after a copy of a volume", error=str(error))

    async def _keep_staged(self, root: Path, step: VolumeStep, send: Send) -> None:
        if await in_thread(root.is_mount):
            raise FailedPrecondition(
                f"a disk is mounted at {root}, which a copy cannot replace: mount it at"
                f" {root.parent}, with the files in its directory {root.name}"
            )
        former = self._receiving.pop(step.volume, None)
        if former is not None and former.cancel():  # of a lost leader
            await asyncio.wait({former})
        try:
            await self._change(self._make_staged, step)
            await stay(send)
        finally:
            await clean_up(lambda: self._remove_staged(root, step))

    async def _receive(self, step: VolumeStep, received: Received, send: Send) -> None:
        """Write data beside the volume, as long as its disk keeps the reserve."""
        staged = _beside(await self._root(step.volume), _STAGED, step)
        task = asyncio.current_task()
        assert task is not None
        self._receiving[step.volume] = task
        work: Awaitable[None]
        if step.action == "receive":
            work = unpack(staged, received)
        elif step.action == "fetch":
            work = self._restic(step).fetch(step.saved, staged)
        elif step.action == "patch":
            work = _patch(staged, received)
        else:
            work = take(staged, received, send, by_content=_by_content(step))
        await run_beside(work, watch_room(staged.parent, step.volume))
        if step.saved.is_dump:
            await in_thread(stage_dump, staged, step.service)

    async def _take_copy(self, step: VolumeStep) -> None:
        await take_backup(
            self.directories, step, _beside(await self._root(step.volume), _STAGED, step)
        )

    async def _change(self, work: Callable[[Path, VolumeStep], None], step: VolumeStep) -> None:
        """Change the directories of a volume; its data only while no container has it."""
        if step.is_move or step.action == "place":
            await self._pauses.check_unused([step.volume])
        await in_thread(work, await self._root(step.volume), step)

    def _make_staged(self, root: Path, step: VolumeStep) -> None:
        """Make an empty directory beside a volume, in place of what was left there."""
        staged = _beside(root, _STAGED, step)
        with self._changing:
            _remove_left(root, _STAGED)
            if step.is_move:
                _empty(root, staged)
            staged.mkdir(mode=0o700)

    def _place(self, root: Path, step: VolumeStep) -> None:
        """Let what was received take the place of the volume's data."""
        staged = _beside(root, _STAGED, step)
        with self._changing:
            if not staged.exists():
                raise NotFound(f"nothing was received for volume {step.volume}")
            if not step.is_move:
                exchange(root, staged)
            elif not _is_empty(root):
                raise FailedPrecondition(
                    f"volume {step.volume} got other data here meanwhile",
                    f"{RUN_AGAIN} to replace it",
                )
            else:
                staged.rename(root)  # in one step, too
            place_dump(staged)
            write_out(root)  # before anybody relies on it

    def _remove_staged(self, root: Path, step: VolumeStep) -> None:
        with self._changing:
            remove_tree(staged := _beside(root, _STAGED, step))
            remove_tree(staged_dump(staged))

    async def _root(self, name: str) -> Path:
        """Return the directory with a volume's files.

        Raises:
            FailedPrecondition: they are not in the engine's own directory.
        """
        volume = await self._engine.volume(name)
        if not _has_files(volume):
            raise FailedPrecondition(
                f"volume {name} has a driver or device of its own: its data is not in the engine's"
                " directory"
            )
        return Path(volume["Mountpoint"])


async def _patch(staged: Path, batches: Received) -> None:
    def apply(directory: int, batch: bytes) -> None:
        try:
            apply_patches(directory, batch)
        finally:
            os.close(directory)  # its own, as the thread may outlive the step

    with closed_directory(staged) as directory:
        async for batch in batches:
            await in_thread(apply, os.dup(directory), batch)


def _by_content(step: VolumeStep) -> bool:
    """Whether rsync must read all files: without a mirror, nothing knows which have changed."""
    return bool(step.attempt) or (step.is_final and not step.is_mirrored)


def _beside(root: Path, prefix: str, step: VolumeStep) -> Path:
    return root.parent / f"{prefix}{Path(step.copy).name}"


def _remove_left(root: Path, prefix: str) -> None:
    """Remove what lost leaders and earlier processes have left beside a volume."""
    for left in root.parent.glob(f"{prefix}*"):
        remove_tree(left)


def _empty(root: Path, staged: Path) -> None:
    """Take an old copy out of the volume and remove it: there may be no room for two."""
    staged.mkdir()
    for one in root.iterdir():
        one.rename(staged / one.name)
    remove_tree(staged)


def _is_empty(root: Path) -> bool:
    return not any(root.iterdir())


def _has_files(volume: dict[str, Any]) -> bool:
    return is_own(str(volume.get("Driver")), volume.get("Options"))
