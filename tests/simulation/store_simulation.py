"""Simulates a group of replicated stores with clients, in virtual time, from one seed.

The driver and the store are the real ones, on a faulty network and faulty disks. The history of all
operations, reads and compare-and-sets, must be linearizable, and no acknowledged write may be lost.
Disks also fill up and slow down, clocks jump, and managers are told to end at any turn of the event
loop. A manager that was told to end, or whose disk has failed, must end.
`raft_simulation` runs the algorithm alone, which is faster, and checks its rules at each step.
"""

import asyncio
import contextlib
import dataclasses
import functools
import math
import random
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import msgspec

from cluster.daemon.roles.leader_duties import run_duties
from cluster.errors import (
    FailedPrecondition,
    FatalStorageError,
    NotFound,
    NotLeader,
    OutOfSequence,
    Unavailable,
)
from cluster.model.meta import Meta
from cluster.model.networks.network import Network, NetworkSpec
from cluster.model.units import Timestamp
from cluster.raft.core import RaftCore
from cluster.raft.entry import ConfState, Entry, HardState, Snapshot
from cluster.raft.messages import InstallSnapshot, Message
from cluster.raft.raft_config import RaftConfig
from cluster.raft.ready import Role
from cluster.replication.driver import Driver, DriverOptions
from cluster.replication.replicated_store import ReplicatedStore
from cluster.replication.storage import RaftStorage
from cluster.runtime.task_group import TaskGroup
from cluster.store.codec import decode_snapshot, encode_snapshot
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from cluster.system.durable_files import lacks_room
from tests.support.simulated_disk import Died, SimulatedDisk, simulated_disks
from tests.support.virtual_time import VirtualClock, VirtualLoop, jump
from tools.support.linearizability import Operation, Value, check

TICK_S = 0.1
LABEL = "value"
CLIENT_TIMEOUT_S = 5.0
END_TIMEOUT_S = 0.001  # to end takes turns of the loop, and no time
DUTY_KEY = "duty"
FIRST = Snapshot(1, 1)
FAULTS = (
    *("crash", "crash", "crash all", "cut off", "cut", "hand over"),
    *("end", "end all", "full disk", "failing disk", "slow disk", "clock", "pause"),
)


class SimulatedStorage(RaftStorage):
    """The storage of a member until its next crash, which may interrupt a write."""

    is_dead = False
    under_way: tuple[Any, ...] | None = None
    on_write: Callable[[], None]
    on_failure: Callable[[], None]

    def persist(
        self,
        entries: Sequence[Entry] = (),
        hard: HardState | None = None,
        snapshot: Snapshot | None = None,
    ) -> None:
        """Write a batch."""
        if not self.is_dead:
            self.under_way = None
            with self._watched():
                super().persist(entries, hard, snapshot)

    def save_snapshot(self, snapshot: Snapshot, data: bytes) -> None:
        """Write a snapshot's file."""
        if not self.is_dead:
            with self._watched(can_wait_for_room=True):
                super().save_snapshot(snapshot, data)

    @contextlib.contextmanager
    def _watched(self, *, can_wait_for_room: bool = False) -> Iterator[None]:
        self.on_write()
        try:
            yield
        except FatalStorageError as error:
            if not (can_wait_for_room and lacks_room(error)):
                self.on_failure()
            raise

    def die(self, disk: SimulatedDisk, rng: random.Random) -> None:
        """Crash, sometimes with a power failure; a part of the current write may be on disk."""
        disk.die_after(rng.randint(0, 4))
        with contextlib.suppress(Died, FatalStorageError):
            if self.under_way is not None and not self.is_dead:
                self.persist(*self.under_way)
        disk.restart(power_lost=rng.random() < 0.5)
        self.is_dead = True

    def close(self) -> None:
        """Close the files, unless the process has ended."""
        if not self.is_dead:
            if self.under_way is not None:  # its thread completes it
                with contextlib.suppress(FatalStorageError):
                    self.persist(*self.under_way)
            super().close()


