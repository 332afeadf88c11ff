"""Backs up volumes to other nodes, on schedule or at once; runs on the leader.

A *group* is the volumes that are backed up at one moment. A backup run *freezes* them: it brings
their *mirrors*, local snapshots beside the volumes, to that moment. A *lasting* mirror is kept from
one run to the next. The run sends the mirrors to each target node, which receives them beside its
earlier backups. When all have arrived and their checksums are those of the source, they become
complete backups. Only then are older ones removed. So whatever dies, a node that had a backup of
all volumes at one moment still has one. `rules.plans` and `rules.retention` decide, and
`node.steps` is the nodes' side.

A *turn* is a place in one of the queues of `turns`, which limit how much work runs at a time.
"""

import asyncio
import contextlib
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import RUN_AGAIN, ClusterError, FailedPrecondition, NotFound, Unavailable
from cluster.features.backups import steps
from cluster.features.backups.leader.turns import Turns, silent
from cluster.features.backups.rules import plans, retention
from cluster.features.backups.rules.groups import (
    BackupGroup,
    BackupSet,
    backups_with_id,
    group_of,
    removable_backups,
)
from cluster.features.backups.rules.health import INCOMPLETE, gap_in, with_data
from cluster.features.backups.rules.pauses import Pause, long_pause
from cluster.features.volumes.leader.pipes import (
    NODE_TIMEOUT_S,
    TRANSFER_TIMEOUT_S,
    pipe,
    silence_limit_s,
)
from cluster.features.volumes.leader.transfers import Report
from cluster.features.volumes.rules import common_source
from cluster.features.volumes.steps import Freeze, KeepMirror, Measure, Push, TransferStep
from cluster.locality.homes import check_free, homes_of
from cluster.model.audit import CLUSTER_ITSELF
from cluster.model.ids import NewId, NodeId
from cluster.model.node import Node
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volume import (
    BACKUPS_FEATURE,
    BLOCKS_FEATURE,
    FrozenVolume,
    Measures,
    VolumeBackup,
)
from cluster.runtime.clock import Clock
from cluster.runtime.computation import compute
from cluster.runtime.log import log
from cluster.runtime.task_group import TaskGroup, run_beside
from cluster.store.audit_log import record_volume
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore, Transaction
from stack.engine_api.backup_policy import rate_of

LOOK_EVERY_S: Final = 1.0
_REPORT_POLL_S: Final = 0.1  # a user waits for the nodes' reports
_BURST_S: Final = 0.1  # a transfer may catch up on so much time in which nothing was sent
_MIRROR_INTERVALS: Final = 2  # a lasting mirror outlives a missed run

SPARE_TARGETS: Final = 2
"""So many nodes may fail in a run, and the next ones are tried."""

ATTEMPTS: Final = 3
"""The first attempt of a transfer trusts the sizes and times in the previous backup. The second one
compares the contents, and the last one sends everything. The large files of a block-wise backup are
sent once, before these attempts."""

Targets = Callable[[ClusterState, BackupGroup, Node], list[Node]]
"""Returns the nodes that may get the backups of a group from their source, the best first."""

Pin = Callable[[Sequence[str], Timestamp], Awaitable[None]]
"""Stores that the backups of these volumes at this moment must be kept."""


class Frozen(NamedTuple):
    """Volumes at one moment on their node; steps with the transfer ID `run_id` read them."""

    source: Node
    run_id: str
    taken_at: Timestamp
    records: Mapping[str, VolumeBackup]


async def watch_command(store: ClusterStore, name: str, command: tuple[str, ...]) -> None:
    """Raise `Unavailable` once `command` is no longer a volume's `dump` or `restore`.

    It runs beside the command, so that deploying another one ends a command that hangs.
    """
    while True:
        await asyncio.sleep(LOOK_EVERY_S)
        group = group_of(store.view(), name)
        policy = group.members[name].policy if group else None
        if policy is None or command not in (policy.dump, policy.restore):
            raise Unavailable(f"the commands of volume {name} have changed meanwhile", RUN_AGAIN)


