"""Runs all reconcilers on the leader: the loop from a change of the state to the next one.

A reconciler (`Reconciler`) is a pure function from the state and a key to a plan. The
controller keeps a queue of keys, each at most once, and works in turns. A turn reconciles the keys
that are due and commits all their plans as one log entry. Changes that a plan makes queue further
keys, which are reconciled in the same turn. So a new service becomes assigned tasks with a single
log entry and a single sync of the disk, although its reconcilers do not know each other.

Reconcilers run outside the event loop, one call at a time (`cluster.runtime.computation`), as a
single plan may take long. Other updates wait during a turn, so that it sees one state. For their
sake it ends early after `MAX_TURN_S` or `MAX_CHANGES_A_TURN`. A reconciler may also split a plan
into parts, by returning changes with a `wake_at` that is already due. Its next part waits for the
next turn, so that the other reconcilers first complete the objects of this part. That keeps the log
small, as an object is written once for every turn that changes it. The decisions for one service
are then in several log entries, in the same order. A turn longer than `LONG_TURN_S` is followed by
a pause of the same length, in which others can work.

The caller must

* run a new controller for every term of leadership, and cancel it when the term ends;
* pass reconcilers that keep all their results in the state, as nothing else survives the term;
* pass them in the order in which work flows, from services to tasks to nodes.

The controller guarantees that

* every key of every reconciler is reconciled once at the start of a term, then after each change
  that concerns it, and at the `wake_at` of its last plan;
* a plan is committed as a whole or not at all, on the state it was made for;
* a key whose reconciler raises, or whose plan the store refuses, is retried with a growing pause,
  and does not keep other keys from being reconciled;
* nothing is committed after this manager has lost its leadership: `run` ends with `NotLeader`.
"""

import asyncio
import functools
from collections.abc import Iterable, Sequence
from typing import Protocol

from msgspec.structs import replace

from cluster.commands.access.preview_tokens import narrowed
from cluster.commands.access.token_quota import WRITES_OF_A_TASK, encoded_bytes
from cluster.control.work_queue import WorkQueue
from cluster.errors import ClusterError, NotLeader, Unavailable
from cluster.model.ids import NewId
from cluster.model.stack import stack_of
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.token import DeployToken
from cluster.model.units import SECOND_NS, Timestamp, after
from cluster.orchestrator.restart_policy import ended_by_itself
from cluster.rpc.write_limit import WriteLimit
from cluster.runtime.clock import Clock, pause_ns
from cluster.runtime.computation import compute
from cluster.runtime.log import log
from cluster.runtime.task_group import TaskGroup, wait_at_most
from cluster.store.change import Change, ChangePlan, Created, Deleted, Updated
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore, Committed, Subscription, Transaction

MAX_CHANGES_A_TURN = 1000
"""Keeps a log entry near a megabyte."""

MAX_TURN_S = 0.1
"""Other updates wait while a turn runs."""

MIN_WAIT_NS = SECOND_NS // 10
"""The least time until a key is reconciled again if its last plan was empty."""

LONG_TURN_S = 0.02
"""A longer turn is followed by a pause of the same length. Otherwise thousands of status reports,
each of which reconciles a whole service, would keep the leader from handling heartbeats.
"""

MAX_PAUSE_S = 2.0
"""A turn that seems longer was interrupted, as the process was stopped."""

LONGEST_SLEEP_S = 10.0
"""A sleep does not notice that the wall clock is set, or that the host was suspended."""

SET_BACK_NS = 60 * SECOND_NS
"""All keys are reconciled when the clock has gone back by more."""

Key = tuple[int, str]  # which reconciler, which of its keys


class Reconciler(Protocol):
    """A pure function from the state and a key to a plan.

    A change only determines which keys are reconciled. Reconciling a key twice in a row returns an
    empty plan the second time. The documents show the first line of an implementation's docstring.
    """

    @property
    def name(self) -> str:
        """A constant name for logs."""

    @property
    def writes(self) -> frozenset[str]:
        """The members of stored objects that its plans change, such as "Task.status"."""

    def keys_of(self, change: Change, state: ClusterState) -> Iterable[str]:
        """Return the keys that a change concerns; `state` is the one after the change."""

    def all_keys(self, state: ClusterState) -> Iterable[str]:
        """Return every key; a new leader starts with these."""

    def reconcile(self, state: ClusterState, key: str, now: Timestamp, new_id: NewId) -> ChangePlan:
        """Return the changes that bring the objects of `key` closer to their desired state."""