class JumpingClock(VirtualClock):
    """The clock of a host, which may be set to any time."""

    offset_s = 0.0

    def now(self) -> Timestamp:
        return self.now_at(self.monotonic_s() + self.offset_s)


class SimulatedLoop(VirtualLoop):
    """An event loop in virtual time in which the work of other threads takes a random time."""

    def __init__(self, rng: random.Random, sync_s: float) -> None:
        super().__init__()
        self._rng = rng
        self._sync_s = sync_s
        self._free_at: dict[object, float] = {}
        self.owners: dict[object, Member] = {}  # of executors

    def run_in_executor(self, executor: Any, func: Any, *args: Any) -> Any:
        """Run `func` later; each executor does one thing at a time, in order."""
        future = self.create_future()
        storage = getattr(func, "__self__", None)
        if isinstance(storage, SimulatedStorage) and func == storage.persist:
            storage.under_way = args

        def finish() -> None:
            if future.cancelled():
                return
            try:
                future.set_result(func(*args))
            except Exception as error:  # raised in the awaiting caller
                future.set_exception(error)

        begins = max(self.time(), self._free_at.get(executor, 0.0))
        takes_s = self._rng.expovariate(1 / self._sync_s) + self.owners[executor].slowness_s
        ends = self._free_at[executor] = begins + takes_s
        self.call_at(ends, finish)
        return future


class Wire:
    """The `Peers` of a member until its next crash."""

    def __init__(self, world: StoreSimulation, member: Member) -> None:
        self._world = world
        self._member = member
        self._life = member.life

    def send(self, messages: Sequence[Message]) -> None:
        """Send messages, unless the member has crashed."""
        if self._member.life == self._life:
            for message in messages:
                self._world.transmit(message)


@dataclasses.dataclass
class Member:
    """One manager.

    Attributes:
        slowness_s: what each use of the disk takes longer.
        is_to_end: it is told to end soon after one of its next messages or writes.
    """

    id: int
    disk: SimulatedDisk
    clock: JumpingClock = dataclasses.field(default_factory=JumpingClock)
    slowness_s: float = 0.0
    is_to_end: bool = False
    life: int = 0
    running: asyncio.Task[None] | None = None
    storage: SimulatedStorage | None = None
    store: ReplicatedStore | None = None

    @property
    def alive(self) -> ReplicatedStore:
        """The running store.

        Raises:
            Unavailable: it is down.
        """
        if self.running is None or self.store is None:
            raise Unavailable("it is down")
        return self.store


