"""Brings the volumes of a backup run to one moment, for `runs` and `offsite`; runs on the leader.

To *freeze* a volume is to update its *mirror*, a local snapshot beside it, while its containers are
paused. A *lasting* mirror is kept from one run to the next. A *group* is the volumes that tasks
need on one node. Dumps are written first, and Redis is asked to save. Then each node freezes all
its groups in one pause, the nodes of databases before those of their applications. A volume that
fails is left out, and the rest of its group goes on (`rules.partial_runs`).
"""

from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
    Set,
)
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from functools import partial
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import RUN_AGAIN, ClusterError, FailedPrecondition, PauseTimeout, Unavailable
from cluster.features.backups import steps
from cluster.features.backups.leader.default_room import Measured, RunRoom
from cluster.features.backups.rules import generations, partial_runs, pauses, plans
from cluster.features.backups.rules.default_room import NoSpareRoom
from cluster.features.backups.rules.groups import BackupGroup, group_of, volumes_in
from cluster.features.backups.rules.stack_runs import dependencies_first
from cluster.features.volumes.leader.key_saves import save_keys
from cluster.features.volumes.leader.pipes import NODE_TIMEOUT_S, TRANSFER_TIMEOUT_S
from cluster.features.volumes.steps import Freeze, KeepMirror, Measure, TransferStep
from cluster.locality.homes import check_free, homes_of, set_home
from cluster.model.ids import NewId, NodeId
from cluster.model.nodes.node import Node
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.volume import (
    BackupPause,
    FrozenVolume,
    Measures,
    VolumeBackup,
)
from cluster.runtime.clock import Clock
from cluster.runtime.computation import compute
from cluster.runtime.log import log
from cluster.runtime.state_waits import wait_for_state
from cluster.runtime.task_group import run_beside
from cluster.store.reached_release import has_reached
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore, Transaction

PAGES_RELEASE: Final = "0.8.0"
"""From this release on, nodes make, keep and restore backups of format 3."""

_WATCH_PAUSE_S: Final = 1.0  # a command may run for hours
_MIRROR_INTERVALS: Final = 2  # a lasting mirror outlives a missed run


class Frozen(NamedTuple):
    """Volumes at one moment on their node; steps with the transfer ID `run_id` read them."""

    group: BackupGroup
    source: Node
    run_id: str
    taken_at: Timestamp
    records: Mapping[str, VolumeBackup]  # without the volumes that were left out
    room: RunRoom


class Failures(dict[tuple[str, ...], ClusterError]):
    """Why a run has not backed up all volumes of some groups, by their names.

    Attributes:
        left_out: why the run goes on without single volumes, by their names.
        room: that of the run's default volumes.
    """

    def __init__(self, room: RunRoom) -> None:
        super().__init__()
        self.room = room
        self.left_out: dict[str, ClusterError] = {}

    @property
    def unfit(self) -> dict[str, NoSpareRoom]:
        """The default volumes that were left out for lack of room; a run is whole without them."""
        return {name: why for name, why in self.left_out.items() if isinstance(why, NoSpareRoom)}

    def leave_out(self, name: str, error: ClusterError) -> None:
        """Go on without a volume."""
        self.left_out.setdefault(name, self.room.judged(name, error))

    @contextmanager
    def leaving_out(self, *names: str) -> Iterator[None]:
        """Leave volumes out if the work on them fails."""
        try:
            yield
        except ClusterError as error:
            for name in names:
                self.leave_out(name, error)

    def sum_up(self, group: BackupGroup) -> None:
        """Let a group count as failed if some of its volumes were left out."""
        fitting = group.only(group.members.keys() - self.unfit.keys())
        if not fitting.names:
            self[group.names] = self.unfit[group.names[0]]
        elif errors := {name: self.left_out[name] for name in fitting.only(self.left_out).names}:
            self[group.names] = partial_runs.failure_of(fitting, errors)

    @contextmanager
    def of(self, group: BackupGroup) -> Iterator[None]:
        """Record an error in the work on a group, instead of raising it."""
        try:
            yield
        except ClusterError as error:
            self[group.names] = error

    def spared(self, groups: Iterable[BackupGroup]) -> list[BackupGroup]:
        """Return those of some groups that have not failed."""
        return [group for group in groups if group.names not in self]


