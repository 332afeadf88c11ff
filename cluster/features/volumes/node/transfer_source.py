"""Carries out the steps of a transfer on the node that has the data; `steps` dispatches them.

A transfer reads a *mirror*, a local snapshot beside the volume, or else the volume itself.
"""

import time
from collections.abc import Collection
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Final

from cluster.engine import volume_directory
from cluster.engine.delivery_records import put_record_inside
from cluster.errors import RUN_AGAIN, Unavailable
from cluster.features.volumes import steps
from cluster.features.volumes.node.container_pauses import ContainerPauses
from cluster.features.volumes.node.files import (
    in_thread,
)
from cluster.features.volumes.node.handlers import (
    Received,
    clean_up,
    plain,
    stay,
    streaming,
)
from cluster.features.volumes.node.lasting_mirrors import LastingMirrors, using
from cluster.features.volumes.node.local_volumes import (
    LocalVolumes,
    beside,
)
from cluster.features.volumes.node.mirror import Mirror
from cluster.features.volumes.node.pending_dumps import check_restored
from cluster.features.volumes.node.programs import Send, check_rsync, pack, push
from cluster.runtime.log import log
from cluster.system.heap import heap
from stack.engine_api.volume_markers import MIRROR_PREFIX

LIVE_UPDATES: Final = 4
QUICK_S: Final = 0.1
"""Before a pause, mirrors are updated until that is so quick, or becomes no quicker."""


class TransferSource:
    """The sending side of one node.

    Attributes:
        mirrors: those of running transfers, by the ID of the transfer and the volume.
    """

    def __init__(
        self, volumes: LocalVolumes, pauses: ContainerPauses, lasting: LastingMirrors
    ) -> None:
        self._lasting = lasting
        self._volumes = volumes
        self._pauses = pauses
        self.mirrors: dict[tuple[str, str], Mirror] = {}
        self.actions = (
            streaming(steps.KeepMirror, self._keep_mirror),
            plain(steps.Freeze, self._freeze),
            streaming(steps.SendArchives, self._send),
            streaming(steps.SendPatches, self._send_patches),
            streaming(steps.Push, self._push),
        )

    async def _keep_mirror(self, step: steps.KeepMirror, _: Received, send: Send) -> None:
        root = await self._current_data(step.volume)
        async with AsyncExitStack() as stack:
            mirror = None
            if step.borrows:
                mirror = await stack.enter_async_context(self._lasting.borrowed(step.volume, root))
            if mirror is None:
                mirror = Mirror(root, beside(root, MIRROR_PREFIX, step), notes_changes=False)
                stack.push_async_callback(clean_up, mirror.remove)
                mirror.begin_transfer(is_move=step.is_move)
            else:
                await stack.enter_async_context(using(mirror, is_move=step.is_move))
            self.mirrors[step.transfer_id, step.volume] = mirror
            try:
                await stay(send)
            finally:
                del self.mirrors[step.transfer_id, step.volume]

    async def _freeze(self, step: steps.Freeze) -> float:
        """Update the mirrors of the volumes, and return for how many seconds containers paused.

        The mirrors show one moment only if the step is final or allows a pause. Otherwise they
        merely come close to the present state. The pause is left out if one round of updates finds
        all volumes unchanged: their common moment is then the start of that round.
        """
        mirrors = [self.mirror(step.transfer_id, name) for name in step.volumes]

        async def update(*, is_quiet: bool) -> None:
            for mirror in mirrors:
                await in_thread(mirror.update, is_quiet=is_quiet)

        if step.is_final:
            await self._prepare_to_leave(step.volumes)
            await update(is_quiet=True)
            return 0.0
        last_s = float("inf")
        for _ in range(1 if step.is_move else LIVE_UPDATES):  # each update of a move is sent
            begin_s = time.monotonic()
            await update(is_quiet=False)
            took_s = time.monotonic() - begin_s
            for mirror in mirrors:
                await in_thread(mirror.tidy)
            if step.pause_s and all(mirror.is_unchanged for mirror in mirrors):
                log.info("no pause needed", volumes=",".join(step.volumes), seconds=0)
                return 0.0
            if step.pause_s and all(mirror.is_settled for mirror in mirrors):
                continue  # the next round may prove that
            if any(mirror.has_lost_track for mirror in mirrors):
                continue  # or the pause would have to walk through a whole volume
            is_getting_quicker = QUICK_S < took_s < last_s / 2
            if not is_getting_quicker or all(mirror.has_mostly_compared for mirror in mirrors):
                break
            last_s = took_s
        if not step.pause_s:
            return 0.0
        return await self._pauses.run_paused(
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
            await self._prepare_to_leave(step.volumes)
        if step.pause_s:
            await self._pauses.run_paused(step.volumes, step.pause_s, send_all)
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
            await self._prepare_to_leave([step.volume])
        check_rsync()
        root = await self._source(step, step.volume)
        is_quiet = step.is_mirrored or step.is_final
        by_content = bool(step.attempt) or compares_content(step)
        with heap.reusing_buffers():
            await push(root, received, send, is_quiet=is_quiet, by_content=by_content)

    async def _prepare_to_leave(self, names: Collection[str]) -> None:
        """Check that nothing uses the volumes, and make each equal to what its target is to get."""
        await self._pauses.check_unused(names)
        for name in names:
            await in_thread(put_record_inside, await self._volumes.top(name))

    async def _source(self, step: steps.SendArchives | steps.Push, name: str) -> Path:
        if step.is_mirrored:
            return self.mirror(step.transfer_id, name).files
        return await self._current_data(name)

    async def _current_data(self, name: str) -> Path:
        """Return the directory of a volume that a transfer is to read.

        It refuses a volume that is still to be restored from a dump. If the volume has taken over a
        single file that may still change, its copy of the file is renewed first.
        """
        root = await self._volumes.root(name)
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


def compares_content(step: steps.Push | steps.Stage) -> bool:
    """Whether rsync must read all files: without a mirror, nothing knows which have changed."""
    return step.is_final and not step.is_mirrored