class BackupRuns:
    """Carries out backup runs while this manager leads."""

    def __init__(
        self, store: ClusterStore, requests: NodeRequests, clock: Clock, new_id: NewId
    ) -> None:
        self._store = store
        self._requests = requests
        self._clock = clock
        self._new_id = new_id
        self.turns = Turns(self._store)
        self._locks = defaultdict[str, asyncio.Lock](asyncio.Lock)  # by volume
        self._last: dict[tuple[str, ...], plans.LastRun] = {}  # by group
        self._mirrored: dict[str, NodeId] = {}  # where volumes have a lasting mirror
        self.pauses: dict[str, Pause] = {}  # the last one of each volume
        self._rate_used_until_s = 0.0  # when the bytes sent so far are within the rate limit
        self.being_read: list[BackupSet] = []  # by a restore or its test, so they stay

    async def run(self) -> None:
        """Begin the backup runs that are due, until cancelled."""
        self._last.clear()  # of an earlier term
        self.pauses.clear()
        async with TaskGroup() as tasks:
            while True:
                for group in await self._due_groups():
                    tasks.create_task(self._run_due(group), name="backup run")
                for name in await self._unused_mirrors():
                    tasks.create_task(self._remove_mirror(name, self._mirrored.pop(name)))
                await asyncio.sleep(LOOK_EVERY_S)

    async def run_now(self, name: str, report: Report, pin: Pin | None = None) -> None:
        """Back up a volume and the rest of its group, after any run of theirs that is under way.

        `pin` is called once a node has the backups, before any other run could replace them.

        Raises:
            ClusterError: no run can begin, or it has failed.
        """
        group = plans.group_to_back_up(self._store.view(), name, self._clock.now())
        async with self.suspended(group.names, report), self.turns.runs.turn(group.names, report):
            await self._until_reported(group)  # this run builds on the backups of the last one
            present = plans.group_to_back_up(self._store.view(), name, self._clock.now())
            if present.names != group.names:
                raise Unavailable("the volumes of the service have changed meanwhile", RUN_AGAIN)
            if error := await self._run_and_record(present, report, plans.requested_targets, pin):
                raise FailedPrecondition(f"the backup of volume {name} failed: {error}")
            await self._until_reported(present)  # the user's next command must see them
        if pause := long_pause(self._store.view(), present, self.pauses):
            report(f"warning: {pause.text}: {pause.remedy}")
        for volume in present.names:
            if gap := gap_in(self._store.view(), volume):
                report(f"warning: volume {volume} {INCOMPLETE}: {gap}")
            if warning := retention.shrink_warning(self._store.view(), present, volume):
                report(f"warning: volume {volume} {warning.problem}: {warning.remedy}")

    async def add_backup(self, name: str, report: Report) -> str:
        """Back up a volume's group on one node, and return the ID; the caller has `suspended` runs.

        Unlike a run, this neither removes nor renews a backup, so a restore that was planned before
        finds its backups as they were.

        Raises:
            ClusterError: the backup cannot begin, or has failed.
        """
        group = plans.group_to_back_up(self._store.view(), name, self._clock.now())
        turn = self.turns.transfers.turn(group.names, report)
        await self._until_reported(group)
        async with (
            AsyncExitStack() as held,
            self.frozen(group, partial(held.enter_async_context, turn)) as frozen,
        ):
            nodes = plans.requested_targets(self._store.view(), group, frozen.source)
            errors = []
            for node in nodes[: 1 + SPARE_TARGETS]:
                try:
                    await self._deliver(group, frozen, node, renews=False)
                except ClusterError as error:
                    errors.append(error)
                else:
                    return frozen.run_id
        lack = plans.lack_of_nodes(self._store.view(), group, 0)
        raise FailedPrecondition(plans.error_text(errors) or lack)

    @asynccontextmanager
    async def suspended(self, names: Sequence[str], report: Report) -> AsyncIterator[None]:
        """Wait until no run has one of the volumes, and let none begin until the context ends."""
        if any(self._locks[name].locked() for name in names):
            report("waiting for another backup run to end")
            if delay := self.turns.backup_delay(names[0]):
                report(delay)
        async with AsyncExitStack() as held:
            for name in sorted(names):  # so two never wait for each other
                await held.enter_async_context(self._locks[name])
            yield

    @asynccontextmanager
    async def frozen(
        self,
        group: BackupGroup,
        take_turn: Callable[[], Awaitable[None]],
        *,
        is_shared: bool = True,
    ) -> AsyncIterator[Frozen]:
        """Keep the volumes of a group at one moment, or their dumps, until the context ends.

        `take_turn` is awaited after the dumps, which may never end, and before any file is read.
        With `is_shared`, the volumes' lasting mirrors are used. They are quickly brought up to
        date, but other work has to wait for them.

        Raises:
            ClusterError: the volumes cannot be frozen, or their data must not replace a backup.
        """
        if not group.dumps:
            await take_turn()
        state = self._store.view()
        source = _source_of(state, group, self._clock.now())
        tasks = {name: plans.dumping_task(state, group, name, source) for name in group.dumps}
        run_id = self._new_id()
        async with AsyncExitStack() as mirrors:
            taken_at = plans.next_moment(state, group, self._clock.now())
            for name, task_id in tasks.items():
                mirror = KeepMirror(volume=name, transfer_id=run_id)
                await mirrors.enter_async_context(self._requests.begun(source, mirror))
                await self._dump(source, run_id, name, task_id, group.members[name].policy.dump)
            if group.dumps:
                await take_turn()
            await self._freeze_files(group, source, run_id, mirrors, is_shared=is_shared)
            records = {}
            for name in group.names:
                allows_blocks = name not in group.dumps and plans.managers_know_blocks(state)
                found = await self._describe(source, name, run_id, allows_blocks=allows_blocks)
                record = VolumeBackup(
                    volume=name,
                    id=run_id,
                    taken_at=taken_at,
                    same_since=taken_at,
                    source=source.shown_name,
                    labels=next(v.labels for v in source.volumes or () if v.name == name),
                    is_dump=name in group.dumps,
                )
                home = homes_of(state)[name]
                accept = partial(plans.accept, before=home, frozen=found, backup=record)
                records[name] = await self._store.update(accept)
            yield Frozen(source, run_id, taken_at, records)

    async def _describe(
        self, source: Node, name: str, run_id: str, *, allows_blocks: bool
    ) -> FrozenVolume:
        step = steps.Describe(volume=name, transfer_id=run_id, allows_blocks=allows_blocks)
        return await self._requests.ask(source, step, FrozenVolume, timeout_s=TRANSFER_TIMEOUT_S)

    async def _dump(
        self, source: Node, run_id: str, name: str, task_id: str, command: tuple[str, ...]
    ) -> None:
        """Have a task write the dump of a volume; give up if the volume gets another command."""
        step = steps.Dump(volume=name, transfer_id=run_id, task_id=task_id, command=command)
        dumping = self._requests.ask(source, step, int, timeout_s=TRANSFER_TIMEOUT_S)
        await run_beside(dumping, watch_command(self._store, name, command))

    async def _freeze_files(
        self,
        group: BackupGroup,
        source: Node,
        run_id: str,
        mirrors: AsyncExitStack,
        *,
        is_shared: bool,
    ) -> None:
        """Freeze the volumes that are not dumped, in mirrors that last as long as `mirrors`."""
        names = tuple(name for name in group.names if name not in group.dumps)
        if not names:
            return
        for name in names:
            mirror: TransferStep
            if is_shared:
                self._mirrored[name] = source.id
                keep_s = _MIRROR_INTERVALS * group.every_ns / SECOND_NS + NODE_TIMEOUT_S
                mirror = steps.LendMirror(volume=name, transfer_id=run_id, keep_s=keep_s)
            else:
                mirror = KeepMirror(volume=name, transfer_id=run_id)
            await mirrors.enter_async_context(self._requests.begun(source, mirror))
        pause_s = max(group.members[name].policy.max_pause_s for name in names)
        freeze = Freeze(volumes=names, transfer_id=run_id, pause_s=pause_s)
        paused_s = await self._requests.ask(source, freeze, float, timeout_s=TRANSFER_TIMEOUT_S)
        self.pauses.update(dict.fromkeys(names, Pause(source.id, paused_s)))

    async def remove(self, name: str, *, only_left: bool, backup_id: str = "") -> list[Node]:
        """Remove a volume's backups, one of them, or those that no run renews; return their nodes.

        Raises:
            ClusterError: there are none, or some remain.
        """
        state = self._store.view()
        if backup_id:
            found = backups_with_id(state, name, backup_id)
        elif only_left:
            left = removable_backups(state)
            found = [(node, backup) for node, backup in left if backup.volume == name]
        else:
            every = ((node, backup) for node in state.nodes for backup in node.backups)
            found = [(node, backup) for node, backup in every if backup.volume == name]
        if not found:
            kind = "stale backups" if only_left else "backups"
            raise NotFound(f"volume {name} has no {kind}")
        if only_left:
            plans.check_replaced(state, name)
        # Nodes that are ready come first, because a failure ends the work.
        for node, backup in sorted(found, key=lambda kept: kept[0].status.state != "ready"):
            await self._drop(node, backup)
        return list({node.id: node for node, _ in found}.values())

    async def _due_groups(self) -> list[BackupGroup]:
        """Return the groups whose run is to begin, unless one has begun during the computation."""
        state = self._store.view()
        now = self._clock.now()
        now_s = self._clock.monotonic_s()
        last_runs = dict(self._last)
        busy = self._busy_volumes()
        due = await compute(lambda: list(plans.due_groups(state, last_runs, busy, now, now_s)))
        busy_by_now = self._busy_volumes()
        return [group for group in due if busy_by_now.isdisjoint(group.names)]

    def _busy_volumes(self) -> set[str]:
        return {name for name, lock in self._locks.items() if lock.locked()}

    async def _unused_mirrors(self) -> list[str]:
        """Return the volumes whose lasting mirror is to be removed."""
        mirrored = dict(self._mirrored)
        if not mirrored:
            return []
        unused = await compute(partial(plans.unused_mirrors, self._store.view(), mirrored))
        return [name for name in unused if self._mirrored.get(name) == mirrored[name]]

    async def _run_due(self, group: BackupGroup) -> None:
        async with self.suspended(group.names, silent), self.turns.runs.turn(group.names):
            state = self._store.view()  # a deployment may have changed the group while it waited
            present = group_of(state, group.names[0])
            if present is None or not present.backups:
                return
            present = with_data(state, present)
            if present.names == group.names:
                await self._run_and_record(present, silent, plans.targets)

    async def _until_reported(self, group: BackupGroup) -> None:
        last = self._last.get(group.names)
        while plans.is_settling(self._store.view(), group, last, self._clock.monotonic_s()):  # noqa: ASYNC110
            await asyncio.sleep(_REPORT_POLL_S)

    async def _run_and_record(
        self, group: BackupGroup, report: Report, targets: Targets, pin: Pin | None = None
    ) -> str:
        state = self._store.view()
        began_at = plans.next_moment(state, group, self._clock.now())
        lacks_nodes = not plans.has_targets(state, group)
        error = await self._back_up(group, report, targets, pin)
        noted = error
        if lacks_nodes and not error:  # a backup on the volumes' own node does not end that lack
            noted = plans.lack_of_nodes(state, group, 0)
        with contextlib.suppress(Unavailable, FailedPrecondition):  # the next run tries again
            await self._store.update(lambda tx: plans.note_error(tx, group, noted))
        before = self._last.get(group.names)
        self._last[group.names] = plans.ended_run(
            group, before, error, began_at, self._clock.monotonic_s(), lacked_nodes=lacks_nodes
        )
        return error

    async def _back_up(
        self,
        group: BackupGroup,
        report: Report,
        targets: Targets = plans.targets,
        pin: Pin | None = None,
    ) -> str:
        """Renew the backups of a group; return what has gone wrong."""
        errors: list[ClusterError] = []
        kept: dict[NodeId, list[VolumeBackup]] = {}
        held = AsyncExitStack()  # keeps the turn for transfers once `frozen` has taken it
        turn = self.turns.transfers.turn(group.names, report)
        try:
            state = self._store.view()
            source = common_source(state, group.names, self._clock.now())
            if not targets(state, group, source):
                return plans.lack_of_nodes(state, group, 0)
            async with self.frozen(group, partial(held.enter_async_context, turn)) as frozen:
                nodes = targets(self._store.view(), group, frozen.source)
                if not nodes:
                    return plans.lack_of_nodes(self._store.view(), group, 0)
                for node in nodes[: group.backups + SPARE_TARGETS]:
                    if len(kept) >= group.backups:
                        break
                    try:
                        kept[node.id] = await self._deliver_making_room(group, frozen, node, report)
                        report(plans.delivery_text(group, frozen.source, node))
                    except ClusterError as error:
                        log.warning("a node got no backup", node=node.shown_name, error=str(error))
                        errors.append(error)
            if pin is not None and kept:
                await pin(group.names, frozen.taken_at)
            # Remove nothing if a volume was moved meanwhile, perhaps to a node with its backup.
            for name, record in frozen.records.items():
                plans.check_home(self._store.view(), name, frozen.source.id, record.generation)
            if len(kept) >= group.backups:
                errors.clear()  # spare nodes have stood in for those that failed
            await self._drop_surplus(group, kept, frozen.taken_at)
            await self._free_full_disks(group, report)
        except ClusterError as error:
            errors.append(error)
        finally:
            await held.aclose()
        if text := plans.error_text(errors):
            log.warning("a backup run failed", volumes=",".join(group.names), error=text)
        return text

    async def _drop_surplus(
        self, group: BackupGroup, made: Mapping[NodeId, Sequence[VolumeBackup]], taken_at: Timestamp
    ) -> None:
        """Remove the earlier backups that are not needed beside those of the run at `taken_at`."""
        for node, backup in retention.surplus(self._store.view(), group, made):
            if backup.taken_at < taken_at and not self._is_being_read(node, backup):
                await self._drop(node, backup)

    async def _deliver_making_room(
        self, group: BackupGroup, frozen: Frozen, node: Node, report: Report
    ) -> list[VolumeBackup]:
        """Send backups to a node; while its disk is full, remove its oldest ones and retry."""
        state = self._store.view()
        older = retention.expendable(state, group, node)
        bases = (plans.basis_on(state, node, name) for name in group.names)
        new_bytes = sum(record.size_bytes for record in frozen.records.values())
        growth_bytes = new_bytes - sum(basis.size_bytes for basis in bases if basis)
        while True:
            try:
                return await self._deliver(group, frozen, node)
            except ClusterError as error:
                if not older or not plans.is_lack_of_room(error):
                    raise
                expendable_bytes = await self._held_by(node, [one for run in older for one in run])
                if await self._room_on(node) + expendable_bytes < growth_bytes:
                    raise  # even without all of them, the new backups would not fit
            await self._drop_for_room(node, older.pop(0), report)

    async def _free_full_disks(self, group: BackupGroup, report: Report) -> None:
        """Remove the oldest backups on full nodes, as their tasks and other stacks need room."""
        for node in self._store.view().nodes:
            if node.full_disks and node.status.state == "ready":
                older = retention.expendable(self._store.view(), group, node)
                with contextlib.suppress(ClusterError):  # the run itself has not failed
                    if older and not await self._room_on(node):
                        await self._drop_for_room(node, older[0], report)

    async def _room_on(self, node: Node) -> int:
        found = await self._requests.ask(
            node, Measure(volumes=()), Measures, timeout_s=NODE_TIMEOUT_S
        )
        return found.room_bytes

    async def _held_by(self, node: Node, backups: Sequence[VolumeBackup]) -> int:
        """Return the room that a node would gain without these backups, or else a bound of it."""
        if not any(backup.is_blockwise for backup in backups):
            return sum(backup.size_bytes for backup in backups)
        step = steps.MeasureBackups(records=tuple(backups))
        return await self._requests.ask(node, step, int, timeout_s=NODE_TIMEOUT_S)

    async def _drop_for_room(
        self, node: Node, backups: Sequence[VolumeBackup], report: Report
    ) -> None:
        """Remove backups from a full disk, and record that in the audit log."""
        there = node.shown_name
        for backup in backups:
            if self._is_being_read(node, backup):
                continue
            name = backup.volume
            await self._store.update(partial(_record_full_disk, name, node))
            await self._drop(node, backup)
            log.warning("oldest backup removed from a full disk", volume=name, node=there)
            report(f"warning: removed the oldest backup of {name} on {there}, as its disk is full")

    def _is_being_read(self, node: Node, backup: VolumeBackup) -> bool:
        on_node = (kept for kept in self.being_read if kept.node.id == node.id)
        in_use = {(read.volume, read.id) for kept in on_node for read in kept.backups}
        return (backup.volume, backup.id) in in_use

    async def _deliver(
        self, group: BackupGroup, frozen: Frozen, node: Node, *, renews: bool = True
    ) -> list[VolumeBackup]:
        """Give a node backups of all volumes, and return their records.

        With `renews`, the last backup of a volume that has not changed only gets the new time. No
        backup counts until all have arrived.
        """
        await self._store.update(lambda tx: plans.add_keeper(tx, group, node.id))
        made: list[steps.RenewBackup | steps.PublishBackup] = []
        state = self._store.view()
        run_id = frozen.run_id
        node = state.node(node.id) or node
        expect = steps.ExpectBackups(volumes=group.names, transfer_id=run_id)
        async with self._requests.begun(node, expect):
            for name, described in frozen.records.items():
                basis = plans.basis_on(state, node, name)
                record = await self._record_for(node, basis, frozen.source, described)
                if (
                    renews
                    and basis
                    and basis.digest == record.digest
                    and basis.generation == record.generation
                ):
                    same = replace(basis, taken_at=record.taken_at, source=record.source)
                    made.append(steps.RenewBackup(volume=name, transfer_id=basis.id, record=same))
                else:
                    sent = await self._send(
                        frozen.source, node, record, (basis.id,) if basis else ()
                    )
                    made.append(steps.PublishBackup(volume=name, transfer_id=run_id, record=sent))
            for step in made:
                await self._requests.carry_out(node, step, timeout_s=NODE_TIMEOUT_S)
        return [step.record for step in made]

    async def _record_for(
        self, node: Node, basis: VolumeBackup | None, source: Node, record: VolumeBackup
    ) -> VolumeBackup:
        """Return the record of a backup in the format that `node` is to get.

        An older node gets plain files. So does a node that has plain files and no room to change
        the format, as the first block-wise backup shares no large file with them.
        """
        if not record.is_blockwise:
            return record
        if node.supports(BLOCKS_FEATURE):
            has_plain_files = basis is not None and not basis.is_blockwise
            if not has_plain_files or await self._room_on(node) >= record.size_bytes:
                return record
        plain = await self._describe(source, record.volume, record.id, allows_blocks=False)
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

    async def _drop(self, node: Node, backup: VolumeBackup) -> None:
        step = steps.DropBackup(volume=backup.volume, transfer_id=backup.id, record=backup)
        await self._requests.carry_out(node, step, timeout_s=NODE_TIMEOUT_S)

    async def _remove_mirror(self, name: str, node_id: NodeId) -> None:
        if node := self._store.view().node(node_id):
            with contextlib.suppress(ClusterError):  # the node removes it by itself later
                step = steps.RemoveMirror(volume=name)
                async with self.turns.transfers.turn((name,)):
                    await self._requests.carry_out(node, step, timeout_s=NODE_TIMEOUT_S)


def _source_of(state: ClusterState, group: BackupGroup, now: Timestamp) -> Node:
    """Return the node that has the volumes of a group.

    Raises:
        ClusterError: they cannot be frozen there now.
    """
    source = common_source(state, group.names, now)
    if not source.supports(BACKUPS_FEATURE):
        raise FailedPrecondition(f"node {source.shown_name} makes no backups: upgrade it")
    for name in group.names:
        check_free(state, name)
        if name not in homes_of(state):
            raise Unavailable(f"no task has used volume {name} yet")
    return source


def _record_full_disk(name: str, node: Node, tx: Transaction) -> None:
    record_volume(tx, CLUSTER_ITSELF, retention.FULL_DISK_ACTION, name, deed="updated", node=node)
