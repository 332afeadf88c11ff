"""Carries out the plan of a restore, whatever its sources and targets are; runs on the leader.

`restore_room` finds room for the data, and `resting_backups` frees that of the former data.
`staging` brings the data to the nodes, and `cluster.features.volumes.leader.replacements` exchanges
it for all volumes or none. This module keeps backup runs out of the way, records where the data
came from, and waits for dumps. A volume's *home* is the node with its data. The backups after the
restored one become *stale*: no run renews them, and they expire (`rules.expiry`).
"""

from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from cluster.errors import RUN_AGAIN, Unavailable
from cluster.features.backups.leader.dump_waits import until_read
from cluster.features.backups.leader.resting_backups import RestingBackups
from cluster.features.backups.leader.restore_room import RestoreRoom
from cluster.features.backups.leader.runs import BackupRuns
from cluster.features.backups.leader.staging import Staging
from cluster.features.backups.rules.groups import BackupSet, below_dumps, restoring_service
from cluster.features.backups.rules.lost_volumes import check_lost
from cluster.features.backups.rules.resting import is_backed_up, pin_to_undo
from cluster.features.backups.rules.restore_plan import (
    OnNode,
    RestorePart,
    RestorePlan,
    consequences_of,
)
from cluster.features.volumes.asides import Aside
from cluster.features.volumes.leader.cancellation import cancellable
from cluster.features.volumes.leader.control import VolumeControl
from cluster.features.volumes.leader.replacements import (
    NewData,
    Replacement,
    Settle,
    Wait,
    leave_behind,
)
from cluster.features.volumes.leader.transfers import Report
from cluster.locality.homes import homes_of, set_home
from cluster.model.nodes.node import Node
from cluster.model.units import Timestamp
from cluster.model.volumes.volume import VolumeBackup, VolumeHome
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore, Transaction


class WithRevision(NamedTuple):
    """What a rollback adds to a restore, whose `wait` stops the stack; see `Replacement`."""

    undo: str
    pin_former: Callable[[Transaction, Sequence[str], Timestamp], None] | None


class Restores:
    """Replaces the data of volumes, between two backup runs."""

    def __init__(
        self,
        store: ClusterStore,
        volumes: VolumeControl,
        runs: BackupRuns,
        staging: Staging,
        room: RestoreRoom,
        resting: RestingBackups,
    ) -> None:
        self._store = store
        self._volumes = volumes
        self._runs = runs
        self._staging = staging
        self._resting = resting
        self.room = room

    def consequences(self, plan: RestorePlan) -> list[str]:
        """Return what a user must know before a restore, or raise if it could not begin now."""
        self._volumes.replacements.check(Replacement(self._new_data(plan)))
        return consequences_of(self._store.view(), plan)

    def begin(self, plan: RestorePlan, purpose: str = "") -> str:
        """Begin `restore` and return the job's ID, or that of a running job with this purpose."""
        return self._volumes.start(tuple(plan.targets), partial(self.restore, plan), purpose)

    async def restore(self, plan: RestorePlan, report: Report) -> None:
        """Restore for a user, and end only when the services have read their dumps.

        Raises:
            ClusterError: as `replace`, or a service has failed to read a dump.
        """
        async with self._undisturbed(plan, report):
            await self._replace(plan, report, _nothing, _nothing)
            for part in plan.parts:
                if part.is_dump and restoring_service(self._store.view(), part.volume):
                    await until_read(self._store, part.volume, part.node, report)
        report(plan.outcome)

    async def replace(
        self,
        plan: RestorePlan,
        report: Report,
        check: Settle | None = None,
        record: Settle | None = None,
        wait: Wait | None = None,
        revision: WithRevision | None = None,
    ) -> None:
        """Restore as a part of other work, which starts the services or waits for them itself.

        `check` may refuse the restore, before any task stops and again when it is decided. `record`
        runs in the deciding transaction. `wait` is awaited when the data is staged, and `check` is
        then not asked before it.

        Raises:
            ClusterError: the volumes are as they were, unless it says that a node has yet to
            finish.
        """
        async with self._undisturbed(plan, report):
            await self._replace(plan, report, check or _nothing, record or _nothing, wait, revision)
        report(plan.outcome)

    @asynccontextmanager
    async def _undisturbed(self, plan: RestorePlan, report: Report) -> AsyncIterator[None]:
        """Keep backup runs from removing the sources, and from reading the targets."""
        async with AsyncExitStack() as held:
            for part in plan.parts:
                if isinstance(part.source, OnNode):
                    kept = BackupSet(part.source.keeper, part.taken_at, (part.source.backup,))
                    self._runs.being_read.append(kept)
                    held.callback(self._runs.being_read.remove, kept)
                    await self._runs.removals.protect(kept)
            # A lost volume must not wait for a run that goes on with the rest of its stack.
            present = [part.volume for part in plan.parts if not part.is_lost]
            held.enter_context(self._runs.giving_way.needed(present))
            async with cancellable():
                await held.enter_async_context(self._runs.suspended(present, report))
            yield

    async def _replace(
        self,
        plan: RestorePlan,
        report: Report,
        check: Settle,
        record: Settle,
        wait: Wait | None = None,
        revision: WithRevision | None = None,
    ) -> None:
        planned = homes_of(self._store.view())
        former: dict[str, VolumeHome] = {}

        def check_all(tx: Transaction) -> None:
            check(tx)
            _check_homes(tx.state, plan, planned)
            former.update(homes_of(tx.state))

        def begin(tx: Transaction) -> None:
            if wait is None:
                check(tx)
            _check_homes(tx.state, plan, planned)
            for part in plan.parts:
                _check_source(tx.state, part)
                if not part.node.has_volume(part.volume):
                    expect_data(tx, [part.volume], part.node)

        def end(tx: Transaction) -> None:
            for part in plan.parts:
                _record_origin(tx, part, former[part.volume])
                if part.is_dump:
                    follow_dumps(tx, [part.volume], part.node)
            record(tx)

        await self._store.update(begin)
        async with cancellable():
            await self.room.make_room(plan)
        wanted = Replacement(
            self._new_data(plan),
            plan.options.keeps_former,
            check_all,
            end,
            wait,
            advises_undo=plan.advises_undo,
        )
        if revision is not None:
            wanted = wanted._replace(
                undo=revision.undo, pin_former=revision.pin_former, wait_stops_tasks=True
            )
        await self._volumes.replacements.replace(wanted, report)
        await self._resting.settle_asides(wanted.targets, report)

    def _new_data(self, plan: RestorePlan) -> list[NewData]:
        """Return what each volume gets. Those below a dump are emptied, as it has their data."""
        found = []
        for part in plan.parts:
            new = NewData(part.volume, part.node, part.labels)
            if isinstance(part.source, Aside):
                found.append(new._replace(aside=part.source.name))
            else:
                found.append(new._replace(fill=partial(self._staging.fill, part, plan.options)))
            below = below_dumps(self._store.view(), [part.volume]) if part.is_dump else {}
            for name, volume in below.items():
                if part.node.has_volume(name) and name not in plan.targets:
                    found.append(NewData(name, part.node, volume.labels))
        return found


