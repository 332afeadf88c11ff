"""Dispatches the steps for volumes of the local engine, and carries out those that measure.

`cluster.features.volumes.steps` defines the steps, and `cluster.agent.node_lines` receives them
from the leader. What a transfer needs beside a volume lasts as long as the request that began it,
so nothing is left of a transfer whose leader is gone. Other features register steps of their own.
`transfer_source` and `transfer_target` have the two sides of a transfer.
"""

import asyncio
import contextlib
import errno
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Final

import msgspec

from cluster.engine import volume_directory
from cluster.engine.engine import Engine
from cluster.engine.volume_directory import data_directory
from cluster.errors import ClusterError, DamagedBackup, FailedPrecondition, NotFound, Unavailable
from cluster.executor.room_maker import RoomMaker
from cluster.features.volumes import steps
from cluster.features.volumes.node.container_pauses import ContainerPauses
from cluster.features.volumes.node.files import (
    digest,
    disk_usage,
    in_thread,
    room_at,
)
from cluster.features.volumes.node.handlers import (
    Action,
    Received,
    plain,
)
from cluster.features.volumes.node.lasting_mirrors import LastingMirrors
from cluster.features.volumes.node.local_volumes import (
    LocalVolumes,
    beside,
    has_files,
    remove_left,
)
from cluster.features.volumes.node.mirror import can_clone
from cluster.features.volumes.node.programs import Send, check_rsync
from cluster.features.volumes.node.running_steps import RunningSteps
from cluster.features.volumes.node.transfer_source import TransferSource
from cluster.features.volumes.node.transfer_target import TransferTarget
from cluster.model.messages.node_step import NodeStep
from cluster.model.volumes.volume import Measures
from cluster.runtime.extension_point import ExtensionPoint
from cluster.runtime.log import log
from stack.engine_api.volume_markers import STAGED_PREFIX

RETRY_S: Final = 1.0


class VolumeSteps:
    """The steps of one node.

    Attributes:
        kinds: the steps that have a handler, by action.
        mirrors: those of running transfers, by the ID of the transfer and the volume.
        lasting: the mirrors that are kept between transfers.
        cleanups: remove what an earlier process has left; they run before the first step.
        report_change: tells the leader of a change that is no event of the engine.
        room: cleans up the node's disk.
    """

    def __init__(self, engine: Engine) -> None:
        """Work on the volumes of `engine`, which the caller opens."""
        self._engine = engine
        self.kinds: dict[str, type[NodeStep]] = {}
        self._actions: dict[type[NodeStep], Action] = {}
        self.cleanups: list[Callable[[], Awaitable[None]]] = []
        self.report_change: Callable[[], None] = lambda: None
        self.room = RoomMaker()
        self.running = RunningSteps()
        # Removes what is kept only while there is room, until so many bytes fit.
        self.give_way = ExtensionPoint[Callable[[int], Awaitable[None]] | None](None)
        self.pauses = ContainerPauses(engine)
        self._is_recovered = asyncio.Event()
        volumes = LocalVolumes(engine)
        self.lasting = LastingMirrors(volumes)
        self._source = TransferSource(volumes, self.pauses, self.lasting)
        target = TransferTarget(engine, volumes, self.pauses, lambda: self.report_change())  # noqa: PLW0108 - it is set later
        # The steps of other modules build on these.
        self.root = volumes.root
        self.top = volumes.top
        self._remove = volumes.remove
        self.mirrors = self._source.mirrors
        self.mirror = self._source.mirror
        self.staged = target.staged
        self.fill = target.fill
        self.change = target.change
        self.handle(
            *self._source.actions,
            *target.actions,
            plain(steps.GetSizes, lambda step: self._sizes(step.volume)),
            plain(steps.Measure, self._measure),
            plain(steps.MakeRoom, lambda _: self.room.make_room()),
            plain(steps.Remove, self._remove_if_there),
            plain(steps.Digest, self._digest),
        )

    def handle(self, *actions: Action) -> None:
        """Accept more kinds of steps."""
        for action in actions:
            self.kinds[str(action.kind.__struct_config__.tag)] = action.kind
            self._actions[action.kind] = action

    async def recover(self) -> None:
        """Undo the unfinished transfers of an earlier process; no step begins before."""
        while not self._is_recovered.is_set():
            try:
                for cleanup in self.cleanups:
                    await cleanup()
                for volume in filter(has_files, await self._engine.list_volumes()):
                    await in_thread(_recover, data_directory(volume))
                    await self.lasting.recover(str(volume["Name"]), data_directory(volume))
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
            async with self.running.including(step):
                result = await self._actions[type(step)].handler(step, received, send)
        except OSError as error:
            kind = DamagedBackup if error.errno == errno.EBADMSG else Unavailable
            raise kind(error.strerror or str(error) or repr(error)) from error
        except OverflowError as error:  # containers choose the times of files
            raise FailedPrecondition(f"a file has a time that cannot be kept: {error}") from error
        if isinstance(step, steps.TransferStep | steps.GroupStep):
            names = step.volume if isinstance(step, steps.TransferStep) else ",".join(step.volumes)
            took_s = round(time.monotonic() - begin_s, 2)
            log.info("transfer step done", step=step.action, volumes=names, seconds=took_s)
        if result is not None:
            await send(msgspec.json.encode(result))

    async def remove(self, volume: str) -> None:
        """Remove a volume; the engine cannot while an update adds files to its mirror."""
        await self.lasting.wait_for_rest(volume)
        await self._remove(volume)

    async def _sizes(self, volume: str) -> dict[str, int]:
        """Add up the files of all named volumes, or of one."""
        sizes = {}
        for one in await self._engine.list_volumes():
            is_wanted = one["Name"] == volume or (not volume and has_files(one))
            if is_wanted and one.get("Mountpoint"):
                sizes[str(one["Name"])] = await in_thread(_size, data_directory(one))
        return sizes

    async def _measure(self, step: steps.Measure) -> Measures:
        if step.is_move:
            check_rsync()
        if step.needed_bytes and self.give_way.value is not None:
            await self.give_way.value(step.needed_bytes)
        roots = {
            str(one["Name"]): data_directory(one)
            for one in await self._engine.list_volumes()
            if one["Name"] in step.volumes and has_files(one)
        }
        unmirrored = [root for name, root in roots.items() if not self.lasting.get(name)]
        places = [root.parent for root in roots.values()]
        places = places or [Path((await self._engine.info())["DockerRootDir"], "volumes")]
        return await in_thread(
            lambda: Measures(
                sizes={name: _size(root) for name, root in roots.items()},
                room_bytes=min(map(room_at, places)),
                can_clone=all(map(can_clone, unmirrored)),
            )
        )

    async def _remove_if_there(self, step: steps.Remove) -> None:
        with contextlib.suppress(NotFound):  # the executor removes a slot's unwritten volumes
            await self.remove(step.volume)

    async def _digest(self, step: steps.Digest) -> str:
        root = await self.root(step.volume)
        return await in_thread(
            digest, beside(root, STAGED_PREFIX, step) if step.transfer_id else root
        )


def _size(root: Path) -> int:
    """Return the bytes of a volume; none if it has taken over a directory that is gone."""
    return disk_usage(root) if root.exists() else 0


def _recover(root: Path) -> None:
    volume_directory.attach_again(root)
    remove_left(root, STAGED_PREFIX)
