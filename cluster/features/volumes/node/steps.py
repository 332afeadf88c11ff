"""Measures, removes and transfers volumes of the local engine, one step at a time.

`cluster.features.volumes.steps` defines the steps, and `cluster.agent.node_lines` receives them
from the leader. What a transfer needs beside a volume lasts as long as the request that began it,
so nothing is left of a transfer whose leader is gone. Other features register steps of their own.

A transfer reads a *mirror*, a local snapshot beside the volume on the source node. It writes to a
*staging directory* beside the volume on the target node, which replaces the volume's data at the
end. A volume that has *taken over* a directory of the host has a link to it in place of its data.
"""

import asyncio
import contextlib
import os
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from threading import Lock
from typing import Any, Final, TypeVar

import msgspec

from cluster.engine import volume_directory
from cluster.engine.directory_trees import exchange, remove_tree, write_out
from cluster.engine.engine import Engine
from cluster.engine.volume_directory import data_directory
from cluster.errors import RUN_AGAIN, ClusterError, FailedPrecondition, NotFound, Unavailable
from cluster.executor.room_maker import RoomMaker
from cluster.features.volumes import steps
from cluster.features.volumes.node.confinement import closed_directory
from cluster.features.volumes.node.container_pauses import ContainerPauses
from cluster.features.volumes.node.exchange_files import READY_PREFIX, data_of_aside
from cluster.features.volumes.node.files import (
    digest,
    disk_usage,
    in_thread,
    room_at,
)
from cluster.features.volumes.node.handlers import (
    Action,
    Received,
    clean_up,
    plain,
    stay,
    streaming,
    syncing,
    watch_room,
)
from cluster.features.volumes.node.mirror import MIRROR_PREFIX, Mirror, apply_patches, can_clone
from cluster.features.volumes.node.pending_dumps import check_restored, place_dump, staged_dump
from cluster.features.volumes.node.programs import Send, check_rsync, pack, push, take, unpack
from cluster.model.node_step import NodeStep
from cluster.model.volume import Measures, is_own
from cluster.runtime.log import log
from cluster.runtime.task_group import run_beside
from cluster.system.durable_files import closing_descriptor
from cluster.system.heap import heap
from stack.engine_api.host_paths import DIRECTORY_LABEL
from stack.engine_api.well_known import TASK_ID_LABEL

T = TypeVar("T")

RETRY_S: Final = 1.0
REMOVAL_TRIES: Final = 10

LIVE_UPDATES: Final = 4
QUICK_S: Final = 0.1
"""Before a pause, mirrors are updated until that is so quick, or becomes no quicker."""

STAGED_PREFIX: Final = ".stackyard-received-"
"""Begins the name of a directory beside a volume's data; the ID of the transfer follows."""


