"""Backs up volumes to other nodes, on schedule or at once; runs on the leader.

A *group* is the volumes that tasks need on one node, and a run has the groups of a stack that share
an interval (`rules.stack_runs`). `freezes` brings their *mirrors*, local snapshots beside the
volumes, to one moment. The run sends the mirrors to each target node, which receives them beside
its earlier backups. When those of a group have arrived with the right checksums, they become
complete backups. Older ones are removed only at the end of the run. So whatever dies, a node that
had a backup of all volumes at one moment still has one. `rules.plans` and `rules.retention` decide,
and `node.steps` is the nodes' side.

A *turn* is a place in one of the queues of `turns`, which limit how much work runs at a time.
"""

import asyncio
import contextlib
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from typing import Final

from msgspec.structs import replace

from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import RUN_AGAIN, ClusterError, FailedPrecondition, NotFound, Unavailable
from cluster.features.backups import steps
from cluster.features.backups.leader.freezes import Failures, Freezer, Frozen
from cluster.features.backups.leader.staging import examine_backup
from cluster.features.backups.leader.turns import Turns, silent
from cluster.features.backups.rules import plans, retention
from cluster.features.backups.rules.groups import (
    BackupGroup,
    BackupSet,
    backups_with_id,
    removable_backups,
    volumes_in,
)
from cluster.features.backups.rules.health import INCOMPLETE, gap_in
from cluster.features.backups.rules.pauses import long_pause
from cluster.features.backups.rules.restore_plan import OnNode
from cluster.features.backups.rules.stack_runs import last_whole_run
from cluster.features.volumes.leader.pipes import (
    NODE_TIMEOUT_S,
    pipe,
    silence_limit_s,
)
from cluster.features.volumes.leader.transfers import Report
from cluster.features.volumes.rules import common_source
from cluster.features.volumes.steps import MAKES_ROOM, MakeRoom, Measure, Push
from cluster.model.audit import CLUSTER_ITSELF
from cluster.model.ids import NewId, NodeId
from cluster.model.node import Node
from cluster.model.units import Timestamp
from cluster.model.volume import (
    BLOCKS_FEATURE,
    STACK_BACKUPS_FEATURE,
    Measures,
    VolumeBackup,
)
from cluster.runtime.clock import Clock
from cluster.runtime.computation import compute
from cluster.runtime.log import log
from cluster.runtime.task_group import TaskGroup
from cluster.store.audit_log import record_volume
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore, Transaction
from stack.engine_api.backup_policy import ID_CHARACTERS, rate_of

LOOK_EVERY_S: Final = 1.0
_REPORT_POLL_S: Final = 0.1  # a user waits for the nodes' reports
_BURST_S: Final = 0.1  # a transfer may catch up on so much time in which nothing was sent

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


_Made = dict[NodeId, list[VolumeBackup]]
"""The backups of a group that a run has made or renewed on each node."""