class StoreSimulation:
    """A group with its clients; `play` runs it in a `SimulatedLoop`."""

    def __init__(self, seed: int) -> None:
        """Choose a group, its faults and its clients at random."""
        self.rng = rng = random.Random(f"store {seed}")
        self.count = rng.choice([3, 3, 5])
        self.loss = rng.choice([0.0, 0.02, 0.2])
        self.repeats = rng.choice([0.0, 0.1])
        self.delay_s = rng.choice([0.001, 0.01, 0.04])
        self.sync_s = rng.choice([0.001, 0.01, 0.04])
        self.skew = rng.choice([1.0, 1.0, 1.5])
        self.calm_s = rng.choice([0.5, 2.0, 5.0])  # between two faults
        self.down_s = rng.choice([0.3, 1.0, 3.0])
        self.clients = rng.choice([2, 4, 6])
        self.pause_s = rng.choice([0.05, 0.2])
        self.options = {
            "snapshot_entries": rng.choice([5, 20, 10_000]),
            "kept_entries": rng.choice([0, 5, 500]),
        }
        self.knobs = {
            "max_append_bytes": rng.choice([1, 1 << 20]),
            "max_inflight_messages": rng.choice([1, 256]),
        }
        self.keys = [f"key-{i}" for i in range(rng.choice([1, 3]))]
        tx = Transaction(ClusterState(), VirtualClock.now_at(0.0))
        for key in (*self.keys, DUTY_KEY):
            tx.create(Network(id=key, meta=Meta(), spec=NetworkSpec(name=key)))
        data = encode_snapshot(ClusterState().apply(tx.changes))
        voters = ConfState(tuple(range(1, self.count + 1)))
        first = Snapshot(FIRST.index, FIRST.term, voters)
        self.first = first, data
        self.segment_bytes = rng.choice([4096, 65536])
        self.members = {i: Member(i, SimulatedDisk(rng)) for i in range(1, self.count + 1)}
        self.cut: set[tuple[int, int]] = set()
        self.is_healing = False
        self.is_over = False
        self.seen: Counter[str] = Counter()
        self.history: list[Operation] = []
        self.failure: Exception | None = None
        self.group: asyncio.TaskGroup | None = None

    def play(self, duration_s: float = 20.0) -> None:
        """Run the group and check the history.

        Raises:
            AssertionError: a check failed.
        """
        loop = functools.partial(SimulatedLoop, self.rng, self.sync_s)
        with simulated_disks(self.rng), asyncio.Runner(loop_factory=loop) as runner:
            runner.get_loop().set_exception_handler(self._note_failure)
            with contextlib.suppress(asyncio.CancelledError):  # by `_expect_end`
                runner.run(self._run(duration_s))
        if self.failure is not None:
            raise self.failure
        wrong = check(self.history)
        assert not wrong, wrong
        assert self.is_over

    def _note_failure(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """Keep the first failure of a callback, which no caller awaits."""
        error = context.get("exception")
        if self.failure is None and (isinstance(error, AssertionError) or "handle" in context):
            self.failure = error

    async def _run(self, duration_s: float) -> None:
        async with asyncio.TaskGroup() as self.group:
            for member in self.members.values():
                place = member.disk.root / "raft"
                RaftStorage.create(place, *self.first, segment_bytes=self.segment_bytes).close()
                self.start(member)
            using = [self.group.create_task(self._use(f"c{i}")) for i in range(self.clients)]
            hurting = self.group.create_task(self._hurt())
            await asyncio.sleep(duration_s)
            for task in (*using, hurting):
                task.cancel()
            await self._heal()
            self.is_over = True
            for member in self.members.values():
                self.stop(member)

    # -- members -----------------------------------------------------------------------------

    def start(self, member: Member) -> None:
        """Start a member from what is on disk."""
        assert self.group is not None
        if member.running is not None or self.is_over:
            return
        member.life += 1
        try:
            storage = SimulatedStorage(member.disk.root / "raft", segment_bytes=self.segment_bytes)
        except FatalStorageError:
            if not member.disk.is_hurt:
                raise
            member.disk.restart(power_lost=False)
            self._soon(self.start, member)
            return
        member.storage = storage
        found = storage.recovered
        core = RaftCore(
            RaftConfig(id=member.id, election_ticks=8, **self.knobs),
            random.Random(self.rng.random()),
            found.snapshot,
            found.hard,
            list(found.entries),
        )
        tick_s = TICK_S * self.rng.uniform(1 / self.skew, self.skew)
        options = DriverOptions(tick_s=tick_s, **self.options)
        driver = Driver(core, storage, Wire(self, member), options)
        state = decode_snapshot(found.data)
        member.store = ReplicatedStore(driver, member.clock, state)
        loop = asyncio.get_running_loop()
        assert isinstance(loop, SimulatedLoop)
        loop.owners |= dict.fromkeys((driver._log_thread, driver._snapshot_thread), member)
        has_failed = asyncio.Event()
        running = member.running = self.group.create_task(self._manage(member.store, has_failed))
        running.add_done_callback(lambda _: self._ended(member, running))

        def on_failure() -> None:
            if has_failed.is_set():
                return
            has_failed.set()
            self.seen["disks failed"] += 1
            self._expect_end(running, "whose disk has failed")
            if self.rng.random() < 0.5:
                self._tell_to_end(running, self.rng.randrange(8))

        storage.on_write, storage.on_failure = lambda: self._maybe_end(member), on_failure

    async def _manage(self, store: ReplicatedStore, has_failed: asyncio.Event) -> None:
        """Run what the process of a manager runs: the store, and duties while it leads."""
        running = asyncio.current_task()
        assert running is not None
        try:
            async with TaskGroup() as group:
                group.create_task(store.run())
                group.create_task(
                    run_duties(store, lambda: [lambda: self._do_duty(store, running)])
                )
        except* FatalStorageError:
            if not has_failed.is_set():
                raise

    async def _do_duty(self, store: ReplicatedStore, running: asyncio.Task[None]) -> None:
        def work(tx: Transaction) -> None:
            found = tx.state.networks.get(DUTY_KEY)
            spec = msgspec.structs.replace(found.spec, labels={LABEL: str(found.meta.version)})
            tx.update(msgspec.structs.replace(found, spec=spec))

        async def write() -> None:
            while not self.is_healing:
                await asyncio.sleep(self.rng.expovariate(1 / self.pause_s))
                try:
                    await store.update(work)
                except NotLeader:
                    if not self.is_healing and self.rng.random() < 0.5:
                        self._tell_to_end(running, self.rng.randrange(4))
                    raise
                except Unavailable:
                    pass

        async with TaskGroup() as group:  # as in real duties, a failure takes some turns to rise
            group.create_task(write())

    def _maybe_end(self, member: Member) -> None:
        if member.is_to_end and member.running is not None and self.rng.random() < 0.3:
            member.is_to_end = False
            self._tell_to_end(member.running, self.rng.randrange(8))

    def _tell_to_end(self, running: asyncio.Task[None], turns: int) -> None:
        """Cancel a manager once, as SIGTERM does, after some turns of the event loop."""
        if turns:
            running.get_loop().call_soon(self._tell_to_end, running, turns - 1)
        elif running.cancel():
            self.seen["told to end"] += 1
            self._expect_end(running, "that was told to end")

    @staticmethod
    def _expect_end(running: asyncio.Task[None], which: str) -> None:
        def check_ended(rounds: int) -> None:
            if rounds:  # a pause may use up one
                running.get_loop().call_later(END_TIMEOUT_S, check_ended, rounds - 1)
            elif not running.done():
                for task in asyncio.all_tasks():  # or the run would not end either
                    task.cancel()
                raise AssertionError(f"a manager {which} goes on")

        check_ended(2)

    def _ended(self, member: Member, running: asyncio.Task[None]) -> None:
        if member.running is running:
            self._crash(member)  # all that it had is gone, and the power may fail too

    def stop(self, member: Member) -> None:
        """Crash a member immediately, even during a write."""
        if member.running is None or member.storage is None:
            return
        member.running.cancel()
        self._expect_end(member.running, "that has crashed")
        member.running = None
        member.life += 1
        member.storage.die(member.disk, self.rng)

    async def _hurt(self) -> None:
        while True:
            await asyncio.sleep(self.rng.expovariate(1 / self.calm_s))
            leaders = [m for m in self.members.values() if m.running and m.alive.is_leader]
            victim = self.rng.choice(leaders or list(self.members.values()))
            if self.rng.random() < 0.5:
                victim = self.rng.choice(list(self.members.values()))
            fault = self.rng.choice(FAULTS)
            self.seen[fault] += 1
            match fault:
                case "crash":
                    self._crash(victim)
                case "crash all":
                    for member in self.members.values():
                        self._crash(member)
                case "cut off":
                    others = [other for other in self.members if other != victim.id]
                    self.cut |= {(victim.id, other) for other in others}
                    if self.rng.random() < 0.7:
                        self.cut |= {(other, victim.id) for other in others}
                    self._soon(self.cut.clear)
                case "cut":
                    self.cut.add((victim.id, self.rng.choice(list(self.members))))
                    self._soon(self.cut.clear)
                case "hand over" if victim.running and victim.alive.driver.soft.role is Role.LEADER:
                    others = [other for other in self.members if other != victim.id]
                    with contextlib.suppress(FailedPrecondition):  # one is under way
                        victim.alive.driver.transfer_leadership(self.rng.choice(others))
                case _:
                    self._hurt_host(fault, victim)

    def _hurt_host(self, fault: str, victim: Member) -> None:
        match fault:
            case "end":
                victim.is_to_end = True
            case "end all":
                for member in self.members.values():
                    if member.running is not None:
                        self._tell_to_end(member.running, self.rng.randrange(8))
            case "full disk":
                self._fill(victim)
            case "failing disk":
                victim.disk.sync_fails = 0.2
                self._soon(setattr, victim.disk, "sync_fails", 0.0)
            case "slow disk":
                victim.slowness_s = self.rng.choice([0.3, 1.5, 5.0, 12.0])
                self._soon(setattr, victim, "slowness_s", 0.0, times=3)
            case "clock":
                by_s = self.rng.choice([1, 3600, 100 * 86400])
                victim.clock.offset_s += self.rng.choice([-by_s, by_s])
            case "pause":  # of all hosts: the clock of their timers jumps
                jump(self.rng.choice([0.5, 3.0]))

    def _fill(self, member: Member) -> None:
        member.disk.is_full = True
        self._soon(setattr, member.disk, "is_full", False, times=3)

    def _crash(self, member: Member) -> None:
        if member.running is None:
            return
        self.stop(member)
        self._soon(self.start, member)
        for other in self.members.values():  # some learn of it late, when it runs again
            if other.running is not None:
                self._soon(other.alive.driver.report_refused, member.id)

    def _soon(self, action: Callable[..., object], *args: object, times: int = 1) -> None:
        delay_s = times * self.rng.expovariate(1 / self.down_s)
        asyncio.get_running_loop().call_later(delay_s, action, *args)

    async def _heal(self) -> None:
        """End all faults: the group must agree, and have every acknowledged write."""
        self.is_healing = True
        self.cut.clear()
        members = list(self.members.values())
        for member in members:
            member.disk.is_full, member.disk.sync_fails = False, 0.0
            member.slowness_s, member.is_to_end = 0.0, False
        await asyncio.sleep(TICK_S)  # for those that are ending
        for member in members:
            self.start(member)
        async with asyncio.timeout(120):
            for key in self.keys:
                await self._until_read(members[0], key)
            while len({encode_snapshot(member.alive.view()) for member in members}) > 1:
                await asyncio.sleep(TICK_S)

    async def _until_read(self, member: Member, key: str) -> None:
        while await self._read("end", member, key) is None:
            await asyncio.sleep(TICK_S)

    # -- network -----------------------------------------------------------------------------

    def transmit(self, message: Message) -> None:
        """Send a message, which may be lost, repeated or reordered."""
        loop = asyncio.get_running_loop()
        if isinstance(message, InstallSnapshot):
            assert self.group is not None
            self.group.create_task(self._transfer(message))
            return
        if self._is_lost(message.sender, message.to):
            return
        for _ in range(1 + (self.rng.random() < self.repeats)):
            loop.call_later(self.rng.expovariate(1 / self.delay_s), self._deliver, message)

    def _is_lost(self, sender: int, to: int) -> bool:
        if self.is_healing:
            return False
        return (sender, to) in self.cut or self.rng.random() < self.loss

    def _deliver(self, message: Message) -> None:
        member = self.members[message.to]
        if member.running is not None:
            member.alive.driver.step(message)
            self._maybe_end(member)

    async def _transfer(self, message: InstallSnapshot) -> None:
        sender, to = self.members[message.sender], self.members[message.to]
        life, delivered = sender.life, False
        try:
            assert sender.store is not None
            data = await sender.alive.driver.load_snapshot(message.snapshot)
            await self._travel(message.sender, message.to)
            if not self.is_healing and self.rng.random() < 0.1:
                self._fill(to)
            await to.alive.driver.receive_snapshot(message, data)
            delivered = True
        except Unavailable:
            pass
        if sender.running is not None and sender.life == life:
            sender.alive.driver.report_snapshot(message.to, delivered=delivered)

    async def _travel(self, sender: int, to: int) -> None:
        await asyncio.sleep(self.rng.expovariate(1 / self.delay_s))
        if sender != to and self._is_lost(sender, to):
            raise Unavailable("lost")

    # -- clients -----------------------------------------------------------------------------

    async def _use(self, client: str) -> None:
        known: dict[str, tuple[int, Value]] = {}
        number = 0
        while True:
            await asyncio.sleep(self.rng.expovariate(1 / self.pause_s))
            member = self.rng.choice(list(self.members.values()))
            key = self.rng.choice(self.keys)
            if key not in known or self.rng.random() < 0.4:
                found = await self._read(client, member, key)
                if found is not None:
                    known[key] = found
                continue
            number += 1
            await self._write(client, member, key, known.pop(key), f"{client}.{number}")

    async def _read(self, client: str, member: Member, key: str) -> tuple[int, Value] | None:
        loop = asyncio.get_running_loop()
        called = loop.time()
        try:
            async with asyncio.timeout(CLIENT_TIMEOUT_S):
                state = await self._current(member)
        except TimeoutError, Unavailable:
            return None
        found = state.networks.get(key)
        value = (found.spec.labels or {}).get(LABEL)
        self.history.append(Operation(key, called, loop.time(), value, client=client))
        return found.meta.version, value

    async def _current(self, member: Member) -> ClusterState:
        """Read as a manager's API does: apply the log up to the leader's read index first."""
        store = member.alive
        if store.is_leader:
            return await store.read_barrier()
        leader = self._leader_as_known_by(store)
        await self._travel(member.id, leader.id)
        index = await leader.alive.driver.read_barrier()
        await self._travel(leader.id, member.id)
        await store.driver.wait_applied(index)
        return store.view()

    async def _write(
        self, client: str, member: Member, key: str, seen: tuple[int, Value], value: str
    ) -> None:
        loop = asyncio.get_running_loop()
        version, expected = seen
        called = loop.time()

        def work(tx: Transaction) -> None:
            found = tx.state.networks.get(key)
            if found is None:
                raise NotFound(key)
            spec = msgspec.structs.replace(found.spec, labels={LABEL: value})
            tx.update(msgspec.structs.replace(found, spec=spec), expected_version=version)

        outcome, returned = "unknown", math.inf
        try:
            async with asyncio.timeout(CLIENT_TIMEOUT_S):
                await self._update(member, work)
                outcome, returned = "done", loop.time()
        except OutOfSequence:
            outcome, returned = "refused", loop.time()
        except TimeoutError, Unavailable:
            pass
        finally:  # also when the client is cancelled
            self.history.append(
                Operation(key, called, returned, expected, value, outcome, client)  # type: ignore[arg-type]
            )

    async def _update(self, member: Member, work: Callable[[Transaction], None]) -> None:
        store = member.alive
        if store.is_leader:
            await store.update(work)
            return
        leader = self._leader_as_known_by(store)
        await self._travel(member.id, leader.id)
        await leader.alive.update(work)
        await self._travel(leader.id, member.id)

    def _leader_as_known_by(self, store: ReplicatedStore) -> Member:
        leader = self.members.get(store.leader)
        if leader is None:
            raise NotLeader("the leader is unknown")
        return leader
