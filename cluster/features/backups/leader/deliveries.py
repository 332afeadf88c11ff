"""Sends the frozen volumes of a backup run to the nodes that keep them; runs on the leader.

A node receives the new backups beside its earlier ones. When those of a *group*, the volumes that
tasks need on one node, have arrived with the right checksums, they become complete backups. `runs`
says when, and `node.steps` is the nodes' side.
"""

import asyncio
import contextlib
from collections.abc import Callable, Sequence
from typing import Final

from msgspec.structs import replace

from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import ClusterError, FailedPrecondition
from cluster.features.backups import steps
from cluster.features.backups.leader.freezes import Failures, Freezer, Frozen
from cluster.features.backups.leader.removals import Removals
from cluster.features.backups.leader.staging import examine_backup
from cluster.features.backups.rules import keepers, plans, retention
from cluster.features.backups.rules.default_room import NoSpareRoom
from cluster.features.backups.rules.groups import (
    BackupGroup,
)
from cluster.features.backups.rules.restore_plan import OnNode
from cluster.features.volumes.leader.pipes import (
    NODE_TIMEOUT_S,
    pipe,
    silence_limit_s,
)
from cluster.features.volumes.leader.transfers import Report
from cluster.features.volumes.steps import Push
from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.model.volumes.volume import (
    VolumeBackup,
)
from cluster.runtime.clock import Clock
from cluster.runtime.log import log
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore
from stack.engine_api.backup_policy import ID_CHARACTERS, rate_of

_BURST_S: Final = 0.1  # a transfer may catch up on so much time in which nothing was sent

SPARE_TARGETS: Final = 2
"""So many nodes may fail in a run, and the next ones are tried."""

ATTEMPTS: Final = 3
"""The first attempt of rsync trusts the sizes and times in the previous backup. The second one
compares the contents, and the last one sends everything. The large files of a block-wise backup are
sent once, before these attempts."""

Targets = Callable[[ClusterState, BackupGroup, Node], list[Node]]
"""Returns the nodes that may get the backups of a group from their source, the best first."""

Made = dict[NodeId, list[VolumeBackup]]
"""The backups of a group that a run has made or renewed on each node."""


