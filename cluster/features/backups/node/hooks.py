"""Adds leases (`fences`) and the restoring of dumps (`dumps`) to the life of a task's container."""

from pathlib import Path

from cluster.engine.engine import Engine
from cluster.executor.volumes.volume_hooks import VolumeHooks
from cluster.features.backups.node import dumps
from cluster.features.backups.node.fences import AskLease, VolumeFences
from cluster.model.hooks import HookResult
from cluster.model.task import Task


class BackupHooks(VolumeFences, VolumeHooks):
    """The hooks of a node with backups; `VolumeHooks` describes the methods."""

    def __init__(self, engine: Engine, leases: Path, ask: AskLease) -> None:
        super().__init__(leases, ask)
        self._engine = engine

    async def prepare(self, task: Task) -> None:
        await dumps.prepare_restore(self._engine, task)

    async def has_dump(self, task: Task) -> bool:
        return await dumps.has_dump(self._engine, task)

    async def restore(self, task: Task, container_id: str) -> HookResult:
        return await dumps.restore(self._engine, task, container_id)