class _Run(NamedTuple):
    id: str
    taken_at: Timestamp
    state: ClusterState  # at its start
    mirrors: AsyncExitStack
    sources: dict[tuple[str, ...], Node]  # by group
    due: Set[str] | None
    failures: Failures
    unsaved: dict[str, str]  # the results of `save_keys`

    def rest_of(self, group: BackupGroup) -> BackupGroup:
        """Return the volumes of a group with which the run goes on."""
        names = group.members.keys() - self.failures.left_out.keys()
        is_partial = len(names) < len(group.members.keys() - self.failures.unfit.keys())
        is_mere_retry = self.due is not None and self.due.isdisjoint(names)
        return group.only(() if is_partial and is_mere_retry else names)

    def to_pause(self, group: BackupGroup) -> list[str]:
        """Return those of the `rest_of` a group that are not dumped."""
        return pauses.paused_volumes(self.rest_of(group))


class _CommonPause(NamedTuple):
    node_id: NodeId
    volumes: frozenset[str]
    limit_s: int


async def watch_command(store: ClusterStore, name: str, command: tuple[str, ...]) -> None:
    """Raise `Unavailable` once `command` is no longer a volume's `dump` or `restore`.

    It runs beside the command, so that deploying another one ends a command that hangs.
    """

    def has_changed(state: ClusterState) -> bool:
        group = group_of(state, name)
        policy = group.members[name].policy if group else None
        return policy is None or command not in (policy.dump, policy.restore)

    await wait_for_state(store, has_changed, limit_s=None, pause_s=_WATCH_PAUSE_S)
    raise Unavailable(f"the commands of volume {name} have changed meanwhile", RUN_AGAIN)


