"""Carries out the two steps by which a restore replaces the data of a volume on this node.

`leader.replacements` orders them, and `exchange_files` does the work on the disk. An *aside* is a
volume that keeps the data which a restore has replaced.
"""

import contextlib
import os
import stat
from functools import partial
from pathlib import Path

from cluster.engine.aside_volumes import has_files
from cluster.engine.engine import Engine
from cluster.engine.outdated_directories import check_way_back
from cluster.engine.volume_directory import data_of_aside
from cluster.errors import RUN_AGAIN, FailedPrecondition, NotFound
from cluster.features.volumes import steps
from cluster.features.volumes.node.exchange_files import (
    ExchangePlan,
    ReadyDirectory,
)
from cluster.features.volumes.node.files import in_thread
from cluster.features.volumes.node.handlers import plain
from cluster.features.volumes.node.pending_dumps import staged_dump
from cluster.features.volumes.node.steps import VolumeSteps
from cluster.model.spec_struct import Labels
from stack.engine_api.volume_markers import PENDING_DUMP


class Exchanges:
    """The exchanges of one node."""

    def __init__(self, volumes: VolumeSteps, engine: Engine) -> None:
        """Register with `volumes`."""
        self._volumes = volumes
        self._engine = engine
        volumes.handle(
            plain(steps.PrepareExchange, self._prepare), plain(steps.SettleExchange, self._settle)
        )

    async def _prepare(self, step: steps.PrepareExchange) -> None:
        """Check all that could keep the exchange from happening, and put the new data beside."""
        await self._volumes.pauses.check_unused([step.volume])
        if any(one["Name"] == step.aside for one in await self._engine.list_volumes()):
            raise FailedPrecondition(f"a volume {step.aside} exists already", RUN_AGAIN)
        top = await self._volumes.top(step.volume)
        staged = await self._volumes.staged(step)
        data = staged
        dump = staged_dump(data)
        if step.source:
            await self._volumes.pauses.check_unused([step.source])
            data = await in_thread(data_of_aside, await self._volumes.root(step.source))
            dump = data.with_name(PENDING_DUMP)
        await self._volumes.change(step.volume, partial(_prepare, step, top, staged, data, dump))

    async def _settle(self, step: steps.SettleExchange) -> None:
        try:
            ready = ReadyDirectory(await self._volumes.top(step.volume), step.transfer_id)
        except NotFound:  # a user has removed the volume, with all that was beside it
            return
        if plan := await self._volumes.change(step.volume, ready.plan):
            # A cluster that was restored from a backup may not know of the decision.
            if step.is_decided or await in_thread(ready.is_in_place, plan):
                await self._finish(step.volume, ready, plan)
            elif plan.source:
                await self._hand_over(step.volume, ready, plan.source, plan.aside_labels)
        await self._volumes.change(
            step.volume, partial(ready.end, await self._volumes.staged(step))
        )
        self._volumes.report_change()

    async def _finish(self, name: str, ready: ReadyDirectory, plan: ExchangePlan) -> None:
        await self._volumes.pauses.check_unused([name])
        await self._volumes.change(name, partial(ready.put_in_place, plan))
        if plan.aside:
            await self._hand_over(name, ready, plan.aside, plan.aside_labels)
        if plan.source:
            # It is empty by now, and may stay if a stopped container of the user has it.
            with contextlib.suppress(NotFound, FailedPrecondition):
                await self._volumes.remove(plan.source)

    async def _hand_over(
        self, name: str, ready: ReadyDirectory, aside: str, labels: Labels
    ) -> None:
        await self._engine.create_volume(aside, labels)
        await self._volumes.change(name, partial(ready.hand_over, await self._volumes.top(aside)))


def _prepare(step: steps.PrepareExchange, top: Path, staged: Path, data: Path, dump: Path) -> None:
    if not data.exists():
        raise NotFound(f"nothing was received for volume {step.volume}")
    check_way_back(data)
    if step.is_emptied:
        status = top.stat()
        os.chown(data, status.st_uid, status.st_gid)
        data.chmod(stat.S_IMODE(status.st_mode))
    is_kept = step.keeps_empty or has_files(top) or top.with_name(PENDING_DUMP).exists()
    plan = ExchangePlan(
        inode=data.lstat().st_ino,
        aside=step.aside if is_kept else "",
        aside_labels=step.aside_labels,
        source=step.source,
    )
    ReadyDirectory(top, step.transfer_id).prepare(plan, staged, data, dump)
