"""Brings the data of a backup into the staging directory beside a volume, and has it checked.

`restores` calls this for each part of a plan, while the volume's services still run.
"""

from msgspec.structs import replace

from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import DamagedBackup, FailedPrecondition
from cluster.features.backups import steps
from cluster.features.backups.leader.repositories import Repositories
from cluster.features.backups.rules.groups import restoring_service
from cluster.features.backups.rules.restore_plan import (
    DAMAGE_HINT,
    AtDestination,
    OnNode,
    RestoreOptions,
    RestorePart,
)
from cluster.features.volumes.leader.pipes import pipe, silence_limit_s
from cluster.features.volumes.leader.transfers import Report
from cluster.features.volumes.steps import Clean, Stage, TransferStep
from cluster.model.nodes.node import Node
from cluster.model.volumes.offsite import SNAPSHOT_ID_CHARACTERS
from cluster.model.volumes.volume import VolumeBackup
from cluster.store.transaction import ClusterStore


class Staging:
    """Stages backups from nodes and from the off-site destination."""

    def __init__(
        self, store: ClusterStore, requests: NodeRequests, repositories: Repositories
    ) -> None:
        self._store = store
        self._requests = requests
        self._repositories = repositories

    async def fill(
        self, part: RestorePart, options: RestoreOptions, report: Report, into: TransferStep
    ) -> None:
        """Fill the staging directory that the step `into` has made."""
        reader = part.dump_reader
        if reader is None:
            reader = restoring_service(self._store.view(), part.volume)
        source = part.source
        if isinstance(source, AtDestination):
            await self._fetch(source, part.node, reader, report, into)
            return
        assert isinstance(source, OnNode), "data that was set aside is not copied"
        keeper, backup = source
        report(f"copying and checking the backup of {backup.volume} from {keeper.shown_name}")
        if options.allows_damage:
            backup = await self._as_it_is(source, report)
        try:
            await self._stage(part, source, backup, reader, into)
        except DamagedBackup:
            backup = await self._repaired(source)
            clean = Clean(volume=into.volume, transfer_id=into.transfer_id)
            await self._requests.carry_out(part.node, clean, timeout_s=silence_limit_s(0))
            await self._stage(part, source, backup, reader, into)

    async def _fetch(
        self, source: AtDestination, node: Node, reader: str, report: Report, into: TransferStep
    ) -> None:
        short_id = source.snapshot.id[:SNAPSHOT_ID_CHARACTERS]
        report(f"fetching snapshot {short_id} of {source.volume} to {node.shown_name}")
        step = steps.FetchOffsite(
            volume=into.volume,
            transfer_id=into.transfer_id,
            repository=await self._repositories.for_node(source.volume),
            snapshot=source.snapshot,
            service=reader,
        )
        await self._repositories.carry_out(node, step)

    async def _stage(
        self,
        part: RestorePart,
        source: OnNode,
        backup: VolumeBackup,
        reader: str,
        into: TransferStep,
    ) -> None:
        """Clone or send a backup, and have it compared with the digest in the record `backup`."""
        step: steps.BackupStep
        is_local = source.keeper.id == part.node.id and backup.volume == part.volume
        if is_local and not backup.is_damaged:
            step = steps.RestoreBackup(
                volume=into.volume,
                transfer_id=into.transfer_id,
                record=backup,
                service=reader,
                paths=part.paths,
            )
        else:
            await _send_backup(self._requests, backup, source.keeper, part.node, into)
            step = steps.CheckRestored(
                volume=into.volume, transfer_id=into.transfer_id, record=backup, service=reader
            )
        await self._requests.carry_out(
            part.node, step, timeout_s=silence_limit_s(backup.size_bytes)
        )

    async def _repaired(self, source: OnNode) -> VolumeBackup:
        """Have a backup repaired and return its record, or raise with its bad files."""
        name = source.backup.volume
        damage = await examine_backup(self._requests, source)
        if damage.count:
            raise FailedPrecondition(
                f"the backup of volume {name} is damaged ({damage.summary}), and nothing was"
                " changed",
                f"choose another one in `stack backup ls {name}`; {DAMAGE_HINT}",
            )
        return replace(source.backup, digest=damage.digest)

    async def _as_it_is(self, source: OnNode, report: Report) -> VolumeBackup:
        """Name the bad files of a backup, and return a record with the digest of what it has."""
        backup = source.backup
        damage = await examine_backup(self._requests, source)
        for name in damage.files:
            report(f"warning: damaged or missing in {backup.volume}: {name!r}")
        if unnamed := damage.count - len(damage.files):
            report(f"warning: {unnamed} more files of {backup.volume} are damaged or missing")
        return replace(backup, digest=damage.digest, is_damaged=bool(damage.count))


async def examine_backup(requests: NodeRequests, kept: OnNode) -> steps.Damage:
    """Have a node read a backup and repair what it can; return the damage that is left."""
    keeper, backup = kept
    step = steps.ExamineBackup(volume=backup.volume, transfer_id=backup.id, record=backup)
    return await requests.ask(
        keeper, step, steps.Damage, timeout_s=silence_limit_s(backup.size_bytes)
    )


async def _send_backup(
    requests: NodeRequests, backup: VolumeBackup, keeper: Node, node: Node, into: TransferStep
) -> None:
    """Send a backup from its keeper to the staging directory of a transfer on `node`.

    Raises:
        ClusterError: the transfer has failed.
    """
    name = backup.volume
    transfer_id = into.transfer_id
    idle_s = silence_limit_s(backup.size_bytes)
    if backup.is_blockwise:
        large = steps.SendLargeFiles(volume=name, transfer_id=transfer_id, record=backup)
        stage_large = steps.StageLargeFiles(volume=into.volume, transfer_id=transfer_id)
        await pipe(requests, (keeper, large), (node, stage_large), idle_s=idle_s)
    send = steps.SendBackup(volume=name, transfer_id=transfer_id, record=backup)
    receiving = steps.StagePages if backup.is_paged else Stage
    stage = receiving(volume=into.volume, transfer_id=transfer_id)
    await pipe(requests, (keeper, send), (node, stage), idle_s=idle_s)