class VolumeSteps:
    """The steps of one node.

    Attributes:
        kinds: the steps that have a handler, by action.
        mirrors: those of running transfers, by the ID of the transfer and the volume.
        cleanups: remove what an earlier process has left; they run before the first step.
        report_change: tells the leader of a change that is no event of the engine.
        room: cleans up the node's disk.
    """

    def __init__(self, engine: Engine, state_dir: Path) -> None:
        """Work on the volumes of `engine`, which the caller opens; `state_dir` outlasts reboots."""
        self._engine = engine
        self.kinds: dict[str, type[NodeStep]] = {}
        self._actions: dict[type[NodeStep], Action] = {}
        self.cleanups: list[Callable[[], Awaitable[None]]] = []
        self.report_change: Callable[[], None] = lambda: None
        self.room = RoomMaker()
        self._former_records = state_dir / "copied-volumes"  # of tar, in earlier releases
        self.pauses = ContainerPauses(engine, state_dir / "paused-containers")
        self.mirrors: dict[tuple[str, str], Mirror] = {}
        self._receiving: dict[str, asyncio.Task[Any]] = {}
        self._newest: dict[str, str] = {}  # by volume, the ID of the last transfer into it
        self._creating = asyncio.Lock()
        self._is_recovered = asyncio.Event()
        # Threads hold these locks. A thread outlives the step of a lost leader, and must finish
        # before another one touches the files.
        self._changing: dict[str, Lock] = {}  # by volume
        self.handle(
            plain(steps.GetSizes, lambda step: self._sizes(step.volume)),
            plain(steps.Measure, self._measure),
            plain(steps.MakeRoom, lambda _: self.room.make_room()),
            plain(steps.Remove, self._remove_if_there),
            plain(steps.Digest, self._digest),
            streaming(steps.KeepMirror, self._keep_mirror),
            plain(steps.Freeze, self._freeze),
            streaming(steps.SendArchives, self._send),
            streaming(steps.SendPatches, self._send_patches),
            streaming(steps.Push, self._push),
            streaming(steps.Create, self._create),
            streaming(steps.ReceiveArchive, self._unpack),
            streaming(steps.ApplyPatches, self._apply_patches),
            streaming(steps.Stage, self._stage),
            plain(steps.Clean, self._clean),
            plain(steps.PutInPlace, self._place),
        )

    def handle(self, *actions: Action) -> None:
        """Accept more kinds of steps."""
        for action in actions:
            self.kinds[str(action.kind.__struct_config__.tag)] = action.kind
            self._actions[action.kind] = action

    async def recover(self) -> None:
        """Undo the pauses and unfinished transfers of an earlier process; no step begins before."""
        while not self._is_recovered.is_set():
            try:
                await self.pauses.recover()
                await in_thread(remove_tree, self._former_records)
                for cleanup in self.cleanups:
                    await cleanup()
                for volume in filter(_has_files, await self._engine.list_volumes()):
                    await in_thread(_recover, data_directory(volume))
            except (ClusterError, OSError) as error:
                log.warning("cannot clean up after transfers", error=str(error))
                await asyncio.sleep(RETRY_S)
            else:
                self._is_recovered.set()

    async def carry_out(self, step: NodeStep, received: Received, send: Send) -> None:
        """Carry out a step, with the data that the manager sends, and send it the result.

        Raises:
            ClusterError: the reason why it failed.
        """
        await self._is_recovered.wait()
        begin_s = time.monotonic()
        try:
            result = await self._actions[type(step)].handler(step, received, send)
        except OSError as error:
            raise Unavailable(error.strerror or str(error) or repr(error)) from error
        except OverflowError as error:  # containers choose the times of files
            raise FailedPrecondition(f"a file has a time that cannot be kept: {error}") from error
        if isinstance(step, steps.TransferStep | steps.GroupStep):
            names = step.volume if isinstance(step, steps.TransferStep) else ",".join(step.volumes)
            took_s = round(time.monotonic() - begin_s, 2)
            log.info("transfer step done", step=step.action, volumes=names, seconds=took_s)
        if result is not None:
            await send(msgspec.json.encode(result))

    async def _sizes(self, volume: str) -> dict[str, int]:
        """Add up the files of all named volumes, or of one."""
        sizes = {}
        for one in await self._engine.list_volumes():
            is_wanted = one["Name"] == volume or (not volume and _has_files(one))
            if is_wanted and one.get("Mountpoint"):
                sizes[str(one["Name"])] = await in_thread(_size, data_directory(one))
        return sizes

    async def _measure(self, step: steps.Measure) -> Measures:
        if step.is_move:
            check_rsync()
        roots = {
            str(one["Name"]): data_directory(one)
            for one in await self._engine.list_volumes()
            if one["Name"] in step.volumes and _has_files(one)
        }
        places = [root.parent for root in roots.values()]
        places = places or [Path((await self._engine.info())["DockerRootDir"], "volumes")]
        return await in_thread(
            lambda: Measures(
                sizes={name: _size(root) for name, root in roots.items()},
                room_bytes=min(map(room_at, places)),
                can_clone=all(map(can_clone, roots.values())),
            )
        )

    async def _remove_if_there(self, step: steps.Remove) -> None:
        with contextlib.suppress(NotFound):  # the executor removes a slot's unwritten volumes
            await self.remove(step.volume)

    async def remove(self, volume: str) -> None:
        """Remove a volume, and the containers of tasks that mount it and do not run.

        A directory that the volume has taken over stays as it is.
        """
        filters = {"volume": [volume], "label": [TASK_ID_LABEL]}
        for container in await self._engine.list_containers(filters):
            if any(mount.get("Name") == volume for mount in container.get("Mounts") or ()):
                with contextlib.suppress(NotFound):
                    await self._remove_unless_running(str(container["Id"]))
        inspected = await self._engine.volume(volume)
        if not _has_files(inspected):
            await self._engine.remove_volume(volume)
            return
        top = data_directory(inspected)
        data = await in_thread(data_of_aside, top)
        try:
            await in_thread(volume_directory.detach, top)
            await self._engine.remove_volume(volume)
        finally:
            await in_thread(volume_directory.attach_again, top)
        if data != top:
            await in_thread(remove_tree, data.parent)

    async def _remove_unless_running(self, container: str) -> None:
        for _ in range(REMOVAL_TRIES):  # the agent may be removing it, too
            # The list of containers is wrong after a full disk.
            state = (await self._engine.inspect(container))["State"]["Status"]
            if state not in ("created", "exited", "dead", "removing"):
                return
            remove = self._engine.remove_ended if state == "created" else self._engine.remove
            with contextlib.suppress(FailedPrecondition):
                await remove(container)
                return
            await asyncio.sleep(RETRY_S)

    async def _digest(self, step: steps.Digest) -> str:
        root = await self.root(step.volume)
        return await in_thread(
            digest, _beside(root, STAGED_PREFIX, step) if step.transfer_id else root
        )

    # -- at the source -----------------------------------------------------------------------

    async def _keep_mirror(self, step: steps.KeepMirror, _: Received, send: Send) -> None:
        root = await self._current_data(step.volume)
        mirror = Mirror(root, _beside(root, MIRROR_PREFIX, step), notes_changes=step.is_move)
        self.mirrors[step.transfer_id, step.volume] = mirror
        try:
            await stay(send)
        finally:
            del self.mirrors[step.transfer_id, step.volume]
            await clean_up(mirror.remove)

    async def _freeze(self, step: steps.Freeze) -> float:
        """Update the mirrors of the volumes, and return for how many seconds containers paused.

        The mirrors show one moment only if the step is final or allows a pause. Otherwise they
        merely come close to the present state.
        """
        mirrors = [self.mirror(step.transfer_id, name) for name in step.volumes]

        async def update(*, is_quiet: bool) -> None:
            for mirror in mirrors:
                await in_thread(mirror.update, is_quiet=is_quiet)

        if step.is_final:
            await self.pauses.check_unused(step.volumes)
            await update(is_quiet=True)
            return 0.0
        last_s = float("inf")
        for _ in range(1 if step.is_move else LIVE_UPDATES):  # each update of a move is sent
            begin_s = time.monotonic()
            await update(is_quiet=False)
            took_s = time.monotonic() - begin_s
            for mirror in mirrors:
                await in_thread(mirror.tidy)
            is_getting_quicker = QUICK_S < took_s < last_s / 2
            if not is_getting_quicker or all(mirror.has_mostly_compared for mirror in mirrors):
                break
            last_s = took_s
        if not step.pause_s:
            return 0.0
        return await self.pauses.run_paused(
            step.volumes, step.pause_s, lambda: update(is_quiet=True)
        )

    async def _send(self, step: steps.SendArchives, _: Received, send: Send) -> None:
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
            await self.pauses.check_unused(step.volumes)
        if step.pause_s:
            await self.pauses.run_paused(step.volumes, step.pause_s, send_all)
        else:
            await send_all()
        for name in step.volumes:  # raises if a volume or mirror was removed meanwhile
            await self._source(step, name)
        await send(last_block)

    async def _send_patches(self, step: steps.SendPatches, _: Received, send: Send) -> None:
        patches = self.mirror(step.transfer_id, step.volume).patches()
        with heap.reusing_buffers():
            while batch := await in_thread(next, patches, b""):
                await send(batch)

    async def _push(self, step: steps.Push, received: Received, send: Send) -> None:
        if step.is_final:
            await self.pauses.check_unused([step.volume])
        check_rsync()
        root = await self._source(step, step.volume)
        is_quiet = step.is_mirrored or step.is_final
        by_content = bool(step.attempt) or _by_content(step)
        with heap.reusing_buffers():
            await push(root, received, send, is_quiet=is_quiet, by_content=by_content)

    async def _source(self, step: steps.SendArchives | steps.Push, name: str) -> Path:
        if step.is_mirrored:
            return self.mirror(step.transfer_id, name).files
        return await self._current_data(name)

    async def _current_data(self, name: str) -> Path:
        """Return the directory of a volume that a transfer is to read.

        It refuses a volume that is still to be restored from a dump. If the volume has taken over a
        single file that may still change, its copy of the file is renewed first.
        """
        root = await self.root(name)
        check_restored(root, name)
        await in_thread(volume_directory.renew_copy, root)
        return root

    def mirror(self, transfer_id: str, name: str) -> Mirror:
        """Return the mirror that a transfer keeps of a volume.

        Raises:
            Unavailable: the transfer has ended.
        """
        if (transfer_id, name) not in self.mirrors:
            raise Unavailable("the connection to the leader was lost", RUN_AGAIN)
        return self.mirrors[transfer_id, name]

    # -- at the target -----------------------------------------------------------------------

    async def _create(self, step: steps.Create, _: Received, send: Send) -> None:
        """Create the volume, and keep a staging directory until the request ends.

        A volume that was created for a load and has got no data is then removed again.
        """
        async with self._creating:
            is_new = all(one["Name"] != step.volume for one in await self._engine.list_volumes())
            labels = {key: text for key, text in step.labels.items() if key != DIRECTORY_LABEL}
            await self._engine.create_volume(step.volume, labels)
            root = await self.top(step.volume)
            self._newest[step.volume] = step.transfer_id
        made = await in_thread(root.lstat)
        try:
            await self._keep_staged(root, step, send)
        finally:
            async with self._creating:
                if self._newest.get(step.volume) == step.transfer_id:  # no other has begun since
                    del self._newest[step.volume]
                    if is_new and not step.is_move:
                        await self._remove_unloaded(step.volume, root, made)

    async def _remove_unloaded(self, volume: str, root: Path, made: os.stat_result) -> None:
        """Remove a volume that was made for a load, if it is still that empty directory."""
        with log.warning_on(ClusterError, OSError, event="cannot clean up after a transfer"):
            if await in_thread(_is_unloaded, root, made):
                await self._engine.remove_volume(volume)  # fails if a container has it by now

    async def _keep_staged(self, root: Path, step: steps.Create, send: Send) -> None:
        """End an earlier transfer into the volume, and keep a staging directory for this one."""
        if await in_thread(os.path.ismount, root):  # false for a link
            raise FailedPrecondition(
                f"a disk is mounted at {root}, which a transfer cannot replace: mount it at"
                f" {root.parent}, with the files in its directory {root.name}"
            )
        former = self._receiving.pop(step.volume, None)
        if former is not None and former.cancel():  # of a lost leader
            await asyncio.wait({former})
        try:
            await self._clean(step)
            await stay(send)
        finally:
            await clean_up(lambda: self._remove_staged(root, step))

    async def staged(self, step: steps.TransferStep) -> Path:
        """Return the staging directory of a step's transfer."""
        return _beside(await self.top(step.volume), STAGED_PREFIX, step)

    async def fill(
        self, step: steps.TransferStep, write: Callable[[Path], Awaitable[None]]
    ) -> Path:
        """Let `write` fill the staging directory while its disk has room; return the directory."""
        staged = await self.staged(step)
        task = asyncio.current_task()
        assert task is not None
        self._receiving[step.volume] = task
        await run_beside(write(staged), watch_room(staged.parent, step.volume))
        return staged

    async def change(self, name: str, work: Callable[[], T]) -> T:
        """Do blocking work on a volume's directories, after all earlier work on them has ended."""

        def locked() -> T:
            with self._changing.setdefault(name, Lock()):
                return work()

        return await in_thread(locked)

    async def _unpack(self, step: steps.ReceiveArchive, received: Received, _: Send) -> None:
        await self.fill(step, lambda staged: unpack(staged, received))

    async def _apply_patches(self, step: steps.ApplyPatches, received: Received, _: Send) -> None:
        await self._fill_from_node(step, lambda staged: _patch(staged, received))

    async def _stage(self, step: steps.Stage, received: Received, send: Send) -> None:
        by_content = _by_content(step)
        await self._fill_from_node(
            step, lambda staged: take(staged, received, send, by_content=by_content)
        )

    async def _fill_from_node(
        self, step: steps.PipedStep, write: Callable[[Path], Awaitable[None]]
    ) -> None:
        with heap.reusing_buffers():
            await self.fill(step, lambda staged: syncing(staged, write))

    async def _clean(self, step: steps.Create | steps.Clean) -> None:
        if step.is_move:  # it also empties the volume
            await self.pauses.check_unused([step.volume])
        await in_thread(self._make_staged, await self.top(step.volume), step)

    async def _place(self, step: steps.PutInPlace) -> None:
        await self.pauses.check_unused([step.volume])
        await in_thread(self._replace_data, await self.top(step.volume), step)
        self.report_change()

    def _make_staged(self, root: Path, step: steps.Create | steps.Clean) -> None:
        """Make an empty staging directory, and remove those of earlier transfers.

        For a move, it also deletes the old copy of the data in the volume itself.
        """
        staged = _beside(root, STAGED_PREFIX, step)
        with self._changing.setdefault(step.volume, Lock()):
            _remove_left(root, STAGED_PREFIX)
            if step.is_move:
                volume_directory.forget_source(root)
                _delete_old_copy(root, staged)
            staged.mkdir(mode=0o700)

    def _replace_data(self, root: Path, step: steps.PutInPlace) -> None:
        """Let what was received take the place of the volume's data."""
        staged = _beside(root, STAGED_PREFIX, step)
        with self._changing.setdefault(step.volume, Lock()):
            if not staged.exists():
                raise NotFound(f"nothing was received for volume {step.volume}")
            if not step.is_move:
                volume_directory.forget_source(root)
                exchange(root, staged)
            elif root.is_symlink() or not _is_empty(root):
                raise FailedPrecondition(
                    f"volume {step.volume} was replaced here meanwhile",
                    f"{RUN_AGAIN} to replace it",
                )
            else:
                staged.rename(root)  # in one step, too
            place_dump(staged)
            write_out(root)  # before anybody relies on it

    def _remove_staged(self, root: Path, step: steps.Create) -> None:
        staged = _beside(root, STAGED_PREFIX, step)
        with self._changing.setdefault(step.volume, Lock()):
            remove_tree(staged)
            remove_tree(staged_dump(staged))

    async def root(self, name: str) -> Path:
        """Return the directory with a volume's files, to read them.

        Raises:
            FailedPrecondition: as for `top`, or the directory that it has taken over is gone.
        """
        top = await self.top(name)
        await in_thread(volume_directory.check_directory, top)
        return top

    async def top(self, name: str) -> Path:
        """Return the place of a volume's data, which may be a link to a directory of the host.

        Raises:
            FailedPrecondition: the volume has a driver or device.
        """
        volume = await self._engine.volume(name)
        if not _has_files(volume):
            raise FailedPrecondition(
                f"volume {name} has a driver or device of its own: its data is not in the engine's"
                " directory"
            )
        return data_directory(volume)


