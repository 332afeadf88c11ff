"""Backs up volumes to other nodes, on schedule or at once; runs on the leader.

A *group* is the volumes that tasks need on one node, and a run has the groups of a stack that share
an interval (`rules.stack_runs`). `freezes` brings their *mirrors*, local snapshots beside the
volumes, to one moment, and `deliveries` sends them to the target nodes. `removals` removes older
backups only at the end of the run. So whatever dies, a node that had a backup of all volumes at one
moment still has one. `rules.plans` and `rules.retention` decide.

A *turn* is a place in one of the queues of `turns`, which limit how much work runs at a time.
"""

import asyncio
import contextlib
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence, Set
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from typing import Final

from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import RUN_AGAIN, ClusterError, DiskFull, FailedPrecondition, Unavailable
from cluster.features.backups import steps
from cluster.features.backups.leader.default_room import Route
from cluster.features.backups.leader.deliveries import Deliveries, Made, Targets
from cluster.features.backups.leader.freezes import Failures, Freezer, Frozen
from cluster.features.backups.leader.giving_way import GivingWay
from cluster.features.backups.leader.removals import Removals
from cluster.features.backups.leader.turns import Turns, silent
from cluster.features.backups.rules import default_room, generations, keepers, plans
from cluster.features.backups.rules.groups import (
    BackupGroup,
    lacks_room,
    last_backup_at,
    volumes_in,
)
from cluster.features.backups.rules.health import INCOMPLETE, gap_in
from cluster.features.backups.rules.partial_runs import due_volumes, source_of_group
from cluster.features.backups.rules.pauses import long_pauses
from cluster.features.backups.rules.shrinking import shrink_warning
from cluster.features.volumes.leader.pipes import (
    NODE_TIMEOUT_S,
)
from cluster.features.volumes.leader.transfers import Report
from cluster.model.ids import NewId, NodeId
from cluster.model.units import Timestamp
from cluster.runtime.clock import Clock
from cluster.runtime.computation import compute
from cluster.runtime.log import log
from cluster.runtime.periods import next_period
from cluster.runtime.state_waits import wait_for_state
from cluster.runtime.task_group import TaskGroup
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore

LOOK_EVERY_S: Final = 1.0