class _Turn:
    """The keys of one transaction."""

    def __init__(self) -> None:
        self.taken: list[Key] = []
        self.done: list[Key] = []  # those whose reconciler returned a plan
        self.unfinished: dict[Key, None] = {}  # those whose plan is made in parts, in order
        self.took_s = 0.0


class Controller:
    """Runs reconcilers until it is cancelled or this manager loses its leadership."""

    def __init__(
        self, store: ClusterStore, reconcilers: Sequence[Reconciler], clock: Clock, new_id: NewId
    ) -> None:
        """Run `reconcilers`, in the order in which work flows; this manager must lead."""
        self._store = store
        self._reconcilers = reconcilers
        self._clock = clock
        self._new_id = new_id
        self._queue: WorkQueue[Key] = WorkQueue()
        self._failures: dict[Key, int] = {}
        self._alone: set[Key] = set()  # keys of a refused turn, which get one turn each
        self._own_changes: dict[int, Change] = {}  # of the last turn, by `id`
        self._unseen: list[Committed] = []  # changes of others whose keys are not queued yet
        self._restarts = WriteLimit()
        self._woken = asyncio.Event()
        self._looked_at = Timestamp(0)

    async def run(self) -> None:
        """Reconcile every key once, then those that a change concerns or that become due.

        Raises:
            NotLeader: this manager may not write any more.
        """
        async with self._store.subscribe() as feed:
            await compute(lambda: self._wake_all(feed.start))
            async with TaskGroup() as group:
                group.create_task(self._follow(feed))
                group.create_task(self._work())

    def _wake_all(self, state: ClusterState) -> None:
        for number, reconciler in enumerate(self._reconcilers):
            for key in reconciler.all_keys(state):
                self._queue.add((number, key))

    async def _follow(self, feed: Subscription) -> None:
        """Collect changes for `_work`, which alone uses the queue and the reconcilers."""
        async for committed in feed:
            own = self._own_changes  # a turn queues the keys of its own
            if changes := tuple(one for one in committed.changes if id(one) not in own):
                self._unseen.append(Committed(changes=changes, state=committed.state))
            self._woken.set()

    def _wake_each(self, unseen: Iterable[Committed]) -> None:
        for committed in unseen:
            for change in committed.changes:
                self._wake(change, committed.state)

    def _wake(self, change: Change, state: ClusterState) -> None:
        for number, reconciler in enumerate(self._reconcilers):
            try:
                keys = list(reconciler.keys_of(change, state))
            except Exception:  # an error in one object must not block the others
                log.exception("reconciler failed", reconciler=reconciler.name)
                continue
            for key in keys:
                self._queue.add((number, key))

    async def _work(self) -> None:
        while True:
            await self._wait_for_work()
            turn = _Turn()
            try:
                await self._store.compute_update(functools.partial(self._take_turn, turn))
            except NotLeader:
                raise
            except Unavailable as error:
                self._own_changes = {}  # they may still be committed
                log.warning("cannot write to the store, retrying", error=str(error))
                for entry in turn.taken:
                    self._retry_later(entry)
            except ClusterError:
                log.exception("plan rejected", keys=[key for _, key in turn.taken])
                self._single_out(turn)
            else:
                self._alone.difference_update(turn.taken)
                for entry in turn.done:
                    self._failures.pop(entry, None)
                for entry in turn.unfinished:
                    self._queue.add(entry)
            if turn.took_s > LONG_TURN_S:
                await asyncio.sleep(min(turn.took_s, MAX_PAUSE_S))

    def _single_out(self, turn: _Turn) -> None:
        """Retry the keys of a refused turn one by one, to find the one whose plan is refused."""
        if len(turn.taken) == 1:
            self._retry_later(turn.taken[0])
            return
        for entry in turn.taken:
            self._alone.add(entry)
            self._queue.add(entry)

    def _take_turn(self, turn: _Turn, tx: Transaction) -> None:
        began_s = self._clock.monotonic_s()
        try:
            self._reconcile_due(turn, tx, end_s=began_s + MAX_TURN_S)
        finally:
            turn.took_s = self._clock.monotonic_s() - began_s
        self._own_changes = {id(change): change for change in tx.changes}

    def _reconcile_due(self, turn: _Turn, tx: Transaction, *, end_s: float) -> None:
        """Reconcile due keys in `tx` until none is left or a limit of the turn is reached.

        A key in `_alone` shares its turn with no other key.
        """
        while len(tx.changes) < MAX_CHANGES_A_TURN and self._clock.monotonic_s() < end_s:
            entry = self._queue.pop(tx.now)
            if entry is None:
                return
            if entry in turn.unfinished:
                continue  # woken by its own changes; it continues in the next turn
            if entry in self._alone and turn.taken:
                self._queue.put_back(entry)  # the next turn begins with it
                return
            turn.taken.append(entry)
            if (plan := self._reconcile(tx, entry)) is not None:
                tx.carry_out(plan)
                turn.done.append(entry)
                for change in _changes_of(plan):
                    self._wake(change, tx.state)
                self._schedule_next(turn, entry, plan, tx.now)
            if entry in self._alone:
                return

    def _schedule_next(self, turn: _Turn, entry: Key, plan: ChangePlan, now: Timestamp) -> None:
        if plan.wake_at is None:
            return
        if plan.is_empty:  # at once would be a busy loop
            self._queue.add_at(entry, max(plan.wake_at, after(now, MIN_WAIT_NS)))
        elif plan.wake_at <= now:
            turn.unfinished[entry] = None
        else:
            self._queue.add_at(entry, plan.wake_at)

    def _reconcile(self, tx: Transaction, entry: Key) -> ChangePlan | None:
        number, key = entry
        reconciler = self._reconcilers[number]
        try:
            plan = reconciler.reconcile(tx.state, key, tx.now, self._new_id)
            now_s = self._clock.monotonic_s()
            return with_limited_restarts(plan, tx.state, self._restarts, tx.now, now_s)
        except Exception:  # an error in one object must not block the others
            log.exception("reconciler failed", reconciler=reconciler.name, key=key)
            self._retry_later(entry)
            return None

    def _retry_later(self, entry: Key) -> None:
        failures = self._failures[entry] = self._failures.get(entry, 0) + 1
        self._queue.add_at(entry, after(self._clock.now(), pause_ns(failures)))

    async def _wait_for_work(self) -> None:
        """Return when a key is due."""
        while True:
            self._woken.clear()
            if unseen := self._unseen:
                self._unseen = []
                await compute(functools.partial(self._wake_each, unseen))
            before = self._looked_at
            now = self._clock.now()
            self._looked_at = now
            if now < before - SET_BACK_NS:  # the times in the queue may be years away now
                await compute(lambda: self._wake_all(self._store.view()))
            due = self._queue.next_due()
            if due is not None and due <= now:
                return
            pause_s = None if due is None else min(LONGEST_SLEEP_S, (due - now) / SECOND_NS)
            await wait_at_most(pause_s, self._woken.wait())