async def _patch(staged: Path, batches: Received) -> None:
    def apply(directory: int, batch: bytes) -> None:
        with closing_descriptor(directory):  # a duplicate, as the thread may outlive the step
            apply_patches(directory, batch)

    with closed_directory(staged) as directory:
        async for batch in batches:
            await in_thread(apply, os.dup(directory), batch)


def _by_content(step: steps.Push | steps.Stage) -> bool:
    """Whether rsync must read all files: without a mirror, nothing knows which have changed."""
    return step.is_final and not step.is_mirrored


def _beside(root: Path, prefix: str, step: steps.TransferStep | steps.Digest) -> Path:
    return root.parent / f"{prefix}{Path(step.transfer_id).name}"


def _size(root: Path) -> int:
    """Return the bytes of a volume; none if it has taken over a directory that is gone."""
    return disk_usage(root) if root.exists() else 0


def _recover(root: Path) -> None:
    volume_directory.attach_again(root)
    for prefix in (STAGED_PREFIX, MIRROR_PREFIX):
        _remove_left(root, prefix)


def _remove_left(root: Path, prefix: str) -> None:
    """Remove what lost leaders and earlier processes have left beside a volume."""
    for left in root.parent.glob(f"{prefix}*"):
        remove_tree(left)


def _delete_old_copy(root: Path, staged: Path) -> None:
    """Delete the data in a move's target volume, as there may be no room for two copies.

    If the data is in a directory of the host, only the link to it is removed.
    """
    staged.mkdir()
    if root.is_symlink():
        exchange(root, staged)
    for one in root.iterdir():
        one.rename(staged / one.name)
    remove_tree(staged)


def _is_unloaded(root: Path, made: os.stat_result) -> bool:
    awaits_exchange = any(root.parent.glob(f"{READY_PREFIX}*"))
    return not awaits_exchange and os.path.samestat(root.lstat(), made) and _is_empty(root)


def _is_empty(root: Path) -> bool:
    return not any(root.iterdir())


def _has_files(volume: dict[str, Any]) -> bool:
    """Whether a volume's data is in the engine's directory, not behind a driver or device."""
    return is_own(str(volume.get("Driver")), volume.get("Options"))