Pin = Callable[[Sequence[str], Timestamp], Awaitable[None]]
"""Stores that the backups of these volumes at this moment must be kept."""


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
        self.giving_way = GivingWay(store)
        self.freezer = Freezer(store, requests, clock, new_id)
        self.removals = Removals(store, requests)
        self.deliveries = Deliveries(store, requests, clock, self.freezer, self.removals)
        self.being_read = self.removals.being_read

    async def run(self) -> None:
        """Begin the backup runs that are due, until cancelled."""
        self._last.clear()  # of an earlier term
        self.deliveries.begin_term()
        async with TaskGroup() as tasks:
            tasks.create_task(self.removals.run(self._clock), name="expiry of backups")
            while True:
                for due in await self._due_runs():
                    tasks.create_task(self._run_due(due), name="backup run")
                for name in await self._unused_mirrors():
                    tasks.create_task(self._remove_mirror(name, self.freezer.mirrored.pop(name)))
                await next_period(LOOK_EVERY_S)

    async def run_now(
        self,
        names: Sequence[str],
        report: Report,
        pin: Pin | None = None,
        *,
        left_out: Mapping[str, ClusterError] = {},
        apart: Set[str] = frozenset(),
        insists: bool = False,
    ) -> None:
        """Back up the groups of volumes in one run, after any run of theirs that is under way.

        The rest of their stack joins the run if it can and is not to stay `apart`, but its failure
        is no error. `pin` is called for each group once a node has its backups, before another run
        could replace them. Volumes that are `left_out` count as failed for the given reason.

        Default volumes without room are left out, and their homes say why. If a user `insists`,
        these groups may take more than the spare room of the disks.

        Raises:
            DiskFull: a group has only such volumes.
            ClusterError: no run can begin, or it has failed.
        """
        asked = plans.groups_to_back_up(self._store.view(), names, self._clock.now())
        volumes = volumes_in(asked)
        async with self.suspended(volumes, report), self.turns.runs.turn(volumes, report):
            await self._until_reported(asked)  # this run builds on the backups of the last one
            asked = plans.groups_to_back_up(self._store.view(), names, self._clock.now())
            if volumes_in(asked) != volumes:
                raise Unavailable("the volumes of the service have changed meanwhile", RUN_AGAIN)
            async with self._with_peers(asked, apart) as groups:
                errors = await self._run_and_record(
                    groups,
                    report,
                    keepers.requested_targets,
                    pin,
                    left_out=left_out,
                    insisted=set(volumes if insists else ()),
                )
                for group in asked:
                    if error := errors[group.names]:
                        name = next(name for name in names if name in group.members)
                        is_unfit = all(lacks_room(self._store.view(), one) for one in group.names)
                        kind = DiskFull if is_unfit and not insists else FailedPrecondition
                        raise kind(f"the backup of volume {name} failed: {error}")
                # The user's next command must see them.
                await self._until_reported([one for one in groups if not errors[one.names]])
        for pause in long_pauses(self._store.view(), asked):
            report(f"warning: {pause.text}: {pause.remedy}")
        for group in asked:
            self._warn(group, report)

    def _warn(self, group: BackupGroup, report: Report) -> None:
        state = self._store.view()
        for volume in group.names:
            if gap := gap_in(state, volume):
                report(f"warning: volume {volume} {INCOMPLETE}: {gap}")
            if warning := shrink_warning(state, group, volume):
                report(f"warning: volume {volume} {warning.problem}: {warning.remedy}")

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
        await self.giving_way.run(due, self._run_in_turn(due))

    async def _run_in_turn(self, due: Sequence[BackupGroup]) -> None:
        names = volumes_in(due)
        async with self.suspended(names, silent), self.turns.runs.turn(names):
            await self._until_reported(
                [one for one in due if plans.is_sound(self._store.view(), one)]
            )
            # A deployment may have changed the groups while they waited.
            if groups := plans.still_wanted(self._store.view(), due):
                late = due_volumes(self._store.view(), groups, last_backup_at, self._clock.now())
                await self._run_and_record(groups, silent, keepers.targets, due=late)

    @asynccontextmanager
    async def _with_peers(
        self, asked: Sequence[BackupGroup], apart: Set[str]
    ) -> AsyncIterator[list[BackupGroup]]:
        """Add to groups the others of their run that no other work has, and keep such work out."""
        peers = plans.joining(self._store.view(), asked, self._busy_volumes() | apart)
        async with self.suspended(volumes_in(peers), silent):
            await self._until_reported(peers)
            yield [*asked, *peers]

    async def _until_reported(self, groups: Sequence[BackupGroup]) -> None:
        last_runs = [(group, self._last.get(group.names)) for group in groups]

        def has_settled(state: ClusterState) -> bool:
            now_s = self._clock.monotonic_s()
            return not any(plans.is_settling(state, one, last, now_s) for one, last in last_runs)

        await wait_for_state(self._store, has_settled, limit_s=plans.SETTLE_S)

    async def _run_and_record(
        self,
        groups: Sequence[BackupGroup],
        report: Report,
        targets: Targets,
        pin: Pin | None = None,
        due: Set[str] | None = None,
        *,
        left_out: Mapping[str, ClusterError] = {},
        insisted: Set[str] = frozenset(),
    ) -> dict[tuple[str, ...], str]:
        state = self._store.view()
        began_at = max(plans.next_moment(state, group, self._clock.now()) for group in groups)
        errors = await self._back_up(
            groups, report, targets, pin, due, left_out=left_out, insisted=insisted
        )
        ended_s = self._clock.monotonic_s()
        for group in groups:
            lacks_nodes = not keepers.has_targets(state, group)
            error = errors[group.names]
            noted = error
            # A backup on the volumes' own node does not end that lack.
            if lacks_nodes and not error and not group.is_default:
                noted = keepers.lack_of_nodes(group, 0)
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
        targets: Targets = keepers.targets,
        pin: Pin | None = None,
        due: Set[str] | None = None,
        *,
        left_out: Mapping[str, ClusterError] = {},
        insisted: Set[str] = frozenset(),
    ) -> dict[tuple[str, ...], str]:
        """Renew the backups of groups; return what has gone wrong with each, "" if nothing has."""
        failures = self.freezer.failures_for(groups, insisted | left_out.keys())
        failures.left_out.update(left_out)
        routes = []
        for group in groups:
            with failures.of(group):
                state = self._store.view()
                source = source_of_group(state, group, self._clock.now())
                if not (nodes := targets(state, group, source)):
                    raise FailedPrecondition(keepers.lack_of_nodes(group, 0))
                routes.append(Route(group, source, nodes))
        failures.left_out |= await failures.room.admit(routes)
        if possible := failures.spared(groups):
            turn = self.turns.transfers.turn(volumes_in(possible), report)
            async with AsyncExitStack() as held:  # keeps the turn once the freezer has taken it
                take_turn = partial(held.enter_async_context, turn)
                async with self.freezer.frozen(possible, failures, take_turn, due=due) as run:
                    made = await self.deliveries.deliver_run(run, failures, report, targets)
                await self._note_room(failures, made)
                for frozen in run:
                    with failures.of(frozen.group):
                        await self._conclude(frozen, made, report, pin)
            for group in failures.spared(possible):
                await self.deliveries.repair(group, made[group.names], report)
            for names, error in failures.items():
                log.warning("a backup run failed", volumes=",".join(names), error=error.text)
        errors = {names: plans.error_text([error]) for names, error in failures.items()}
        return {group.names: errors.get(group.names, "") for group in groups}

    async def _note_room(self, failures: Failures, made: Mapping[tuple[str, ...], Made]) -> None:
        deliveries = (backups for by_node in made.values() for backups in by_node.values())
        names = {backup.volume for backups in deliveries for backup in backups}
        fitted = [name for name in sorted(names) if lacks_room(self._store.view(), name)]
        if failures.unfit or fitted:
            note = partial(default_room.note_room, unfit=failures.unfit, fitted=fitted)
            with contextlib.suppress(Unavailable, FailedPrecondition):  # the next run tries again
                await self._store.update(note)

    async def _conclude(
        self, frozen: Frozen, made: Mapping[tuple[str, ...], Made], report: Report, pin: Pin | None
    ) -> None:
        """Pin the new backups of a group if only default ones lack, and thin out earlier ones."""
        group = frozen.group
        fullest = max(made[group.names].values(), key=len, default=[])
        names = sorted(backup.volume for backup in fullest)
        lacking = (desired for name, desired in group.members.items() if name not in names)
        if pin is not None and names and all(desired.is_default for desired in lacking):
            await pin(names, frozen.taken_at)
        state = self._store.view()
        # Remove nothing if a volume was moved meanwhile, perhaps to a node with its backup.
        for name, record in frozen.records.items():
            generations.check_home(state, name, frozen.source.id, record.generation)
        await self.removals.thin_out(group, made, frozen.taken_at)
        await self.removals.free_full_disks(group, report)

    async def _remove_mirror(self, name: str, node_id: NodeId) -> None:
        if node := self._store.view().node(node_id):
            with contextlib.suppress(ClusterError):  # the node removes it by itself later
                step = steps.RemoveMirror(volume=name)
                async with self.turns.transfers.turn((name,)):
                    await self._requests.carry_out(node, step, timeout_s=NODE_TIMEOUT_S)