def with_limited_restarts(
    plan: ChangePlan, state: ClusterState, rates: WriteLimit, now: Timestamp, monotonic_s: float
) -> ChangePlan:
    """Charge the restarts of a plan to `rates`, and let those beyond the limit start later.

    This concerns only the stacks of deploy tokens. A container that fails again and again writes to
    the log without any request, so the token's quota would not limit it. Updates and replacements
    of lost tasks never wait.
    """
    if not plan.create or not state.tokens:
        return plan
    tasks = (one for one in plan.update if isinstance(one, Task))
    ended = {(task.place, task.spec_version) for task in tasks if ended_by_itself(task)}
    created = list(plan.create)
    for number, task in enumerate(plan.create):
        if not isinstance(task, Task):
            continue
        is_restart = task.restarts or (task.place, task.spec_version) in ended
        token = _paying_token(state, task) if is_restart else None
        if token is None:
            continue
        wait_s = rates.wait_s(token.id, monotonic_s)
        rates.record(token.id, WRITES_OF_A_TASK * encoded_bytes(task), monotonic_s)
        due = after(now, int(wait_s * SECOND_NS))
        if wait_s and due > task.start_after:
            log.warning("too many restarts, delaying", token=token.name, task=task.name)
            created[number] = replace(task, desired_state=TaskState.READY, start_after=due)
            plan = replace(plan, wake_at=min(due, plan.wake_at or due))
    return replace(plan, create=tuple(created))


def _paying_token(state: ClusterState, task: Task) -> DeployToken | None:
    """Return the narrowest deploy token that covers a task's stack, None if none covers it.

    A token for all stacks must not make them wait for each other. The narrowest token is the one
    whose shortest pattern of stack names is the longest.
    """
    stack = stack_of(task.service_labels)
    covering = (token for token in state.tokens if narrowed(token, state).covers(stack))
    return max(covering, key=lambda token: min(map(len, token.stacks)), default=None)


def _changes_of(plan: ChangePlan) -> tuple[Change, ...]:
    return *map(Deleted, plan.delete), *map(Updated, plan.update), *map(Created, plan.create)