class Deliveries:
    """Sends backups while this manager leads."""

    def __init__(
        self,
        store: ClusterStore,
        requests: NodeRequests,
        clock: Clock,
        freezer: Freezer,
        removals: Removals,
    ) -> None:
        self._store = store
        self._requests = requests
        self._clock = clock
        self._freezer = freezer
        self._removals = removals
        self._examined: set[tuple[NodeId, str, str]] = set()  # damaged backups that runs have read
        self._rate_used_until_s = 0.0  # when the bytes sent so far are within the rate limit

    def begin_term(self) -> None:
        """Forget what an earlier term of this leader has tried."""
        self._examined.clear()

    async def deliver_run(
        self, run: Sequence[Frozen], failures: Failures, report: Report, targets: Targets
    ) -> dict[tuple[str, ...], Made]:
        """Send frozen groups to their targets; those of one node stay together if they may."""
        made: dict[tuple[str, ...], Made] = {}
        state = self._store.view()
        possible = {one.group.names: targets(state, one.group, one.source) for one in run}
        for frozen in run:
            group = frozen.group
            together = [one.group.names for one in run if one.source.id == frozen.source.id]
            taken = [node_id for names in together for node_id in made.get(names, ())]
            own = targets(self._store.view(), group, frozen.source)
            nodes = keepers.common_first(own, [possible[names] for names in together], taken)
            nodes = frozen.room.in_order(group, nodes)
            made[group.names] = {}
            with failures.of(group):
                await self._deliver_group(frozen, nodes, made[group.names], report)
            if nodes and not made[group.names] and len(frozen.records) > 1:
                made[group.names] = await self._deliver_singly(frozen, nodes, failures, report)
            elif isinstance(failures.get(group.names), NoSpareRoom):
                failures.leave_out(next(iter(frozen.records)), failures.pop(group.names))
                failures.sum_up(group)
        return made

    async def _deliver_singly(
        self, frozen: Frozen, nodes: Sequence[Node], failures: Failures, report: Report
    ) -> Made:
        """Send the volumes of a group that no node has taken together, one by one."""
        made: Made = {}
        for record in frozen.room.by_claim(frozen.records.values()):
            single = frozen._replace(records={record.volume: record})
            with_others = [node for node in nodes if node.id in made]
            sent: Made = {}
            with failures.leaving_out(record.volume):
                await self._deliver_group(single, with_others or nodes, sent, report)
            for node_id, backups in sent.items():
                made.setdefault(node_id, []).extend(backups)
        if not failures.unfit.keys().isdisjoint(frozen.records):
            del failures[frozen.group.names]  # the run may be whole without those
        if made or frozen.group.names not in failures:
            failures.sum_up(frozen.group)
        return made

    async def _deliver_group(
        self, frozen: Frozen, nodes: Sequence[Node], made: Made, report: Report
    ) -> None:
        """Add to `made` the backups on the first nodes that take them, or raise."""
        group = frozen.group
        if not nodes:
            raise FailedPrecondition(keepers.lack_of_nodes(group, 0))
        errors = []
        for node in nodes[: group.backups + SPARE_TARGETS]:
            try:
                made[node.id] = await self._deliver_making_room(group, frozen, node, report)
                report(keepers.delivery_text(group.only(frozen.records), frozen.source, node))
            except ClusterError as error:
                log.warning("a node got no backup", node=node.shown_name, error=str(error))
                errors.append(error)
            if len(made) >= group.backups:
                return  # spare nodes have stood in for those that failed
        lacks = [error for error in errors if isinstance(error, NoSpareRoom)]
        if lacks and len(frozen.records) == 1 and not made:
            raise NoSpareRoom(lacks)
        if errors:
            raise FailedPrecondition(plans.error_text(errors))

    async def repair(self, group: BackupGroup, made: Made, report: Report) -> None:
        """Have nodes repair their damaged backups from a new one; each is tried once in a term."""
        for node in filter(None, map(self._store.view().node, made)):
            damaged = (
                one for one in node.backups if one.is_damaged and one.volume in group.members
            )
            for backup in damaged:
                key = (node.id, backup.volume, backup.id)
                if key in self._examined or backup.is_extra:
                    continue
                subject = (
                    f"backup {backup.id[:ID_CHARACTERS]} of {backup.volume} on {node.shown_name}"
                )
                with contextlib.suppress(ClusterError):  # the run itself has not failed
                    damage = await examine_backup(self._requests, OnNode(node, backup))
                    if damage.count:
                        self._examined.add(key)
                        report(f"warning: {subject} stays damaged: {damage.summary}")
                    else:
                        report(f"repaired {subject}")

    async def _deliver_making_room(
        self, group: BackupGroup, frozen: Frozen, node: Node, report: Report
    ) -> list[VolumeBackup]:
        """Send backups to a node; if its disk is full, clean it up, and then remove old ones."""
        state = self._store.view()
        older = retention.expendable(state, group, node)
        bases = (keepers.basis_on(state, node, name) for name in frozen.records)
        new_bytes = sum(record.size_bytes for record in frozen.records.values())
        growth_bytes = new_bytes - sum(basis.size_bytes for basis in bases if basis)
        can_clean_up = True
        while True:
            try:
                return await self.deliver(group, frozen, node)
            except NoSpareRoom:  # the node has removed all that a default volume outranks
                raise
            except ClusterError as error:
                if can_clean_up and keepers.is_lack_of_room(error):
                    can_clean_up = False
                    await self._removals.clean_up(node)
                    await self._removals.make_room(node, max(0, growth_bytes))
                    continue
                if not older or not keepers.is_lack_of_room(error):
                    raise
                expendable_bytes = await self._removals.held_by(
                    node, [one for run in older for one in run]
                )
                if await self._removals.room_on(node) + expendable_bytes < growth_bytes:
                    raise  # even without all of them, the new backups would not fit
            await self._removals.drop_for_room(node, older.pop(0), report)

    async def deliver(self, group: BackupGroup, frozen: Frozen, node: Node) -> list[VolumeBackup]:
        """Give a node backups of all volumes, and return their records.

        The last backup of a volume that has not changed only gets the new time. No backup counts
        until all have arrived.
        """
        await self._store.update(lambda tx: keepers.add_keeper(tx, group.names, node.id))
        made: list[steps.RenewBackup | steps.PublishBackup] = []
        state = self._store.view()
        run_id = frozen.run_id
        node = state.node(node.id) or node
        expect = steps.ExpectBackups(volumes=tuple(frozen.records), transfer_id=run_id)
        async with self._requests.begun(node, expect):
            for described in frozen.room.by_claim(frozen.records.values()):
                name = described.volume
                basis = self._removals.basis_on(node, name)
                record = await self._record_for(node, basis, frozen.source, described)
                if (
                    basis
                    and basis.digest == record.digest
                    and basis.generation == record.generation
                ):
                    same = replace(
                        basis,
                        taken_at=record.taken_at,
                        source=record.source,
                        is_extra=False,
                        lacks_keys=record.lacks_keys,
                    )
                    made.append(steps.RenewBackup(volume=name, transfer_id=basis.id, record=same))
                else:
                    async with frozen.room.for_backup(node, record, basis):
                        sent = await self._send(
                            frozen.source, node, record, (basis.id,) if basis else ()
                        )
                    made.append(steps.PublishBackup(volume=name, transfer_id=run_id, record=sent))
            for step in made:
                await self._requests.carry_out(node, step, timeout_s=NODE_TIMEOUT_S)
        return [step.record for step in made]

    async def add(self, source: Node, node: Node, record: VolumeBackup) -> None:
        """Give a node a backup outside a run; it builds on the newest one of any generation."""
        name = record.volume
        await self._store.update(lambda tx: keepers.add_keeper(tx, [name], node.id))
        intact = (one for one in node.backups if one.volume == name and not one.is_damaged)
        basis = max(intact, key=lambda one: (not one.is_dump, one.taken_at), default=None)
        expect = steps.ExpectBackups(volumes=(name,), transfer_id=record.id)
        async with self._requests.begun(node, expect):
            record = await self._record_for(node, basis, source, record)
            sent = await self._send(source, node, record, (basis.id,) if basis else ())
            publish = steps.PublishBackup(volume=name, transfer_id=record.id, record=sent)
            await self._requests.carry_out(node, publish, timeout_s=NODE_TIMEOUT_S)

    async def _record_for(
        self, node: Node, basis: VolumeBackup | None, source: Node, record: VolumeBackup
    ) -> VolumeBackup:
        """Return the record of a backup in the format that `node` is to get.

        A node that has plain files and no room to change the format gets plain files again, as the
        first block-wise backup shares no large file with them.
        """
        if not record.is_blockwise or basis is None or basis.is_blockwise or basis.is_paged:
            return record
        if await self._removals.room_on(node) >= record.size_bytes:
            return record
        plain = await self._freezer.describe(source, record.volume, record.id, allows_blocks=False)
        return replace(record, digest=plain.digest)

    async def _send(
        self, source: Node, node: Node, record: VolumeBackup, basis: tuple[str, ...]
    ) -> VolumeBackup:
        """Send a backup until its checksum is right, and return its record.

        `basis` is empty, or has the ID of an earlier backup on `node` to build on.
        """
        name = record.volume
        run_id = record.id
        idle_s = silence_limit_s(record.size_bytes)  # a rollback waits with its services stopped
        if record.is_blockwise:
            offer = steps.SendBlocks(volume=name, transfer_id=run_id)
            store = steps.ReceiveBlocks(
                volume=name, transfer_id=run_id, record=record, replaces=basis
            )
            sent = await pipe(
                self._requests, (source, offer), (node, store), self._pace, idle_s=idle_s
            )
            log.info("blocks sent", volume=name, node=node.shown_name, **sent._asdict())
        if record.is_paged:
            offer_pages = steps.SendPages(volume=name, transfer_id=run_id)
            store_pages = steps.ReceivePages(
                volume=name, transfer_id=run_id, record=record, replaces=basis
            )
            ends = (source, offer_pages), (node, store_pages)
            sent = await pipe(self._requests, *ends, self._pace, idle_s=idle_s)
            log.info("backup sent", volume=name, node=node.shown_name, **sent._asdict())
            return replace(record, is_relayed=sent.is_relayed)
        for attempt in range(ATTEMPTS if basis else 1):
            is_last = attempt == ATTEMPTS - 1
            base = () if is_last else basis
            push = Push(volume=name, transfer_id=run_id, is_mirrored=True, attempt=attempt)
            receive = steps.ReceiveBackup(
                volume=name, transfer_id=run_id, record=record, replaces=base, attempt=attempt
            )
            sent = await pipe(
                self._requests, (source, push), (node, receive), self._pace, idle_s=idle_s
            )
            log.info("backup sent", volume=name, node=node.shown_name, **sent._asdict())
            sums = steps.SumBackup(
                volume=name, transfer_id=run_id, record=record, replaces=base, attempt=attempt
            )
            digest = await self._requests.ask(node, sums, str, timeout_s=idle_s)
            if digest == record.digest:
                return replace(record, is_relayed=sent.is_relayed)
        raise FailedPrecondition(f"the backup of {name} on {node.shown_name} differs")

    async def _pace(self, size_bytes: int) -> None:
        """Wait as long as these bytes take at the cluster's rate, which all transfers share."""
        cluster = self._store.view().cluster
        now_s = self._clock.monotonic_s()
        rate = rate_of(cluster.spec.labels if cluster is not None else {})
        self._rate_used_until_s = max(self._rate_used_until_s, now_s - _BURST_S) + size_bytes / rate
        await asyncio.sleep(max(0.0, self._rate_used_until_s - now_s))
