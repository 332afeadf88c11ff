"""The cluster's state, replicated with Raft: the `ClusterStore` of a manager.

    store = open_store(directory, clock, raft_id=raft_id, peers=peers)   # in `bootstrap`
    group.create_task(store.run())

    await store.wait_leader()
    result = await store.update(work)      # on the leader: `work` changes a transaction

    store.view()                           # on any manager: the committed state that it knows
    await store.read_barrier()             # on the leader: a current one
    async with store.subscribe() as feed:
        async for committed in feed: ...   # all changes after `feed.start`

`work` runs synchronously and at most once, on a state with all earlier updates. It must not wait,
or keep the transaction. If it raises, nothing changes, and `update` passes the error on.
`compute_update` runs it in a thread, so that Raft and readers go on while later updates wait.

Guarantees:

- When `update` returns, its changes are on the disks of a majority and in `view` on this manager.
- Updates take effect one after the other, in the order in which `work` ran. Reads after
  `read_barrier` see all that was acknowledged before it; together they are linearizable.
- `NotLeader` and `Unavailable` during the commit leave the outcome open: the changes may still be
  committed. The caller has to check before it retries.
- A subscription misses no change and gets none twice. A slow subscriber gets several entries at
  once.

The leader has two states: the committed one, which `view` returns, and the *head* with all proposed
changes. `work` sees the head, so updates need not wait for each other's commit, and many share one
sync of the disk. An entry can only be lost together with all after it. So when leadership is lost,
all pending updates fail, and the head returns to the committed state.
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from cluster.errors import FatalStorageError, InvalidArgument, NotLeader, Unavailable
from cluster.metrics.histogram import Histogram
from cluster.raft.ready import Role, SoftState
from cluster.replication.driver import POLL_INTERVAL_S, Driver, fail_all
from cluster.rpc.settings import MAX_MESSAGE_BYTES
from cluster.runtime import computation
from cluster.runtime.clock import Clock
from cluster.store.change import Change, Created, Deleted, Updated
from cluster.store.codec import decode_entry, decode_snapshot, encode_entry, encode_snapshot
from cluster.store.state import Admission, ClusterState
from cluster.store.transaction import Committed, Transaction
from stack.engine_api.wording import BINARY, format_size

MAX_ENTRY_BYTES: Final = MAX_MESSAGE_BYTES * 3 // 4
"""An entry that exceeds a message to the other managers would block all later ones. The rest of the
message is for smaller entries."""

MAX_PENDING_BYTES: Final = 16 << 20
"""While more than this is uncommitted, new updates wait."""

STALL_TIMEOUT_S: Final = 30.0
"""Pending updates fail after this time without progress on any member."""


@dataclass(slots=True)
class _Proposed:
    """An uncommitted entry, with the state after it and the futures that wait for its commit."""

    index: int
    changes: tuple[Change, ...]
    state: ClusterState
    size_bytes: int
    proposed_at_s: float
    waiting: list[asyncio.Future[None]] = field(default_factory=list)


@dataclass(slots=True, eq=False, repr=False)
class _Step:
    """A committed entry in the linked list that feeds iterate over."""

    committed: Committed
    next: _Step | None = None


class Feed:
    """A subscription: a position in the linked list of committed entries."""

    def __init__(self, place: _Step) -> None:
        """Start after `place`."""
        self.start = place.committed.state  # the state before the first change
        self.woken = asyncio.Event()
        self._place = place
        self._is_closed = False

    def __aiter__(self) -> AsyncIterator[Committed]:
        return self

    async def __anext__(self) -> Committed:
        """Wait for changes, and return all since the last call."""
        while not (changes := self._catch_up()):
            if self._is_closed:
                raise StopAsyncIteration
            self.woken.clear()
            await self.woken.wait()
        return Committed(changes=changes, state=self._place.committed.state)

    def close(self) -> None:
        """End the iteration, and leave the list.

        A closed feed can live on, for example in the traceback of a cancelled task. From its place
        in the list, it would keep every later state in memory.
        """
        self._place = _Step(self._place.committed)
        self._is_closed = True
        self.woken.set()

    def _catch_up(self) -> tuple[Change, ...]:
        """Move to the newest entry, and return the changes since the former position."""
        changes: list[Change] = []
        step = self._place.next
        while step is not None:
            changes.extend(step.committed.changes)
            self._place = step
            step = step.next
        return tuple(changes)


class ReplicatedStore:
    """The store of one manager; the module's docstring says how to use it."""

    def __init__(self, driver: Driver, clock: Clock, state: ClusterState) -> None:
        """Begin with the `state` in the member's snapshot; `clock` gives changes their times."""
        self.driver = driver
        self._clock = clock
        # From the proposal of each entry until it was committed, on the leader.
        self.commit_times = Histogram()
        self._committed = state
        self._head = state
        self.admission: tuple[Admission, ...] = ()  # for all transactions
        self._proposed: deque[_Proposed] = deque()
        self._proposed_bytes = 0
        self._stall_timer: asyncio.TimerHandle | None = None
        self._leading_term = 0
        self.leader = 0  # the Raft ID of the leader, 0 while unknown
        self.on_leader: Callable[[], None] = lambda: None
        """Called when the leader changes, also when it becomes unknown."""

        self._may_write = asyncio.Event()
        self._may_not_write = asyncio.Event()
        self._may_not_write.set()
        self._computing = asyncio.Lock()  # the queue of `compute_update`
        self._is_head_free = asyncio.Event()  # cleared while a thread works on the head
        self._is_head_free.set()
        self._last_step = _Step(Committed(changes=(), state=state))
        self._feeds: set[Feed] = set()

    async def run(self) -> None:
        """Run the Raft member until cancelled.

        Raises:
            FatalStorageError: the disk failed; the process must stop.
        """
        await self.driver.run(self)

    def close(self) -> None:
        """Close the files of a store that is not running."""
        self.driver.close()

    # -- ClusterStore ------------------------------------------------------------------------

    def view(self) -> ClusterState:
        """Return the last committed state that this manager knows."""
        return self._committed

    async def update[T](self, work: Callable[[Transaction], T]) -> T:
        """Run `work` on the head, and return its result when the changes are committed.

        Without changes, or if `work` raises, wait until all that it saw is committed, and confirm
        that this manager still leads (Raft thesis, section 6.4): the result must not depend on
        changes that may be lost.

        Raises:
            NotLeader: this manager is not the leader, or lost leadership before the commit; then
                the changes may still be committed.
            Unavailable: replication has stalled; the changes may still be committed.
            InvalidArgument: the changes are too large for one entry.
        """
        transaction = await self._begin()
        try:
            result = work(transaction)
        except Exception:
            await self._confirm_head()
            raise
        self._propose(transaction)
        await self._finish(transaction)
        return result

    async def compute_update[T](self, work: Callable[[Transaction], T]) -> T:
        """Do as `update`, but run `work` outside the event loop; later updates wait meanwhile."""
        has_work_failed = False
        try:
            async with computation.turn(), self._reserved_head() as transaction:
                term = self._leading_term
                try:
                    result = await computation.compute_in_turn(partial(work, transaction))
                except Exception:
                    has_work_failed = True
                    raise
                while self.driver.is_handing_over:  # noqa: ASYNC110 - the driver has no event
                    await asyncio.sleep(POLL_INTERVAL_S)
                if self._leading_term != term:
                    raise NotLeader("this manager lost leadership and changed nothing: try again")
                self._propose(transaction)
        finally:
            if has_work_failed:  # here other updates need not wait for it
                await self._confirm_head()
        await self._finish(transaction)
        return result

    @asynccontextmanager
    async def subscribe(self) -> AsyncIterator[Feed]:
        """Subscribe to committed changes until the context ends."""
        feed = Feed(self._last_step)
        self._feeds.add(feed)
        try:
            yield feed
        finally:
            self._feeds.discard(feed)
            feed.close()

    async def read_barrier(self) -> ClusterState:
        """Return a state with all changes that were acknowledged before the call.

        Raises:
            NotLeader: a majority has not confirmed that this manager still leads.
        """
        await self.driver.read_barrier()
        return self._committed

    # -- leadership --------------------------------------------------------------------------

    @property
    def is_leader(self) -> bool:
        """Whether this manager leads and has applied all that earlier leaders committed."""
        return self._may_write.is_set()

    async def wait_leader(self) -> None:
        """Wait until this manager is the leader and accepts updates."""
        await self._may_write.wait()

    async def wait_not_leader(self) -> None:
        """Wait until this manager is not the leader."""
        await self._may_not_write.wait()

    # -- StateMachine ------------------------------------------------------------------------

    def apply(self, index: int, term: int, data: bytes) -> None:
        """Apply a committed entry and notify the subscribers."""
        if not data:
            if term == self._leading_term:
                self._begin_to_write()
            return
        if self._proposed and term == self._leading_term:
            # This leader has proposed it, so the state after it exists.
            proposed = self._proposed.popleft()
            self._proposed_bytes -= proposed.size_bytes
            assert proposed.index == index, f"applying entry {index}, expected {proposed.index}"
            self.commit_times.observe(self._clock.monotonic_s() - proposed.proposed_at_s)
            self._publish(proposed.changes, proposed.state)
            for future in proposed.waiting:
                if not future.done():
                    future.set_result(None)
        else:
            changes = _read(decode_entry, data, f"entry {index} of the log")
            self._publish(changes, self._committed.apply(changes))

    def capture(self) -> Callable[[], bytes]:
        """Return a function that encodes the committed state."""
        return partial(encode_snapshot, self._committed)

    def restore(self, data: bytes) -> None:
        """Replace the state; subscribers get the difference as changes."""
        state = _read(decode_snapshot, data, "the snapshot from the leader")
        self._publish(_differences(self._committed, state), state)
        self._head = state

    def role_changed(self, soft: SoftState) -> None:
        """Handle a new role. A new leader accepts updates once its no-op is applied."""
        if soft.leader != self.leader:
            self.leader = soft.leader
            self.on_leader()
        term = soft.term if soft.role is Role.LEADER else 0
        if term == self._leading_term:
            return
        self._leading_term = term
        self._may_write.clear()
        self._may_not_write.set()
        lost = self._proposed
        self._proposed = deque()
        self._proposed_bytes = 0
        self._head = self._committed
        why = (
            "this manager lost leadership before the change was committed; it may still take "
            "effect: check before you retry"
        )
        for proposed in lost:
            fail_all(proposed.waiting, NotLeader, why)

    # -- parts -------------------------------------------------------------------------------

    def _begin_to_write(self) -> None:
        self._head = self._committed
        self._may_not_write.clear()
        self._may_write.set()

    async def _begin(self) -> Transaction:
        """Wait until an update may run, and return its transaction on the head."""
        while True:
            if not self._is_head_free.is_set():
                await self._is_head_free.wait()
            elif self.driver.is_handing_over:  # it ends within an election timeout
                await asyncio.sleep(POLL_INTERVAL_S)
            elif self._proposed_bytes > MAX_PENDING_BYTES:
                await self._wait_committed()
            else:
                break
        if not self.is_leader:
            raise NotLeader(self._not_leader_message())
        return Transaction(replace(self._head, admission=self.admission), self._clock.now())

    @asynccontextmanager
    async def _reserved_head(self) -> AsyncIterator[Transaction]:
        """Yield a transaction on the head, and let all other updates wait until the context ends.

        The updates that have waited then run before the next reservation, since they wake first.
        """
        async with self._computing:
            transaction = await self._begin()
            self._is_head_free.clear()
            try:
                yield transaction
            finally:
                self._is_head_free.set()

    def _propose(self, transaction: Transaction) -> None:
        """Propose a transaction's changes, if it has any, and make its state the head."""
        changes = transaction.changes
        if not changes:
            return
        entry = encode_entry(changes, transaction.state)
        if len(entry) > MAX_ENTRY_BYTES:
            raise InvalidArgument(
                f"the changes have {format_size(len(entry), BINARY)}; the limit for one request "
                f"is {MAX_ENTRY_BYTES >> 20} MiB"
            )
        index = self.driver.propose(entry, self._leading_term)
        # The transaction's state has the changes, but still the old revision.
        self._head = transaction.state.preview((), transaction.revision)
        now_s = self._clock.monotonic_s()
        self._proposed.append(_Proposed(index, changes, self._head, len(entry), now_s))
        self._proposed_bytes += len(entry)

    async def _finish(self, transaction: Transaction) -> None:
        """Wait until the result of a transaction that has just been proposed is certain."""
        if transaction.changes:
            await self._wait_committed()
        else:
            await self._confirm_head()

    async def _confirm_head(self) -> None:
        """Wait until the head is committed, and a majority has confirmed this leader.

        A leader that was replaced without knowing it may have decided on an old state.
        """
        await self._wait_committed()
        await self.driver.read_barrier()

    async def _wait_committed(self) -> None:
        """Wait until all changes proposed so far are committed."""
        if not self._proposed:
            return
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._proposed[-1].waiting.append(future)
        if self._stall_timer is None:
            self._stall_timer = future.get_loop().call_later(STALL_TIMEOUT_S, self._check_progress)
        await future

    def _check_progress(self) -> None:
        """Fail all pending updates if replication has stalled."""
        self._stall_timer = None
        if not self._proposed:
            return
        stalled_s = self.driver.tracker.stalled_s()
        if stalled_s < STALL_TIMEOUT_S:
            loop = asyncio.get_running_loop()
            self._stall_timer = loop.call_later(STALL_TIMEOUT_S - stalled_s, self._check_progress)
            return
        lags = "; ".join(
            f"{self._name_of(lag.raft_id)} is {lag}"
            for lag in self.driver.tracker.without_newest_entry()
        )
        why = (
            f"the change does not reach a majority of the managers: {lags}; it may still take "
            "effect: check before you retry"
        )
        for proposed in self._proposed:
            fail_all(proposed.waiting, Unavailable, why)
            proposed.waiting.clear()

    def _name_of(self, raft_id: int) -> str:
        node = self._committed.manager(raft_id)
        return f"raft member {raft_id}" if node is None else node.shown_name

    def _publish(self, changes: tuple[Change, ...], state: ClusterState) -> None:
        self._committed = state
        step = _Step(Committed(changes=changes, state=state))
        self._last_step.next = step
        self._last_step = step
        for feed in self._feeds:
            feed.woken.set()

    def _not_leader_message(self) -> str:
        if self._leading_term:
            return "this manager has just been elected and accepts no changes yet: try again"
        if self.leader:
            return f"this manager is not the leader: raft member {self.leader} leads"
        return "the cluster has no leader: try again, or check that a majority of managers runs"


def _read[T](decode: Callable[[bytes], T], data: bytes, what: str) -> T:
    try:
        return decode(data)
    except ValueError as error:
        raise FatalStorageError(f"{what} cannot be read: {error}") from error


def _differences(old: ClusterState, new: ClusterState) -> tuple[Change, ...]:
    """Return the changes that turn one state into the other."""
    before: dict[tuple[type, str], Any] = {(type(o), o.id): o for o in old.everything()}
    after: dict[tuple[type, str], Any] = {(type(o), o.id): o for o in new.everything()}
    changes: list[Change] = [Deleted(o) for key, o in before.items() if key not in after]
    for key, item in after.items():
        if key not in before:
            changes.append(Created(item))
        elif before[key] != item:
            changes.append(Updated(item))
    return tuple(changes)