def expect_data(tx: Transaction, names: Sequence[str], node: Node) -> None:
    """Record that whatever a failed restore leaves in these volumes of a node is an old copy."""
    for name, home in homes_of(tx.state).items():
        if name in names and node.id not in (home.node_id, *home.former_nodes):
            set_home(tx, name, replace(home, former_nodes=(*home.former_nodes, node.id)))


def follow_dumps(tx: Transaction, dumps: Sequence[str], target: Node) -> None:
    """Give the anonymous volumes that are mounted below these dumps an empty start on `target`.

    The dumps contain their data.
    """
    homes = homes_of(tx.state)
    below = below_dumps(tx.state, dumps)
    on_other_nodes = [name for name in below if name in homes and homes[name].node_id != target.id]
    leave_behind(tx, on_other_nodes, target, tx.now)
    home = VolumeHome(node_id=target.id, node_name=target.shown_name, may_create=True)
    for name in below:
        set_home(tx, name, home)


def _nothing(_: Transaction) -> None:
    pass


def _check_source(state: ClusterState, part: RestorePart) -> None:
    """Check that data which was set aside has not become a backup while the restore waited."""
    if isinstance(part.source, Aside):
        pin = pin_to_undo(state, part.source.name)
        if pin is not None and is_backed_up(state, pin, part.volume):
            raise Unavailable(f"volume {part.source.name} has become a backup meanwhile", RUN_AGAIN)


def _check_homes(state: ClusterState, plan: RestorePlan, planned: Mapping[str, VolumeHome]) -> None:
    """Check that no volume has moved since the start, and that lost ones are still lost."""
    homes = homes_of(state)
    for part in plan.parts:
        name = part.volume
        if name in planned and name in homes and homes[name].node_id != planned[name].node_id:
            raise Unavailable(f"volume {name} was moved meanwhile", RUN_AGAIN)
        # On the volume's own node, the restore itself has made a volume of that name.
        if part.is_lost and (name not in planned or planned[name].node_id != part.node.id):
            check_lost(state, name, [name], part.node)


def _own_backup(part: RestorePart) -> VolumeBackup | None:
    """Return the backup on a node that a volume gets, unless it is that of another volume."""
    if isinstance(part.source, OnNode) and part.source.backup.volume == part.volume:
        return part.source.backup
    return None


def _record_origin(tx: Transaction, part: RestorePart, former: VolumeHome) -> None:
    """Record that a volume descends from its backup, so that earlier backups still count."""
    backup = _own_backup(part)
    if backup is None:
        return
    # A run that was under way may have given the backup a later time.
    copies = (one for node in tx.state.nodes.find("copy", part.volume) for one in node.backups)
    same = (one for one in copies if replace(one, taken_at=backup.taken_at) == backup)
    origin = max((backup, *same), key=lambda one: one.taken_at)
    home = replace(homes_of(tx.state)[part.volume], origin=origin)
    if former.node_id != part.node.id:
        home = _with_old_copies(home, former, backup)
    set_home(tx, part.volume, home)


def _with_old_copies(home: VolumeHome, lost: VolumeHome, backup: VolumeBackup) -> VolumeHome:
    """Return `home` with the old copies that stay dispensable when a backup replaces a lost volume.

    The next restore may overwrite those. If the backup is from before the last move, a copy may
    have writes that it lacks, and so counts as other data from now on.
    """
    if (backup.source, backup.generation) != (lost.node_name, lost.generation):
        return replace(home, former_nodes=(), old_copies=())
    return replace(
        home,
        former_nodes=tuple(node_id for node_id in lost.former_nodes if node_id != home.node_id),
        old_copies=tuple(one for one in lost.old_copies if one.node_id != home.node_id),
    )
