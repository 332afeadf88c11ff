"""Runs one Raft member: `RaftCore` with a clock, a disk, its peers and a state machine.

`Driver` is the caller that `cluster.raft.core` describes. It needs three others:
`storage.RaftStorage` makes entries and snapshots durable, `Peers` sends messages, and a
`StateMachine` applies committed entries. In a manager these are `peers.RaftPeers` and
`replicated_store.ReplicatedStore`; `bootstrap.open_store` puts them together.

All calls belong to one event loop:

    driver = Driver(core, storage, peers, options)   # core and storage from one recovery
    running = group.create_task(driver.run(machine))

    driver.step(message)                             # for each message that arrives
    await driver.receive_snapshot(message, data)     # for each snapshot that arrives

    index = driver.propose(data, driver.soft.term)   # on the leader
    await driver.read_barrier()                      # then the state can be read

`run` ticks the core when `tick_timer` says so, and processes each `Ready`. One thread writes the
log, another one snapshots.
During a write, the loop applies committed entries and accepts messages and proposals.
All proposals that arrive during one sync share the next (group commit).

Guarantees:

- `StateMachine.apply` gets the committed entries in order and exactly once in each run, beginning
  after the snapshot that the state machine was created from or has restored. Membership changes are
  the exception: the driver handles them.
- A proposal is committed when `apply` gets an entry with its index and term. If the role changes
  first, the outcome is unknown.
- After `read_barrier` the state holds all changes that were acknowledged before the call. It fails
  with `NotLeader` if leadership is lost first.
- After a disk error nothing is retried: `run` raises `FatalStorageError`, and the process must
  stop: what is on the disk is unknown until the log is read again. `run` also raises if the error
  occurs in another method, such as `receive_snapshot`, or if a message shows that the log is wrong.

When `run` ends, it has closed the storage, and further messages and proposals are dropped.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple, Protocol

import msgspec

from cluster.errors import (
    FailedPrecondition,
    FatalStorageError,
    NotLeader,
    Unavailable,
    lacks_files,
)
from cluster.metrics.histogram import Histogram
from cluster.raft.core import ProposalDropped, RaftCore
from cluster.raft.entry import ConfState, Entry, HardState, Snapshot
from cluster.raft.messages import Heartbeat, InstallSnapshot, Message
from cluster.raft.quorum import LOSS_OF_QUORUM, majority
from cluster.raft.raft_log import LostEntries
from cluster.raft.ready import ReadState, Ready, Role, SoftState
from cluster.replication.member_tracker import MemberTracker
from cluster.replication.snapshot_policy import SnapshotPolicy
from cluster.replication.storage import RaftStorage
from cluster.replication.tick_timer import QUIET_FOLLOWER_TICKS, QUIET_LEADER_TICKS, TickTimer
from cluster.runtime.log import log
from cluster.runtime.task_group import TaskGroup, errors_in
from cluster.system.durable_files import lacks_room

REPLY_TIMEOUT_S = 1.0
"""A member that sends nothing for this long does not respond."""

POLL_INTERVAL_S = 0.02

SNAPSHOT_RETRY_TICKS = 600
"""The pause after a snapshot that did not fit; each attempt encodes the whole state."""

IDLE_TICKS = 10
"""The only member of a group ticks this many times slower, as it only has its disk to check."""

_SHUTTING_DOWN = "this manager is shutting down"
_NO_LONGER_LEADER = "this manager is no longer the leader"


class StateMachine(Protocol):
    """The state that the log describes. Calls come from the event loop and must not block."""

    def apply(self, index: int, term: int, data: bytes) -> None:
        """Apply a committed entry; `data` is empty for a new leader's no-op."""

    def capture(self) -> Callable[[], bytes]:
        """Return a function that encodes the current state, to be called in another thread."""

    def restore(self, data: bytes) -> None:
        """Replace the state with one that `capture` has encoded on the leader."""

    def role_changed(self, soft: SoftState) -> None:
        """Handle a new role; all entries that were committed before it are applied."""


class Peers(Protocol):
    """The transport to the other members."""

    def send(self, messages: Sequence[Message]) -> None:
        """Send without waiting; messages may be lost.

        For an `InstallSnapshot`, get the state from `Driver.load_snapshot`, and report the result
        to `Driver.report_snapshot`.
        """


class DriverOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Settings of a driver."""

    tick_s: float = 0.1
    snapshot_entries: int = 10_000  # a snapshot is taken after applying this many,
    snapshot_bytes: int = 16 << 20  # or this much
    kept_entries: int = 500  # stay in memory after a snapshot, for slow followers


class _Waiter(NamedTuple):
    """A caller that waits until the log is applied up to an index."""

    wanted_index: int
    future: asyncio.Future[int]


class Driver:
    """Runs one Raft member; the module's docstring says how to use it."""

    def __init__(
        self,
        core: RaftCore,
        storage: RaftStorage,
        peers: Peers,
        options: DriverOptions,
    ) -> None:
        """Create a driver; `core` must come from what `storage` has recovered."""
        self.raft_id = core.id
        self.sync_times = storage.sync_times
        # These reports of the transport go straight to the core, as they need not wake `run`.
        self.report_transit = core.report_transit
        self.report_unreachable = core.report_unreachable
        self._core = core
        self._storage = storage
        self._peers = peers
        self._options = options
        self._wake = asyncio.Event()
        self._timer = TickTimer(options.tick_s, self._tick)
        self._unwritten_hard: HardState | None = None
        self.snapshot_times = Histogram()  # how long it took to encode and write each snapshot
        self._last_snapshot = core.log.snapshot.index
        self._snapshot_policy = SnapshotPolicy(options.snapshot_entries, options.snapshot_bytes)
        self._is_saving = False
        self._is_snapshot_due = False
        self._is_stopped = False
        # fatal errors outside of `run`, which raises the first of them
        self._failures = asyncio.Queue[Exception]()
        self._reads: dict[int, asyncio.Future[int]] = {}
        self._waiting_for_apply: deque[_Waiter] = deque()  # confirmed reads, in order
        self._waiting_for_index: list[_Waiter] = []  # the callers of `wait_applied`
        self._conf_changes: list[tuple[int, asyncio.Future[None]]] = []
        self.tracker = MemberTracker(core)
        self._machine_of_write: StateMachine | None = None  # set while a `Ready` is processed
        self._logged_conf = ConfState()
        # Two threads, so that the log does not wait for a snapshot.
        self._log_thread = ThreadPoolExecutor(1, thread_name_prefix="raft-log")
        self._snapshot_thread = ThreadPoolExecutor(1, thread_name_prefix="raft-snapshot")

    @property
    def soft(self) -> SoftState:
        """Role, leader and term."""
        return self._core.soft

    @property
    def conf(self) -> ConfState:
        """The members, as far as this one knows."""
        return self._core.conf

    @property
    def committed(self) -> int:
        """The index of the newest entry that this member knows to be committed."""
        return self._core.log.commit

    @property
    def applied(self) -> int:
        """The index of the newest entry in this member's state."""
        return self._core.log.applied

    @property
    def is_quiet(self) -> bool:
        """Whether this member has had no work but heartbeats for a while."""
        return self._timer.is_quiet

    def missing_entries(self) -> dict[int, int]:
        """Return how many committed entries the others lack; empty unless this one leads."""
        if self._core.soft.role is not Role.LEADER:
            return {}
        core = self._core
        return {
            member: max(0, core.log.commit - known.match)
            for member, known in core.progress.items()
            if member != core.id
        }

    async def responding(self) -> frozenset[int]:
        """Return the members that respond now and do not lag; it takes a heartbeat or two.

        Unlike `tracker.reachable`, this leaves out a member that has just died.
        """
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        while True:
            self._timer.note_work()  # a quiet leader gets replies late, even from the dead
            found = self.tracker.active_since(began_s)
            is_late = loop.time() - began_s >= REPLY_TIMEOUT_S
            if len(found) == len(self._core.conf.members) or is_late:
                return found & self.tracker.reachable()
            await asyncio.sleep(POLL_INTERVAL_S)

    async def change_members(self, conf: ConfState) -> None:
        """Change one member of the group and wait until that is committed (Raft thesis, 4.1).

        The new configuration takes effect before it is committed. So a majority of its voters has
        to respond first: otherwise the group would lose its leader and could not revert the change.

        Raises:
            NotLeader: not the leader, or leadership was lost before the commit.
            FailedPrecondition: the change is invalid or not possible now; nothing was changed.
        """
        self._check_is_leader()
        if conf.voters != self._core.conf.voters:
            responding = await self.responding()
            if len(responding.intersection(conf.voters)) < majority(len(conf.voters)):
                raise FailedPrecondition(LOSS_OF_QUORUM)
            self._check_is_leader()
        try:
            index = self._core.propose_conf(conf)
        except ProposalDropped as error:
            raise FailedPrecondition(str(error)) from error
        self._timer.note_work()
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._conf_changes.append((index, future))
        self._wake.set()
        await future

    def _check_is_leader(self) -> None:
        if self._is_stopped or self._core.soft.role is not Role.LEADER:
            raise NotLeader("this manager is not the leader")

    def transfer_leadership(self, to: int) -> None:
        """Start a transfer of leadership to `to`; `soft` shows the result (Raft thesis, 3.10).

        Raises:
            FailedPrecondition: not the leader, or `to` is not another voter.
        """
        try:
            self._core.transfer_leadership(to)
        except ProposalDropped as error:
            raise FailedPrecondition(str(error)) from error
        self._wake.set()

    @property
    def is_handing_over(self) -> bool:
        """Whether leadership is being transferred; proposals are rejected meanwhile."""
        return bool(self._core.transferee) and not self._is_stopped

    async def wait_applied(self, index: int) -> None:
        """Wait until the state machine has applied the log up to `index`."""
        if self._core.log.applied >= index:
            return
        future: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        waiting = _Waiter(index, future)
        self._waiting_for_index.append(waiting)
        try:
            await future
        finally:
            self._waiting_for_index.remove(waiting)

    async def run(self, machine: StateMachine) -> None:
        """Run the member until cancelled, then close the storage.

        Raises:
            FatalStorageError: the disk failed, or has lost entries; the process must stop.
        """
        try:
            async with TaskGroup() as group:
                self._timer.start(1)
                group.create_task(self._raise_failure())
                if self._core.conf.voters == (self._core.id,):
                    self._core.campaign()  # a single member need not wait for a timeout
                self._wake.set()
                await self._work(machine, group)
        except BaseExceptionGroup as failures:
            fatal, _ = failures.split(FatalStorageError)
            if fatal is None:
                raise
            raise errors_in(fatal)[0] from failures
        finally:
            self._is_stopped = True
            self._timer.stop()
            machine.role_changed(SoftState(Role.FOLLOWER, 0, self._core.soft.term))
            self._fail_waiting(_SHUTTING_DOWN, _SHUTTING_DOWN)
            # These wait for writes in progress, so that none comes after `close`.
            self._log_thread.shutdown()
            self._snapshot_thread.shutdown()
            self._storage.close()

    def close(self) -> None:
        """Close the files of a driver that is not running."""
        self._storage.close()

    def propose(self, data: bytes, term: int) -> int:
        """Propose an entry without waiting for the disk.

        Args:
            data: must not be empty.
            term: the term in which the caller was leader; the entry belongs to no other.

        Returns:
            The entry's index.

        Raises:
            NotLeader: this member does not lead `term`.
            Unavailable: too much data is uncommitted.
        """
        soft = self._core.soft
        if self._is_stopped or soft.role is not Role.LEADER or soft.term != term:
            raise NotLeader(_NO_LONGER_LEADER)
        try:
            index = self._core.propose([data])
        except ProposalDropped as error:
            raise Unavailable(str(error)) from error
        self._wake.set()
        return index

    async def read_barrier(self) -> int:
        """Wait until the state holds all changes that were acknowledged before this call.

        Returns:
            An index that has been applied; a follower that applies it is as current (Raft thesis,
            section 6.4).

        Raises:
            NotLeader: a majority has not confirmed that this member still leads.
        """
        if self._is_stopped:
            raise NotLeader(_SHUTTING_DOWN)
        try:
            number = self._core.read_index()
        except ProposalDropped as error:
            raise NotLeader(str(error)) from error
        future: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self._reads[number] = future
        self._wake.set()
        try:
            return await future
        finally:
            self._reads.pop(number, None)

    def step(self, message: Message) -> None:
        """Handle a message from another member; for snapshots use `receive_snapshot`."""
        assert not isinstance(message, InstallSnapshot)
        self._step(message)

    def step_again(self, heartbeat: Heartbeat) -> bool:
        """Handle a heartbeat once more, as `RaftCore.step_again` does; `Peers` gets no reply."""
        if self._is_stopped or not self._core.step_again(heartbeat):
            return False
        self.tracker.record_message(heartbeat.sender)
        self._postpone_ticks()
        return True

    async def receive_snapshot(self, message: InstallSnapshot, data: bytes) -> None:
        """Save a snapshot from the leader, then handle its message.

        Raises:
            Unavailable: this member has stopped, lacks open files or room, or its disk has failed.
        """
        if self._is_stopped:
            raise Unavailable(_SHUTTING_DOWN)
        if message.snapshot.index > self._core.hard.commit:
            await self._in_snapshot_thread(
                lambda: self._storage.save_snapshot(message.snapshot, data)
            )
        self._step(message)

    async def load_snapshot(self, snapshot: Snapshot) -> bytes:
        """Return the state of a snapshot.

        Raises:
            Unavailable: this member has stopped, lacks open files, or stops as the file is damaged.
        """
        return await self._in_snapshot_thread(lambda: self._storage.load_snapshot(snapshot))

    async def wrap_keys(self, *, with_new: bool) -> None:
        """Save the data keys, wrapped if the node is locked.

        Args:
            with_new: encrypt with a new data key from now on. A snapshot follows soon, after which
                the log under the old key is removed.

        Raises:
            FatalStorageError: the disk failed.
        """
        if self._is_stopped:
            raise Unavailable(_SHUTTING_DOWN)
        loop = asyncio.get_running_loop()
        await loop.run_in_executor(
            self._log_thread, lambda: self._storage.wrap_keys(with_new=with_new)
        )
        self._is_snapshot_due = self._is_snapshot_due or with_new
        self._wake.set()

    def report_snapshot(self, peer: int, *, delivered: bool) -> None:
        """Report how the transfer of a snapshot ended."""
        self._core.report_snapshot(peer, delivered=delivered)
        self._wake.set()

    def report_refused(self, peer: int) -> None:
        """Report that a member refuses connections; if it is the leader, it is replaced sooner."""
        self._core.report_refused(peer)
        # A follower that was quiet ticks just before its probe, and would wait for a whole tick.
        if self._core.is_election_due and self._machine_of_write is None and not self._is_stopped:
            self._tick(1)

    def report_silence(self, peer: int, seconds: float) -> None:
        """Report how long the link to a member may be silent although it works."""
        self._core.report_silence(peer, seconds / self._options.tick_s)

    # -- the loop ----------------------------------------------------------------------------

    async def _raise_failure(self) -> None:
        raise await self._failures.get()

    def _tick(self, ticks: int) -> None:
        try:
            self._take_ticks(ticks)
        except Exception as error:  # noqa: BLE001 - the event loop would only log it
            self._fail(error)

    def _take_ticks(self, ticks: int) -> None:
        core = self._core
        if self._machine_of_write is not None:
            self._timer.note_work()
        before = core.transferee
        core.tick(ticks)
        if core.transferee and not before:
            log.warning("slow disk, handing over leadership", to=core.transferee)
        self.tracker.update()
        self._handle_while_writing()
        if core.has_ready():
            self._wake.set()
        if core.soft.role is not Role.LEADER:
            self._timer.start(1)
        elif core.conf.members == (core.id,):
            self._timer.start(1, slowed_by=IDLE_TICKS)
        else:
            self._timer.start(QUIET_LEADER_TICKS if self.is_quiet else 1)

    def _postpone_ticks(self) -> None:
        """After a heartbeat, let a quiet follower sleep until the next one is overdue."""
        if self.is_quiet:
            self._timer.start(QUIET_FOLLOWER_TICKS)

    async def _work(self, machine: StateMachine, group: TaskGroup) -> None:
        while True:
            await self._wake.wait()
            self._wake.clear()
            while self._core.has_ready():
                await self._handle(self._core.ready(), machine)
                self._maybe_snapshot(machine, group)
            self._maybe_snapshot(machine, group)  # `wrap_keys` may have requested one

    async def _handle(self, ready: Ready, machine: StateMachine) -> None:
        """Process a `Ready` in the order that `cluster.raft.core` prescribes."""
        self._machine_of_write = machine
        if not ready.is_routine:
            self._timer.note_work()
        elif self._core.soft.role is Role.FOLLOWER:
            self._postpone_ticks()
        if ready.messages:
            self._peers.send(ready.messages)
        hard = ready.hard or self._unwritten_hard
        self._unwritten_hard = hard
        writing = None
        if ready.snapshot is not None:
            # Set before the write, so that `_save_snapshot` records no older snapshot after this.
            self._last_snapshot = max(self._last_snapshot, ready.snapshot.index)
        if ready.must_sync:
            self._unwritten_hard = None
            writing = asyncio.get_running_loop().run_in_executor(
                self._log_thread, self._storage.persist, ready.entries, hard, ready.snapshot
            )
        # Committed entries are durable already, so they are applied during the write.
        self._apply(ready.committed, machine)
        if ready.soft is not None:
            self._change_role(ready.soft, machine)
        self._confirm_reads(ready.read_states)
        if writing is not None:
            await writing
        if ready.snapshot is not None:
            machine.restore(
                await asyncio.get_running_loop().run_in_executor(
                    self._snapshot_thread, self._storage.load_snapshot, ready.snapshot
                )
            )
        outgoing = [m for m in ready.messages_after_persist if m.to != self._core.id]
        if outgoing:
            self._peers.send(outgoing)
        self._machine_of_write = None
        self._core.advance()
        self._release_reads()

    def _handle_while_writing(self) -> None:
        """During a write, do the work that cannot wait for it."""
        if self._machine_of_write is None:
            return
        ready = self._core.ready_while_writing()
        if ready.messages:
            self._peers.send(ready.messages)
        if ready.soft is not None:
            self._change_role(ready.soft, self._machine_of_write)
        self._confirm_reads(ready.read_states)
        self._release_reads()

    def _apply(self, entries: Sequence[Entry], machine: StateMachine) -> None:
        self._snapshot_policy.record_applied(entries)
        for entry in entries:
            if entry.changes_members:
                self._conf_committed(entry)
            else:
                machine.apply(entry.index, entry.term, entry.data)

    def _conf_committed(self, entry: Entry) -> None:
        """Log the members, and wake the caller of `change_members` that waits for this entry."""
        if self.conf != self._logged_conf:  # a restart applies old changes again
            self._logged_conf = self.conf
            log.info("raft members", voters=self.conf.voters, learners=self.conf.learners)
        for index, future in self._conf_changes:
            if index == entry.index and not future.done():
                future.set_result(None)
        self._conf_changes = [
            (index, future) for index, future in self._conf_changes if not future.done()
        ]

    def _change_role(self, soft: SoftState, machine: StateMachine) -> None:
        log.info("raft role", role=soft.role.value, term=soft.term, leader=soft.leader)
        if soft.role is not Role.LEADER:
            why = "this manager lost leadership before the membership change was committed"
            self._fail_waiting(_NO_LONGER_LEADER, why)
        machine.role_changed(soft)

    # -- linearizable reads ------------------------------------------------------------------

    def _confirm_reads(self, states: Sequence[ReadState]) -> None:
        for state in states:
            future = self._reads.pop(state.number, None)
            if future is not None:
                self._waiting_for_apply.append(_Waiter(state.index, future))

    def _release_reads(self) -> None:
        applied = self._core.log.applied
        while self._waiting_for_apply and self._waiting_for_apply[0].wanted_index <= applied:
            index, future = self._waiting_for_apply.popleft()
            if not future.done():
                future.set_result(index)
        for index, future in self._waiting_for_index:
            if index <= applied and not future.done():
                future.set_result(index)

    def _fail_waiting(self, why_of_reads: str, why_of_changes: str) -> None:
        reads = [*self._reads.values(), *(future for _, future in self._waiting_for_apply)]
        fail_all(reads, NotLeader, why_of_reads)
        fail_all((future for _, future in self._conf_changes), NotLeader, why_of_changes)
        self._reads.clear()
        self._waiting_for_apply.clear()
        self._conf_changes.clear()

    # -- snapshots ---------------------------------------------------------------------------

    def _maybe_snapshot(self, machine: StateMachine, group: TaskGroup) -> None:
        applied = self._core.log.applied
        if self._is_saving or applied == self._last_snapshot:
            return
        is_due = self._snapshot_policy.is_due(applied - self._last_snapshot)
        if not is_due and not self._is_snapshot_due:
            return
        snapshot = self._core.describe_applied()
        if snapshot is None:
            return
        self._is_saving = True
        self._is_snapshot_due = False
        group.create_task(self._save_snapshot(snapshot, machine.capture()))

    async def _save_snapshot(self, snapshot: Snapshot, encode: Callable[[], bytes]) -> None:
        """Write the snapshot, record it in the log, and only then drop the entries in it."""
        loop = asyncio.get_running_loop()

        def save() -> int:
            data = encode()
            self._storage.save_snapshot(snapshot, data)
            return len(data)

        began_s = loop.time()
        try:
            size = await loop.run_in_executor(self._snapshot_thread, save)
        except FatalStorageError as error:
            if not lacks_room(error):
                raise
            await self._postpone_snapshot()
            return
        self.snapshot_times.observe(loop.time() - began_s)
        self._snapshot_policy.record_snapshot(size)
        if snapshot.index > self._last_snapshot:  # otherwise the leader has sent a newer one
            await loop.run_in_executor(
                self._log_thread, lambda: self._storage.persist(snapshot=snapshot)
            )
            keep = self._snapshot_policy.entries_to_keep(
                self._core.log, snapshot.index, self._options.kept_entries
            )
            self._core.compact(snapshot, keep)
            self._last_snapshot = max(self._last_snapshot, snapshot.index)
            log.info("snapshot taken", index=snapshot.index, bytes=size)
        self._is_saving = False

    async def _postpone_snapshot(self) -> None:
        """Try again later. The log has all entries, and users need this manager to make room."""
        log.warning("the disk has no room for a snapshot")
        await asyncio.sleep(SNAPSHOT_RETRY_TICKS * self._options.tick_s)
        self._is_saving = False
        self._is_snapshot_due = True
        self._wake.set()

    # -- other callers -----------------------------------------------------------------------

    def _step(self, message: Message) -> None:
        if self._is_stopped:
            return
        self.tracker.record_message(message.sender)
        try:
            self._core.step(message)
        except LostEntries as error:
            self._fail(self._storage.retire(str(error)))
        except AssertionError as error:
            self._fail(error)
        else:
            self._handle_while_writing()
            self._wake.set()

    async def _in_snapshot_thread[T](self, work: Callable[[], T]) -> T:
        """Run `work` in the snapshot thread; a disk error ends `run`, whatever the caller does."""
        if self._is_stopped:
            raise Unavailable(_SHUTTING_DOWN)
        loop = asyncio.get_running_loop()

        def guarded() -> T:
            try:
                return work()
            except FatalStorageError as error:
                if error.__cause__ and lacks_files(error.__cause__):  # the leader tries again
                    raise Unavailable(f"{error.__cause__}: allow more (LimitNOFILE=)") from error
                if lacks_room(error):  # this node must run on, so that a prune reaches it
                    raise Unavailable("this manager's disk has no room for a snapshot") from error
                loop.call_soon_threadsafe(self._fail, error)
                raise Unavailable(f"this manager stops: {error}") from error

        return await loop.run_in_executor(self._snapshot_thread, guarded)

    def _fail(self, error: Exception) -> None:
        """Take no more messages, and end `run`: the RPC server would only log the error."""
        self._is_stopped = True
        self._failures.put_nowait(error)


def fail_all(futures: Iterable[asyncio.Future[Any]], kind: type[Unavailable], why: str) -> None:
    """Give each future that still waits an error of its own."""
    for future in futures:
        if not future.done():
            future.set_exception(kind(why))
