"""Adds leases (`fences`) and the restoring of dumps (`dumps`) to the life of a task's container."""

from cluster.executor.volumes.volume_hooks import VolumeHooks
from cluster.features.backups.node import dumps
from cluster.features.backups.node.fences import ASK_TIMEOUT_S, VolumeFences
from cluster.features.interface import NodeContext
from cluster.model.tasks.hooks import HookResult
from cluster.model.tasks.task import Task
from cluster.model.volumes.volume_recovery import UNFENCED, Lease
from cluster.rpc import methods


class BackupHooks(VolumeFences, VolumeHooks):
    """The hooks of a node with backups; `VolumeHooks` describes the methods."""

    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._engine = node.engine
        leases = node.run_directory.with_name(f"{node.run_directory.name}.leases")
        super().__init__(leases, self._ask_leader, lambda: node.session.has_outage, self._report)

    async def prepare(self, task: Task) -> None:
        await dumps.prepare_restore(self._engine, task)

    async def has_dump(self, task: Task) -> bool:
        return await dumps.has_dump(self._engine, task)

    async def restore(self, task: Task, container_id: str) -> HookResult:
        return await dumps.restore(self._engine, task, container_id)

    async def _ask_leader(self, request: Lease) -> Lease:
        session = self._node.session
        call = session.call_leader if request.in_outage else session.call
        return await call(methods.RENEW_LEASE, request, timeout_s=ASK_TIMEOUT_S)

    def _report(self, is_unfenced: bool) -> None:  # noqa: FBT001 - it is a callback
        capabilities = self._node.capabilities
        if is_unfenced == (UNFENCED in capabilities):
            return
        if is_unfenced:
            capabilities.append(UNFENCED)
        else:
            capabilities.remove(UNFENCED)
        self._node.describe_soon()
