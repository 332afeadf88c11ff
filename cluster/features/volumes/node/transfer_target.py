"""Carries out the steps of a transfer on the node that gets the data; `steps` dispatches them.

A transfer writes to a *staging directory* beside the volume, which replaces the volume's data at
the end.
"""

import asyncio
import os
from collections.abc import Awaitable, Callable
from pathlib import Path
from threading import Lock
from typing import Any

from cluster.engine import volume_directory
from cluster.engine.directory_trees import exchange, remove_tree, write_out
from cluster.engine.engine import Engine
from cluster.errors import RUN_AGAIN, ClusterError, FailedPrecondition, NotFound
from cluster.features.volumes import steps
from cluster.features.volumes.node.confinement import closed_directory
from cluster.features.volumes.node.container_pauses import ContainerPauses
from cluster.features.volumes.node.directory_exchange import remove_holder, staged_holder
from cluster.features.volumes.node.files import (
    in_thread,
)
from cluster.features.volumes.node.handlers import (
    Received,
    clean_up,
    plain,
    stay,
    streaming,
    syncing,
    watch_room,
)
from cluster.features.volumes.node.local_volumes import LocalVolumes, beside, remove_left
from cluster.features.volumes.node.mirror_patches import apply_patches
from cluster.features.volumes.node.pending_dumps import place_dump
from cluster.features.volumes.node.programs import Send, take, unpack
from cluster.features.volumes.node.transfer_source import compares_content
from cluster.runtime.log import log
from cluster.runtime.task_group import run_beside
from cluster.system.durable_files import closing_descriptor
from cluster.system.heap import heap
from stack.engine_api.host_paths import DIRECTORY_LABEL
from stack.engine_api.volume_markers import READY_PREFIX, STAGED_PREFIX


class TransferTarget:
    """The receiving side of one node."""

    def __init__(
        self,
        engine: Engine,
        volumes: LocalVolumes,
        pauses: ContainerPauses,
        report_change: Callable[[], None],
    ) -> None:
        self._engine = engine
        self._volumes = volumes
        self._pauses = pauses
        self._report_change = report_change
        self._receiving: dict[str, asyncio.Task[Any]] = {}
        self._newest: dict[str, str] = {}  # by volume, the ID of the last transfer into it
        self._creating = asyncio.Lock()
        # Threads hold these locks. A thread outlives the step of a lost leader, and must finish
        # before another one touches the files.
        self._changing: dict[str, Lock] = {}  # by volume
        self.actions = (
            streaming(steps.Create, self._create),
            streaming(steps.ReceiveArchive, self._unpack),
            streaming(steps.ApplyPatches, self._apply_patches),
            streaming(steps.Stage, self._stage),
            plain(steps.Clean, self._clean),
            plain(steps.PutInPlace, self._place),
        )

    async def _create(self, step: steps.Create, _: Received, send: Send) -> None:
        """Create the volume, and keep a staging directory until the request ends.

        A volume that was created for a load and has got no data is then removed again.
        """
        async with self._creating:
            is_new = all(one["Name"] != step.volume for one in await self._engine.list_volumes())
            labels = {key: text for key, text in step.labels.items() if key != DIRECTORY_LABEL}
            await self._engine.create_volume(step.volume, labels)
            root = await self._volumes.top(step.volume)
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
        return beside(await self._volumes.top(step.volume), STAGED_PREFIX, step)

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

    async def change[T](self, name: str, work: Callable[[], T]) -> T:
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
        by_content = compares_content(step)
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
            await self._pauses.check_unused([step.volume])
        await in_thread(self._make_staged, await self._volumes.top(step.volume), step)

    async def _place(self, step: steps.PutInPlace) -> None:
        await self._pauses.check_unused([step.volume])
        await in_thread(self._replace_data, await self._volumes.top(step.volume), step)
        self._report_change()

    def _make_staged(self, root: Path, step: steps.Create | steps.Clean) -> None:
        """Make an empty staging directory, and remove those of earlier transfers.

        For a move, it also deletes the old copy of the data in the volume itself.
        """
        staged = beside(root, STAGED_PREFIX, step)
        with self._changing.setdefault(step.volume, Lock()):
            remove_left(root, STAGED_PREFIX)
            if step.is_move:
                volume_directory.forget_source(root)
                _delete_old_copy(root, staged)
            staged.mkdir(mode=0o700)

    def _replace_data(self, root: Path, step: steps.PutInPlace) -> None:
        """Let what was received take the place of the volume's data."""
        staged = beside(root, STAGED_PREFIX, step)
        with self._changing.setdefault(step.volume, Lock()):
            if not staged.exists():
                raise NotFound(f"nothing was received for volume {step.volume}")
            if root.is_symlink() or not _is_empty(root):
                raise FailedPrecondition(
                    f"volume {step.volume} was replaced here meanwhile",
                    f"{RUN_AGAIN} to replace it",
                )
            staged.rename(root)  # in one step
            place_dump(staged)
            write_out(root)  # before anybody relies on it

    def _remove_staged(self, root: Path, step: steps.Create) -> None:
        staged = beside(root, STAGED_PREFIX, step)
        with self._changing.setdefault(step.volume, Lock()):
            remove_tree(staged)
            remove_holder(staged_holder(staged))
            remove_left(root, f"{staged.name}.")  # such as its dump


async def _patch(staged: Path, batches: Received) -> None:
    def apply(directory: int, batch: bytes) -> None:
        with closing_descriptor(directory):  # a duplicate, as the thread may outlive the step
            apply_patches(directory, batch)

    with closed_directory(staged) as directory:
        async for batch in batches:
            await in_thread(apply, os.dup(directory), batch)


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
