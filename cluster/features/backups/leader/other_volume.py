"""Restores a backup into another volume than the one that it was made of; runs on the leader.

The *source* is the volume that was backed up, and the *target* gets its data. Only the backup is
read, so the source's services and backup runs go on. The target's home keeps nothing of the source,
so its data begins a new generation, and its earlier backups become stale ones.
`rules.other_volume` makes the plan, which `restore` takes from any caller.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from typing import NamedTuple

from cluster.dispatcher.node_requests import NodeRequests
from cluster.features.backups import steps
from cluster.features.backups.leader.offsite import SNAPSHOT_ID_CHARACTERS, OffsiteBackups
from cluster.features.backups.leader.recovery import follow_dumps, leave_behind
from cluster.features.backups.leader.restores import BackupRestores, send_backup
from cluster.features.backups.leader.runs import BackupRuns
from cluster.features.backups.rules.groups import BackupSet, restoring_service
from cluster.features.backups.rules.other_volume import (
    OtherVolumePlan,
    Source,
    VolumePair,
    choose_backups,
)
from cluster.features.volumes.leader.control import VolumeControl
from cluster.features.volumes.leader.pipes import silence_limit_s
from cluster.features.volumes.leader.transfers import Report
from cluster.features.volumes.steps import TransferStep
from cluster.model.cron import time_text
from cluster.model.node import Node
from cluster.store.transaction import ClusterStore, Transaction
from stack.engine_api.backup_policy import ID_CHARACTERS

Fetch = Callable[[str, Node, Report, TransferStep], Awaitable[None]]
"""Brings the backup of the named volume into the staging directory that a step has made."""


class Reader(NamedTuple):
    """Backups, and the way to read them."""

    source: Source
    fetch: Fetch
    on_node: BackupSet | None = None


class OtherVolumeRestores:
    """Fills volumes from the backups of others."""

    def __init__(
        self,
        store: ClusterStore,
        requests: NodeRequests,
        volumes: VolumeControl,
        runs: BackupRuns,
        restores: BackupRestores,
        offsite: OffsiteBackups,
    ) -> None:
        self._store = store
        self._requests = requests
        self._volumes = volumes
        self._runs = runs
        self._restores = restores
        self._offsite = offsite

    def on_node(self, name: str, backup_id: str, keeper: Node | None) -> Reader:
        """Return a volume's backup with this ID, or its newest, as `choose_backups` does."""
        return self.reader_of(name, choose_backups(self._store.view(), name, backup_id, keeper))

    def reader_of(self, name: str, chosen: BackupSet, parts: Sequence[VolumePair] = ()) -> Reader:
        """Return the backups of a set that has the volume `name`; `parts` name readers of dumps."""
        ids = {backup.volume: backup.id[:ID_CHARACTERS] for backup in chosen.backups}
        dump_readers = {part.target: part.dump_reader for part in parts}
        source = Source(name, chosen.taken_at, ids, chosen.dumps, chosen.node)
        return Reader(source, partial(self._send, chosen, dump_readers), chosen)

    async def offsite(self, name: str, snapshot_id: str) -> Reader:
        """Return a volume's off-site snapshot with this ID, or its newest."""
        chosen = await self._offsite.with_anonymous(await self._offsite.choose([name], snapshot_id))
        ids = {volume: snapshot.id[:SNAPSHOT_ID_CHARACTERS] for volume, snapshot in chosen.items()}
        dumps = [volume for volume, snapshot in chosen.items() if snapshot.is_dump]
        source = Source(name, chosen[name].at, ids, dumps, keeper=None)
        return Reader(source, partial(self._offsite.stage, chosen))

    def begin(self, reader: Reader, plan: OtherVolumePlan) -> str:
        """Begin `restore`, and return the ID of the job."""
        return self._volumes.start(plan.targets, partial(self.restore, reader, plan))

    async def restore(self, reader: Reader, plan: OtherVolumePlan, report: Report) -> None:
        """Replace the data of the plan's targets; their services stop only for the exchange.

        Raises:
            ClusterError: the targets are as they were, or a service has failed to read a dump.
        """
        source = reader.source
        node = plan.node
        sources = {part.target: part.source for part in plan.parts}
        labels = {part.target: part.labels for part in plan.parts}
        dumps = [part.target for part in plan.parts if part.source in source.dumps]

        async def fill(into: TransferStep) -> None:
            await reader.fetch(sources[into.volume], node, report, into)

        def settle(tx: Transaction) -> None:
            leave_behind(tx, plan.targets, node)
            follow_dumps(tx, dumps, node)

        with ExitStack() as reading:
            if reader.on_node is not None:  # the source's next run must not remove the backup
                self._runs.being_read.append(reader.on_node)
                reading.callback(self._runs.being_read.remove, reader.on_node)
            async with self._runs.suspended(plan.targets, report):
                await self._volumes.transfers.replace(labels, node, fill, report, settle)
                reading.close()
                for name in plan.targets:  # a deployment may follow at once
                    await self._volumes.transfers.until_reported(node, name)
                for name in dumps:
                    if restoring_service(self._store.view(), name):
                        await self._restores.until_read(name, node, report)
        then = time_text(source.taken_at)
        report(f"restored on {node.shown_name} from the backup of {source.volume} of {then}")

    async def _send(
        self,
        chosen: BackupSet,
        dump_readers: Mapping[str, str],
        name: str,
        node: Node,
        report: Report,
        into: TransferStep,
    ) -> None:
        """Stage a volume's backup beside another volume on `node`, and have it checked there."""
        backup = chosen.backups[chosen.names.index(name)]
        transfer_id = into.transfer_id
        report(f"copying and checking the backup of {name} from {chosen.node.shown_name}")
        await send_backup(self._requests, backup, chosen.node, node, into)
        state = self._store.view()
        service = dump_readers.get(into.volume) or restoring_service(state, into.volume)
        check = steps.CheckRestored(
            volume=into.volume, transfer_id=transfer_id, record=backup, service=service
        )
        await self._requests.carry_out(node, check, timeout_s=silence_limit_s(backup.size_bytes))