class BackupRuns:
    """Carries out backup runs while this manager leads."""

    def __init__(
        self, store: ClusterStore, requests: NodeRequests, clock: Clock, new_id: NewId
    ) -> None:
        self._store = store
        self._requests = requests
        self._clock = clock
        self.turns = Turns(self._store)
        self._locks = defaultdict[str, asyncio.Lock](asyncio.Lock)  # by volume
        self._claims = Counter[str]()  # how many hold the lock of each volume, or wait for it
        self._last: dict[tuple[str, ...], plans.LastRun] = {}  # by group
        self.freezer = Freezer(store, requests, clock, new_id)
        self._examined: set[tuple[NodeId, str, str]] = set()  # damaged backups that runs have read
        self._rate_used_until_s = 0.0  # when the bytes sent so far are within the rate limit
        self.being_read: list[BackupSet] = []  # by a restore or its test, so they stay

    async def run(self) -> None:
        """Begin the backup runs that are due, until cancelled."""
        self._last.clear()  # of an earlier term
        self._examined.clear()
        async with TaskGroup() as tasks:
            while True:
                for due in await self._due_runs():
                    tasks.create_task(self._run_due(due), name="backup run")
                for name in await self._unused_mirrors():
                    tasks.create_task(self._remove_mirror(name, self.freezer.mirrored.pop(name)))
                await asyncio.sleep(LOOK_EVERY_S)

    async def run_now(self, names: Sequence[str], report: Report, pin: Pin | None = None) -> None:
        """Back up the groups of volumes in one run, after any run of theirs that is under way.

        The rest of their stack joins the run if it can, but its failure is no error. `pin` is
        called for each named group once a node has its backups, before another run could replace
        them.

        Raises:
            ClusterError: no run can begin, or it has failed.
        """
        asked = plans.groups_to_back_up(self._store.view(), names, self._clock.now())
        volumes = volumes_in(asked)

        async def pin_asked(group: Sequence[str], moment: Timestamp) -> None:
            if pin is not None and group[0] in volumes:
                await pin(group, moment)

        async with self.suspended(volumes, report), self.turns.runs.turn(volumes, report):
            await self._until_reported(asked)  # this run builds on the backups of the last one
            asked = plans.groups_to_back_up(self._store.view(), names, self._clock.now())
            if volumes_in(asked) != volumes:
                raise Unavailable("the volumes of the service have changed meanwhile", RUN_AGAIN)
            async with self._with_peers(asked) as groups:
                errors = await self._run_and_record(
                    groups, report, plans.requested_targets, pin_asked
                )
                for group in asked:
                    if error := errors[group.names]:
                        name = next(name for name in names if name in group.members)
                        raise FailedPrecondition(f"the backup of volume {name} failed: {error}")
                # The user's next command must see them.
                await self._until_reported([one for one in groups if not errors[one.names]])
        for group in asked:
            self._warn(group, report)

    def _warn(self, group: BackupGroup, report: Report) -> None:
        state = self._store.view()
        if pause := long_pause(state, group):
            report(f"warning: {pause.text}: {pause.remedy}")
        for volume in group.names:
            if gap := gap_in(state, volume):
                report(f"warning: volume {volume} {INCOMPLETE}: {gap}")
            if warning := retention.shrink_warning(state, group, volume):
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
        await self._until_reported([group])
        failures = Failures()
        async with (
            AsyncExitStack() as held,
            self.freezer.frozen([group], failures, partial(held.enter_async_context, turn)) as run,
        ):
            if failures:
                raise failures[group.names]
            [frozen] = run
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
                self._claims[name] += 1
                held.callback(self._claims.subtract, [name])
                await held.enter_async_context(self._locks[name])
            yield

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

    async def _due_runs(self) -> list[list[BackupGroup]]:
        """Return the runs that are to begin, unless one has begun during the computation."""
        state = self._store.view()
        now = self._clock.now()
        now_s = self._clock.monotonic_s()
        last_runs = dict(self._last)
        busy = self._busy_volumes()
        due = await compute(lambda: plans.due_runs(state, last_runs, busy, now, now_s))
        busy_by_now = self._busy_volumes()
        return [groups for groups in due if busy_by_now.isdisjoint(volumes_in(groups))]

    def _busy_volumes(self) -> set[str]:
        """Return the volumes whose lock makes one wait, as it also does between two holders."""
        return {name for name, claims in self._claims.items() if claims}

    async def _unused_mirrors(self) -> list[str]:
        """Return the volumes whose lasting mirror is to be removed."""
        mirrored = dict(self.freezer.mirrored)
        if not mirrored:
            return []
        unused = await compute(partial(plans.unused_mirrors, self._store.view(), mirrored))
        return [name for name in unused if self.freezer.mirrored.get(name) == mirrored[name]]

    async def _run_due(self, due: Sequence[BackupGroup]) -> None:
        names = volumes_in(due)
        async with self.suspended(names, silent), self.turns.runs.turn(names):
            await self._until_reported(
                [one for one in due if plans.is_sound(self._store.view(), one)]
            )
            # A deployment may have changed the groups while they waited.
            if groups := plans.still_wanted(self._store.view(), due):
                await self._run_and_record(groups, silent, plans.targets)

    @asynccontextmanager
    async def _with_peers(self, asked: Sequence[BackupGroup]) -> AsyncIterator[list[BackupGroup]]:
        """Add to groups the others of their run that no other work has, and keep such work out."""
        peers = plans.joining(self._store.view(), asked, self._busy_volumes())
        async with self.suspended(volumes_in(peers), silent):
            await self._until_reported(peers)
            yield [*asked, *peers]

    async def _until_reported(self, groups: Sequence[BackupGroup]) -> None:
        for group in groups:
            last = self._last.get(group.names)
            while plans.is_settling(self._store.view(), group, last, self._clock.monotonic_s()):  # noqa: ASYNC110
                await asyncio.sleep(_REPORT_POLL_S)

    async def _run_and_record(
        self,
        groups: Sequence[BackupGroup],
        report: Report,
        targets: Targets,
        pin: Pin | None = None,
    ) -> dict[tuple[str, ...], str]:
        state = self._store.view()
        began_at = max(plans.next_moment(state, group, self._clock.now()) for group in groups)
        errors = await self._back_up(groups, report, targets, pin)
        ended_s = self._clock.monotonic_s()
        for group in groups:
            lacks_nodes = not plans.has_targets(state, group)
            error = errors[group.names]
            noted = error
            if (
                lacks_nodes and not error
            ):  # a backup on the volumes' own node does not end that lack
                noted = plans.lack_of_nodes(state, group, 0)
            with contextlib.suppress(Unavailable, FailedPrecondition):  # the next run tries again
                await self._store.update(partial(plans.note_error, group=group, error=noted))
            before = self._last.get(group.names)
            self._last[group.names] = plans.ended_run(
                group, before, error, began_at, ended_s, lacked_nodes=lacks_nodes
            )
        return errors

    async def _back_up(
        self,
        groups: Sequence[BackupGroup],
        report: Report,
        targets: Targets = plans.targets,
        pin: Pin | None = None,
    ) -> dict[tuple[str, ...], str]:
        """Renew the backups of groups; return what has gone wrong with each, "" if nothing has."""
        failures = Failures()
        for group in groups:
            with failures.of(group):
                state = self._store.view()
                if not targets(state, group, common_source(state, group.names, self._clock.now())):
                    raise FailedPrecondition(plans.lack_of_nodes(state, group, 0))
        if possible := failures.spared(groups):
            turn = self.turns.transfers.turn(volumes_in(possible), report)
            async with AsyncExitStack() as held:  # keeps the turn once the freezer has taken it
                take_turn = partial(held.enter_async_context, turn)
                async with self.freezer.frozen(possible, failures, take_turn) as run:
                    made = await self._deliver_run(run, failures, report, targets)
                for frozen in run:
                    with failures.of(frozen.group):
                        await self._conclude(frozen, made, report, pin)
            for group in failures.spared(possible):
                await self._repair(group, made[group.names], report)
            for names, error in failures.items():
                log.warning("a backup run failed", volumes=",".join(names), error=error.text)
        errors = {names: plans.error_text([error]) for names, error in failures.items()}
        return {group.names: errors.get(group.names, "") for group in groups}

    async def _deliver_run(
        self, run: Sequence[Frozen], failures: Failures, report: Report, targets: Targets
    ) -> dict[tuple[str, ...], _Made]:
        """Send frozen groups to their targets; those of one node stay together if they may."""
        made: dict[tuple[str, ...], _Made] = {}
        state = self._store.view()
        possible = {one.group.names: targets(state, one.group, one.source) for one in run}
        for frozen in run:
            group = frozen.group
            together = [one.group.names for one in run if one.source.id == frozen.source.id]
            taken = [node_id for names in together for node_id in made.get(names, ())]
            own = targets(self._store.view(), group, frozen.source)
            nodes = plans.common_first(own, [possible[names] for names in together], taken)
            made[group.names] = {}
            with failures.of(group):
                await self._deliver_group(frozen, nodes, made[group.names], report)
        return made

    async def _deliver_group(
        self, frozen: Frozen, nodes: Sequence[Node], made: _Made, report: Report
    ) -> None:
        """Add to `made` the backups on the first nodes that take them, or raise."""
        group = frozen.group
        if not nodes:
            raise FailedPrecondition(plans.lack_of_nodes(self._store.view(), group, 0))
        errors = []
        for node in nodes[: group.backups + SPARE_TARGETS]:
            try:
                made[node.id] = await self._deliver_making_room(group, frozen, node, report)
                report(plans.delivery_text(group, frozen.source, node))
            except ClusterError as error:
                log.warning("a node got no backup", node=node.shown_name, error=str(error))
                errors.append(error)
            if len(made) >= group.backups:
                return  # spare nodes have stood in for those that failed
        if errors:
            raise FailedPrecondition(plans.error_text(errors))

    async def _conclude(
        self, frozen: Frozen, made: Mapping[tuple[str, ...], _Made], report: Report, pin: Pin | None
    ) -> None:
        """Pin the new backups of a group, and remove the earlier ones that are not needed."""
        group = frozen.group
        if pin is not None and made[group.names]:
            await pin(group.names, frozen.taken_at)
        state = self._store.view()
        # Remove nothing if a volume was moved meanwhile, perhaps to a node with its backup.
        for name, record in frozen.records.items():
            plans.check_home(state, name, frozen.source.id, record.generation)
        whole_run = last_whole_run(state, group, {names for names in made if made[names]})
        for node, backup in retention.surplus(state, group, made[group.names]):
            is_in_use = self._is_being_read(node, backup) or (whole_run and backup.shows(whole_run))
            if backup.taken_at < frozen.taken_at and not is_in_use:
                await self._drop(node, backup)
        await self._free_full_disks(group, report)

    async def _repair(self, group: BackupGroup, made: _Made, report: Report) -> None:
        """Have nodes repair their damaged backups from a new one; each is tried once in a term."""
        for node in filter(None, map(self._store.view().node, made)):
            damaged = (
                one for one in node.backups if one.is_damaged and one.volume in group.members
            )
            for backup in damaged if node.supports(STACK_BACKUPS_FEATURE) else ():
                key = (node.id, backup.volume, backup.id)
                if key in self._examined:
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
        bases = (plans.basis_on(state, node, name) for name in group.names)
        new_bytes = sum(record.size_bytes for record in frozen.records.values())
        growth_bytes = new_bytes - sum(basis.size_bytes for basis in bases if basis)
        can_clean_up = node.supports(MAKES_ROOM)
        while True:
            try:
                return await self._deliver(group, frozen, node)
            except ClusterError as error:
                if can_clean_up and plans.is_lack_of_room(error):
                    can_clean_up = False
                    await self._clean_up(node)
                    continue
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
                    if older and node.supports(MAKES_ROOM):
                        await self._clean_up(node)
                    if older and not await self._room_on(node):
                        await self._drop_for_room(node, older[0], report)

    async def _clean_up(self, node: Node) -> None:
        await self._requests.carry_out(node, MakeRoom(), timeout_s=NODE_TIMEOUT_S)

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
        plain = await self.freezer.describe(source, record.volume, record.id, allows_blocks=False)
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


def _record_full_disk(name: str, node: Node, tx: Transaction) -> None:
    record_volume(tx, CLUSTER_ITSELF, retention.FULL_DISK_ACTION, name, deed="updated", node=node)
