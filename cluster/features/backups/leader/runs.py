"""Backs up volumes to other nodes, on schedule or at once; runs on the leader.

A backup run freezes the volumes of a group in their mirrors, and sends them to each target, where
they grow beside the backups before. When all have arrived and their checksums are those of the
source, they become whole backups. Only then are older ones removed. So whatever dies, a node that
had a backup of all volumes at one moment still has one. `rules.plans` and `rules.retention` decide,
and `node.steps` is the nodes' side.
"""

import asyncio
import contextlib
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from functools import partial
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.clock import Clock
from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import RUN_AGAIN, ClusterError, FailedPrecondition, NotFound, Unavailable
from cluster.features.backups import steps
from cluster.features.backups.leader.turns import Turns, silent
from cluster.features.backups.rules import plans, retention
from cluster.features.backups.rules.groups import (
    BackupSet,
    Group,
    backups_with_id,
    group_of,
    left_backups,
)
from cluster.features.backups.rules.health import with_data
from cluster.features.volumes.leader.pipes import NODE_TIMEOUT_S, TRANSFER_TIMEOUT_S, pipe
from cluster.features.volumes.leader.transfers import Report
from cluster.features.volumes.rules import common_source
from cluster.features.volumes.steps import Freeze, KeepMirror, Measure, Push, TransferStep
from cluster.locality.homes import check_free, homes_of
from cluster.log import log
from cluster.model.audit import CLUSTER_ITSELF
from cluster.model.ids import NewId, NodeId
from cluster.model.node import Node
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volume import BACKUPS_FEATURE, FrozenVolume, Measures, VolumeBackup
from cluster.store.audit_log import record_volume
from cluster.store.transaction import ClusterStore
from cluster.task_group import TaskGroup, run_beside
from stack.engine_api.backup_policy import rate_of

LOOK_EVERY_S: Final = 1.0
SPARE_TARGETS: Final = 2
"""So many nodes may fail in a run, and the next ones are tried."""

ATTEMPTS: Final = 3
"""A transfer trusts sizes and times of the backup before; then its contents; then nothing."""


class Frozen(NamedTuple):
    """Volumes at one moment on their node; steps with the transfer ID `run_id` read them."""

    source: Node
    run_id: str
    taken_at: Timestamp
    records: Mapping[str, VolumeBackup]


async def watch_command(store: ClusterStore, name: str, command: tuple[str, ...]) -> None:
    """Raise `Unavailable` once a volume has lost this `dump` or `restore`, which may hang."""
    while True:
        await asyncio.sleep(LOOK_EVERY_S)
        group = group_of(store.view(), name)
        policy = group.members[name].policy if group else None
        if policy is None or command not in (policy.dump, policy.restore):
            raise Unavailable(f"the commands of volume {name} have changed meanwhile", RUN_AGAIN)