class Freezer:
    """Freezes the volumes of runs.

    Attributes:
        mirrored: the nodes on which volumes have a lasting mirror.
    """

    def __init__(
        self, store: ClusterStore, requests: NodeRequests, clock: Clock, new_id: NewId
    ) -> None:
        self._store = store
        self._requests = requests
        self._clock = clock
        self._new_id = new_id
        self.mirrored: dict[str, NodeId] = {}
        self._measured: dict[str, Measured] = {}  # the default volumes that lack room
        self._common_timeouts: dict[_CommonPause, BackupPause] = {}

    @asynccontextmanager
    async def frozen(
        self,
        groups: Sequence[BackupGroup],
        failures: Failures,
        take_turn: Callable[[], Awaitable[None]],
        unshared: Set[str] = frozenset(),
        due: Set[str] | None = None,
    ) -> AsyncIterator[list[Frozen]]:
        """Keep groups at one moment until the context ends; those that fail go to `failures`.

        `take_turn` is awaited after the dumps, which may never end, and before any file is read.
        Volumes use their lasting mirrors, unless they are `unshared`. Those are quickly brought up
        to date, but other work has to wait for them. A scheduled run names the volumes that are
        `due`, so that the retries of a volume that fails do not pause the others each time.
        """
        if len(groups) > 1:
            groups = await compute(partial(dependencies_first, self._store.view(), groups))
        has_dumps = any(group.dumps for group in groups)
        if not has_dumps:
            await take_turn()
        state = self._store.view()
        now = self._clock.now()
        taken_at = max(plans.next_moment(state, group, now) for group in groups)
        async with AsyncExitStack() as mirrors:
            run = _Run(self._new_id(), taken_at, state, mirrors, {}, due, failures, {})
            for group in failures.spared(groups):
                with failures.of(group):
                    run.sources[group.names] = _source_of(state, group, now)
                    failures.left_out.update(partial_runs.missing_volumes(state, group, now))
                    if due is not None:
                        failures.left_out.update(partial_runs.slow_volumes(state, group, now))
                    await self._write_dumps(run, group)
            if has_dumps and any(run.rest_of(one).names for one in failures.spared(groups)):
                await take_turn()
            by_node: dict[NodeId, list[BackupGroup]] = {}
            for group in failures.spared(groups):
                await self._keep_mirrors(run, group, unshared)
                by_node.setdefault(run.sources[group.names].id, []).append(group)
            for together in by_node.values():
                await self._save_keys(run, together)
            for together in by_node.values():
                await self._freeze_node(run, together)
            frozen = []
            for group in failures.spared(groups):
                if records := await self._accept(run, group):
                    source = run.sources[group.names]
                    frozen.append(
                        Frozen(group, source, run.id, run.taken_at, records, failures.room)
                    )
                failures.sum_up(group)
            yield frozen

    def failures_for(
        self, groups: Sequence[BackupGroup], asked: Set[str] = frozenset()
    ) -> Failures:
        """Return those of a new run; default volumes need no spare room if a user has `asked`."""
        members = (member for group in groups for member in group.members.items())
        names = {name for name, desired in members if desired.is_default}
        return Failures(RunRoom(self._store, self._requests, names - asked, self._measured))

    async def describe(
        self, source: Node, name: str, run_id: str, *, allows_blocks: bool
    ) -> FrozenVolume:
        """Return the digest and the size of a frozen volume."""
        step = steps.Describe(
            volume=name,
            transfer_id=run_id,
            allows_blocks=allows_blocks,
            allows_pages=allows_blocks and has_reached(self._store.view(), PAGES_RELEASE),
        )
        return await self._requests.ask(source, step, FrozenVolume, timeout_s=TRANSFER_TIMEOUT_S)

    async def _dump(
        self, source: Node, run_id: str, name: str, task_id: str, command: tuple[str, ...]
    ) -> None:
        """Have a task write the dump of a volume; give up if the volume gets another command."""
        step = steps.Dump(volume=name, transfer_id=run_id, task_id=task_id, command=command)
        dumping = self._requests.ask(source, step, int, timeout_s=TRANSFER_TIMEOUT_S)
        await run_beside(dumping, watch_command(self._store, name, command))

    async def _write_dumps(self, run: _Run, group: BackupGroup) -> None:
        source = run.sources[group.names]
        for name in run.rest_of(group).dumps:
            with run.failures.leaving_out(name):
                task_id = plans.dumping_task(run.state, group, name, source)
                mirror = KeepMirror(volume=name, transfer_id=run.id)
                async with AsyncExitStack() as kept:  # half a dump must not take the others' room
                    await kept.enter_async_context(self._requests.begun(source, mirror))
                    await self._dump(source, run.id, name, task_id, group.members[name].policy.dump)
                    run.mirrors.push_async_exit(kept.pop_all())

    async def _keep_mirrors(self, run: _Run, group: BackupGroup, unshared: Set[str]) -> None:
        source = run.sources[group.names]
        room = run.failures.room
        for name in sorted(run.to_pause(group), key=lambda name: room.size_bytes(name) or 0):
            mirror: TransferStep = KeepMirror(volume=name, transfer_id=run.id)
            if name not in unshared:
                self.mirrored[name] = source.id
                keep_s = _MIRROR_INTERVALS * group.every_ns / SECOND_NS + NODE_TIMEOUT_S
                mirror = steps.LendMirror(
                    volume=name,
                    transfer_id=run.id,
                    keep_s=keep_s,
                    default_bytes=room.size_bytes(name),
                )
            with run.failures.leaving_out(name):
                holding = room.for_mirror(source, name, run.id, is_lasting=name not in unshared)
                await run.mirrors.enter_async_context(holding)
                await run.mirrors.enter_async_context(self._requests.begun(source, mirror))

    async def _save_keys(self, run: _Run, groups: Sequence[BackupGroup]) -> None:
        source = run.sources[groups[0].names]
        if names := [name for group in groups for name in run.to_pause(group)]:
            unsaved = await save_keys(self._requests, run.state, source, names)
            run.unsaved.update({name: unsaved[name] for name in names if name in unsaved})

    async def _freeze_node(self, run: _Run, groups: Sequence[BackupGroup]) -> None:
        """Freeze the groups of a node in one pause, or if that fails, one after the other."""
        with_files = [group for group in groups if run.to_pause(group)]
        if len(with_files) > 1 and await self._freeze_together(run, with_files):
            return
        for group in with_files:
            with run.failures.leaving_out(*run.to_pause(group)):
                await self._freeze_group(run, group)

    async def _freeze_together(self, run: _Run, groups: Sequence[BackupGroup]) -> bool:
        """Try one pause for all groups, unless that has timed out lately; return if it worked."""
        node_id = run.sources[groups[0].names].id
        limit_s = min(map(pauses.limit_s, groups))
        key = _CommonPause(node_id, frozenset(volumes_in(groups)), limit_s)
        before = self._common_timeouts.get(key)
        own = filter(None, (pauses.last_pause(run.state, group) for group in groups))
        is_one_too_long = any(pause.length_s >= limit_s for pause in own)
        if is_one_too_long or pauses.delays_retry(before, groups[0].every_ns, self._clock.now()):
            return False
        try:
            await self._freeze(run, groups, limit_s)
        except ClusterError as error:
            log.warning("cannot freeze a stack in one pause", error=str(error))
            if isinstance(error, PauseTimeout):
                now = self._clock.now()
                self._common_timeouts[key] = pauses.timed_out(before, node_id, limit_s, now)
            return False
        self._common_timeouts.pop(key, None)
        return True

    async def _freeze_group(self, run: _Run, group: BackupGroup) -> None:
        """Freeze a group; if that fails, try once more without the volumes that are to blame."""
        names = run.to_pause(group)
        try:
            await self._freeze_alone(run, group)
            return
        except FailedPrecondition as error:  # a node that is away is no volume's fault
            if len(names) > 1:
                await self._blame(run, group, error)
            if run.to_pause(group) == names:
                raise
        if run.to_pause(group):
            await self._freeze_alone(run, group)

    async def _freeze_alone(self, run: _Run, group: BackupGroup) -> None:
        try:
            await self._freeze(run, [group], pauses.limit_s(group))
        except PauseTimeout:
            await self._note_timeout(run, group, group)
            raise

    async def _blame(self, run: _Run, group: BackupGroup, error: ClusterError) -> None:
        """Leave out the largest volume after a timeout, and otherwise those that cannot be read."""
        source = run.sources[group.names]
        names = run.to_pause(group)
        if isinstance(error, PauseTimeout):
            measure = Measure(volumes=tuple(names))
            found = await self._requests.ask(
                source, measure, Measures, timeout_s=TRANSFER_TIMEOUT_S
            )
            run.failures.left_out[max(names, key=lambda name: found.sizes.get(name, 0))] = error
            slow = [
                name for name, why in run.failures.left_out.items() if isinstance(why, PauseTimeout)
            ]
            await self._note_timeout(run, group, group.only(slow))
            return
        for name in names:
            update = Freeze(volumes=(name,), transfer_id=run.id, pause_s=0)
            with run.failures.leaving_out(name):
                await self._requests.ask(source, update, float, timeout_s=TRANSFER_TIMEOUT_S)

    async def _note_timeout(self, run: _Run, group: BackupGroup, slow: BackupGroup) -> None:
        """Store that the pause of a group has timed out, so that its `slow` part has to wait."""
        before = pauses.last_pause(run.state, group)
        node_id = run.sources[group.names].id
        now = self._clock.now()
        timeout = pauses.timed_out(before, node_id, pauses.limit_s(group), now)

        def note(tx: Transaction) -> None:
            pauses.note_pause(tx, group, BackupPause(node_id=node_id, at=now, length_s=0))
            pauses.note_pause(tx, slow, timeout)

        await self._store.update(note)

    async def _freeze(self, run: _Run, groups: Sequence[BackupGroup], limit_s: int) -> None:
        """Freeze the volumes that are not dumped."""
        source = run.sources[groups[0].names]
        names = tuple(name for group in groups for name in run.to_pause(group))
        freeze = Freeze(volumes=names, transfer_id=run.id, pause_s=limit_s)
        paused_s = await self._requests.ask(source, freeze, float, timeout_s=TRANSFER_TIMEOUT_S)
        pause = BackupPause(node_id=source.id, at=self._clock.now(), length_s=paused_s)
        for group in groups:
            if run.to_pause(group) == pauses.paused_volumes(group):  # or a timeout would be lost
                await self._store.update(partial(pauses.note_pause, group=group, pause=pause))

    async def _accept(self, run: _Run, group: BackupGroup) -> dict[str, VolumeBackup]:
        """Return the records of the frozen volumes of a group."""
        source = run.sources[group.names]
        records = {}
        for name in run.rest_of(group).names:
            with run.failures.leaving_out(name):
                records[name] = await self._record_of(
                    run, source, name, is_dump=name in group.dumps
                )
        return records

    async def _record_of(
        self, run: _Run, source: Node, name: str, *, is_dump: bool
    ) -> VolumeBackup:
        found = await self.describe(source, name, run.id, allows_blocks=not is_dump)
        begun = VolumeBackup(
            volume=name,
            id=run.id,
            taken_at=run.taken_at,
            same_since=run.taken_at,
            source=source.shown_name,
            labels=next(v.labels for v in source.volumes or () if v.name == name),
            is_dump=is_dump,
            lacks_keys=name in run.unsaved,
        )

        def accept(tx: Transaction) -> VolumeBackup:
            record = generations.accept(tx, run.state, found, begun)
            home = homes_of(tx.state)[name]
            set_home(tx, name, replace(home, unsaved_keys=run.unsaved.get(name, "")))
            return record

        record = await self._store.update(accept)
        assert record.stamp is not None
        step = steps.NoteRun(volume=name, number=record.stamp.number)
        try:
            await self._requests.carry_out(source, step, timeout_s=NODE_TIMEOUT_S)
        except FailedPrecondition:  # a full disk must not prevent the backup
            return replace(record, stamp=None)
        return record


def _source_of(state: ClusterState, group: BackupGroup, now: Timestamp) -> Node:
    """Return the node that has the volumes of a group.

    Raises:
        ClusterError: they cannot be frozen there now.
    """
    source = partial_runs.source_of_group(state, group, now)
    for name in group.names:
        check_free(state, name)
        if name not in homes_of(state):
            raise Unavailable(f"no task has used volume {name} yet")
    return source