@dataclass(eq=False, repr=False)
class BackupRuns:
    """Carries out backup runs while this manager leads."""

    _store: ClusterStore
    _requests: NodeRequests
    _clock: Clock
    _new_id: NewId

    def __post_init__(self) -> None:
        self.turns = Turns(self._store)
        self._locks = defaultdict[str, asyncio.Lock](asyncio.Lock)  # by volume
        self._last: dict[tuple[str, ...], plans.LastRun] = {}  # by group
        self._mirrored: dict[str, NodeId] = {}  # where volumes have a lasting mirror
        self._sent_until_s = 0.0
        self.under_test: list[BackupSet] = []  # a restore test reads them, so they stay

    async def run(self) -> None:
        """Begin the backup runs that are due, until cancelled."""
        self._last.clear()  # of an earlier term
        async with TaskGroup() as tasks:
            while True:
                state = self._store.view()
                now = self._clock.now()
                now_s = self._clock.monotonic_s()
                busy = {name for name, lock in self._locks.items() if lock.locked()}
                for group in plans.due_groups(state, self._last, busy, now, now_s):
                    tasks.create_task(self._run_due(group), name="backup run")
                for name in plans.unused_mirrors(state, self._mirrored):
                    tasks.create_task(self._unmirror(name, self._mirrored.pop(name)))
                await asyncio.sleep(LOOK_EVERY_S)

    async def run_now(self, name: str, report: Report) -> None:
        """Back up a volume and the rest of its group, after any run of theirs that is under way.

        Raises:
            ClusterError: no run can begin, or it has failed.
        """
        group = plans.group_to_back_up(self._store.view(), name, self._clock.now())
        async with self.suspended(group.names, report), self.turns.runs.turn(group.names, report):
            await self._until_reported(group)  # this run builds on the backups of the last one
            present = plans.group_to_back_up(self._store.view(), name, self._clock.now())
            if present.names != group.names:
                raise Unavailable("the volumes of the service have changed meanwhile", RUN_AGAIN)
            if error := await self._run_and_record(present, report):
                raise FailedPrecondition(f"the backup of volume {name} failed: {error}")
            await self._until_reported(present)  # the user's next command must see them
        for one in present.names:
            if warning := retention.shrink_warning(self._store.view(), present, one):
                report(f"warning: volume {one} {': '.join(warning)}")

    @asynccontextmanager
    async def suspended(self, names: Sequence[str], report: Report) -> AsyncIterator[None]:
        """Wait until no run has one of the volumes, and let none begin until the context ends."""
        if any(self._locks[one].locked() for one in names):
            report("waiting for another backup run to end")
            if delay := self.turns.backup_delay(names[0]):
                report(delay)
        async with AsyncExitStack() as held:
            for name in sorted(names):  # so two never wait for each other
                await held.enter_async_context(self._locks[name])
            yield

    @asynccontextmanager
    async def frozen(
        self, group: Group, take_turn: Callable[[], Awaitable[None]], *, is_shared: bool = True
    ) -> AsyncIterator[Frozen]:
        """Keep the volumes of a group at one moment, or their dumps, until the context ends.

        `take_turn` is awaited after the dumps, which may never end, and before any file is read.
        The lasting mirror `is_shared`: it is quickly brought up to date, but others wait for it.

        Raises:
            ClusterError: the volumes cannot be frozen, or their data must not replace a backup.
        """
        policies = {name: desired.policy for name, desired in group.members.items()}
        if not any(policy.dump for policy in policies.values()):
            await take_turn()
        state = self._store.view()
        names = group.names
        source = common_source(state, names, self._clock.now())
        homes = homes_of(state)
        if not source.supports(BACKUPS_FEATURE):
            raise FailedPrecondition(f"node {source.shown_name} makes no backups: upgrade it")
        for name in names:
            check_free(state, name)
            if name not in homes:
                raise Unavailable(f"no task has used volume {name} yet")
        dumps = {n: plans.dumping_task(state, group, n, source) for n in names if policies[n].dump}
        run_id = self._new_id()
        ask = partial(self._requests.ask, source, timeout_s=TRANSFER_TIMEOUT_S)
        async with AsyncExitStack() as begun:
            taken_at = plans.next_moment(state, group, self._clock.now())
            for name, task_id in dumps.items():
                mirror: TransferStep = KeepMirror(volume=name, transfer_id=run_id)
                await begun.enter_async_context(self._requests.begun(source, mirror))
                command = policies[name].dump
                dump = steps.Dump(volume=name, transfer_id=run_id, task_id=task_id, command=command)
                await run_beside(ask(dump, int), watch_command(self._store, name, command))
            if dumps:
                await take_turn()
            for name in (files := tuple(name for name in names if name not in dumps)):
                mirror = KeepMirror(volume=name, transfer_id=run_id)
                if is_shared:
                    self._mirrored[name] = source.id
                    keep_s = 2 * group.every_ns / SECOND_NS + NODE_TIMEOUT_S
                    mirror = steps.LendMirror(volume=name, transfer_id=run_id, keep_s=keep_s)
                await begun.enter_async_context(self._requests.begun(source, mirror))
            if files:
                limit_s = max(policies[name].max_pause_s for name in files)
                await ask(Freeze(volumes=files, transfer_id=run_id, pause_s=limit_s), float)
            records = {}
            for name in names:
                found = await ask(steps.Describe(volume=name, transfer_id=run_id), FrozenVolume)
                record = VolumeBackup(
                    volume=name,
                    id=run_id,
                    taken_at=taken_at,
                    same_since=taken_at,
                    source=source.shown_name,
                    labels=next(v.labels for v in source.volumes or () if v.name == name),
                    is_dump=name in dumps,
                )
                accept = partial(plans.accept, before=homes[name], frozen=found, backup=record)
                records[name] = await self._store.update(accept)
            yield Frozen(source, run_id, taken_at, records)

    async def remove(self, name: str, *, only_left: bool, backup_id: str = "") -> list[Node]:
        """Remove a volume's backups, one of them, or those that no run renews; return their nodes.

        Raises:
            ClusterError: there are none, or some remain.
        """
        state = self._store.view()
        every = ((node, backup) for node in state.nodes for backup in node.backups)
        found = [
            one for one in (left_backups(state) if only_left else every) if one[1].volume == name
        ]
        found = backups_with_id(state, name, backup_id) if backup_id else found
        if not found:
            raise NotFound(f"volume {name} has no {'stale ' * only_left}backups")
        if only_left:
            plans.check_replaced(state, name)
        for node, backup in sorted(found, key=lambda one: one[0].status.state != "ready"):
            await self._drop(node, backup)
        return list({node.id: node for node, _ in found}.values())

    async def _run_due(self, group: Group) -> None:
        async with self.suspended(group.names, silent), self.turns.runs.turn(group.names):
            state = self._store.view()  # a deployment may have changed the group while it waited
            present = group_of(state, group.names[0])
            if present and present.backups and with_data(state, present).names == group.names:
                await self._run_and_record(with_data(state, present), silent)

    async def _until_reported(self, group: Group) -> None:
        last = self._last.get(group.names)
        while plans.is_settling(self._store.view(), group, last, self._clock.monotonic_s()):  # noqa: ASYNC110
            await asyncio.sleep(LOOK_EVERY_S / 10)

    async def _run_and_record(self, group: Group, report: Report) -> str:
        began_at = plans.next_moment(self._store.view(), group, self._clock.now())
        error = await self._back_up(group, report)
        with contextlib.suppress(Unavailable, FailedPrecondition):  # the next run tries again
            await self._store.update(lambda tx: plans.note_error(tx, group, error))
        self._last[group.names] = plans.ended_run(
            group, self._last.get(group.names), error, began_at, self._clock.monotonic_s()
        )
        return error

    async def _back_up(self, group: Group, report: Report) -> str:
        """Renew the backups of a group; return what has gone wrong."""
        errors: list[ClusterError] = []
        kept: dict[NodeId, list[VolumeBackup]] = {}
        held = AsyncExitStack()
        turn = self.turns.transfers.turn(group.names, report)
        try:
            state = self._store.view()
            source = common_source(state, group.names, self._clock.now())
            if not plans.targets(state, group, source):
                return plans.lack_of_nodes(state, group, 0)
            async with self.frozen(group, partial(held.enter_async_context, turn)) as frozen:
                if not (nodes := plans.targets(self._store.view(), group, frozen.source)):
                    return plans.lack_of_nodes(self._store.view(), group, 0)
                for node in nodes[: group.backups + SPARE_TARGETS]:
                    try:
                        if len(kept) < group.backups:
                            kept[node.id] = await self._fit_in(group, frozen, node, report)
                            report(f"backed up {', '.join(group.names)} on {node.shown_name}")
                    except ClusterError as error:
                        log.warning("a node got no backup", node=node.shown_name, error=str(error))
                        errors.append(error)
            for name, record in frozen.records.items():  # a move may have led to the backup's node
                plans.check_home(self._store.view(), name, frozen.source.id, record.generation)
            if len(kept) >= group.backups:
                errors.clear()
            for node, backup in retention.surplus(self._store.view(), group, kept):
                if backup.taken_at < frozen.taken_at and not self._is_under_test(node, backup):
                    await self._drop(node, backup)
            await self._relieve(group, report)
        except ClusterError as error:
            errors.append(error)
        finally:
            await held.aclose()
        if text := plans.error_text(errors):
            log.warning("a backup run failed", volumes=",".join(group.names), error=text)
        return text

    async def _fit_in(
        self, group: Group, frozen: Frozen, node: Node, report: Report
    ) -> list[VolumeBackup]:
        """Deliver backups to a node; while its disk is full, remove its oldest and try again."""
        state = self._store.view()
        older = retention.expendable(state, group, node)
        bases = (plans.basis_on(state, node, name) for name in group.names)
        growth_bytes = sum(one.size_bytes for one in frozen.records.values())
        growth_bytes -= sum(one.size_bytes for one in bases if one)
        while True:
            try:
                return await self._deliver(group, frozen, node)
            except ClusterError as error:
                if not older or not plans.is_lack_of_room(error):
                    raise
                most_bytes = sum(one.size_bytes for run in older for one in run)
                if await self._room_on(node) + most_bytes < growth_bytes:
                    raise  # they would go in vain
            await self._give_up(node, older.pop(0), report)

    async def _relieve(self, group: Group, report: Report) -> None:
        """Remove the oldest backups on full nodes, as their tasks and other stacks need room."""
        for node in self._store.view().nodes:
            if node.full_disks and node.status.state == "ready":
                older = retention.expendable(self._store.view(), group, node)
                with contextlib.suppress(ClusterError):  # the run itself has not failed
                    if older and not await self._room_on(node):
                        await self._give_up(node, older[0], report)

    async def _room_on(self, node: Node) -> int:
        found = await self._requests.ask(
            node, Measure(volumes=()), Measures, timeout_s=NODE_TIMEOUT_S
        )
        return found.room_bytes

    async def _give_up(self, node: Node, backups: Sequence[VolumeBackup], report: Report) -> None:
        for backup in (one for one in backups if not self._is_under_test(node, one)):
            name = backup.volume
            there = node.shown_name
            note = partial(record_volume, author=CLUSTER_ITSELF, action=retention.FULL_DISK_ACTION)
            await self._store.update(partial(note, name=name, deed="updated", node=node))
            await self._drop(node, backup)
            log.warning("oldest backup removed from a full disk", volume=name, node=there)
            report(f"warning: removed the oldest backup of {name} on {there}, as its disk is full")

    def _is_under_test(self, node: Node, backup: VolumeBackup) -> bool:
        tested = (b for one in self.under_test if one.node.id == node.id for b in one.backups)
        return any((one.volume, one.id) == (backup.volume, backup.id) for one in tested)

    async def _deliver(self, group: Group, frozen: Frozen, node: Node) -> list[VolumeBackup]:
        """Give a node backups of all volumes, and return their records."""
        await self._store.update(lambda tx: plans.add_keeper(tx, group, node.id))
        made: list[steps.RenewBackup | steps.PublishBackup] = []
        state = self._store.view()
        run_id = frozen.run_id
        node = state.node(node.id) or node
        expect = steps.ExpectBackups(volumes=group.names, transfer_id=run_id)
        async with self._requests.begun(node, expect):
            for name, record in frozen.records.items():
                had = plans.basis_on(state, node, name)
                if had and (had.digest, had.generation) == (record.digest, record.generation):
                    same = replace(had, taken_at=record.taken_at, source=record.source)
                    made.append(steps.RenewBackup(volume=name, transfer_id=had.id, record=same))
                else:
                    sent = await self._send(frozen.source, node, record, (had.id,) if had else ())
                    made.append(steps.PublishBackup(volume=name, transfer_id=run_id, record=sent))
            for step in made:
                await self._requests.carry_out(node, step, timeout_s=NODE_TIMEOUT_S)
        return [step.record for step in made]

    async def _send(
        self, source: Node, node: Node, record: VolumeBackup, basis: tuple[str, ...]
    ) -> VolumeBackup:
        name = record.volume
        run_id = record.id
        for attempt in range(ATTEMPTS if basis else 1):
            base = basis * (attempt < ATTEMPTS - 1)
            push = Push(volume=name, transfer_id=run_id, is_mirrored=True, attempt=attempt)
            receive = steps.ReceiveBackup(
                volume=name, transfer_id=run_id, record=record, replaces=base, attempt=attempt
            )
            sent = await pipe(self._requests, (source, push), (node, receive), self._pace)
            log.info("backup sent", volume=name, node=node.shown_name, **sent._asdict())
            sums = steps.SumBackup(
                volume=name, transfer_id=run_id, record=record, replaces=base, attempt=attempt
            )
            digest = await self._requests.ask(node, sums, str, timeout_s=TRANSFER_TIMEOUT_S)
            if digest == record.digest:
                return replace(record, is_relayed=sent.is_relayed)
        raise FailedPrecondition(f"the backup of {name} on {node.shown_name} differs")

    async def _pace(self, size_bytes: int) -> None:
        cluster = self._store.view().cluster
        now_s = self._clock.monotonic_s()
        rate = rate_of(cluster.spec.labels if cluster is not None else {})
        self._sent_until_s = max(self._sent_until_s, now_s - 0.1) + size_bytes / rate
        await asyncio.sleep(max(0.0, self._sent_until_s - now_s))

    async def _drop(self, node: Node, backup: VolumeBackup) -> None:
        step = steps.DropBackup(volume=backup.volume, transfer_id=backup.id, record=backup)
        await self._requests.carry_out(node, step, timeout_s=NODE_TIMEOUT_S)

    async def _unmirror(self, name: str, node_id: NodeId) -> None:
        if node := self._store.view().node(node_id):
            with contextlib.suppress(ClusterError):  # it goes by itself, later
                step = steps.RemoveMirror(volume=name)
                async with self.turns.transfers.turn((name,)):
                    await self._requests.carry_out(node, step, timeout_s=NODE_TIMEOUT_S)
