"""Raft members in one process, with real disks and event loops; links can be cut."""

import asyncio
import random
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

from cluster.errors import NotLeader
from cluster.model.meta import Meta
from cluster.model.networks.network import Network, NetworkSpec
from cluster.raft.core import RaftCore
from cluster.raft.entry import ConfState, Snapshot
from cluster.raft.messages import InstallSnapshot, Message
from cluster.raft.raft_config import RaftConfig
from cluster.replication.driver import Driver, DriverOptions
from cluster.replication.replicated_store import ReplicatedStore
from cluster.replication.storage import RaftStorage
from cluster.store.codec import decode_snapshot, encode_snapshot
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from tests.support.manual_clock import ManualClock

SEGMENT_BYTES = 1 << 16
FAST = DriverOptions(tick_s=0.005, snapshot_entries=20, kept_entries=5)
STEADY = DriverOptions(tick_s=0.1, snapshot_entries=20, kept_entries=5)
"""For tests whose leader must stay, even if the disk is slow for a while."""

LIMIT_S = 120


class Wire:
    """The `Peers` of one member."""

    def __init__(self, group: RaftGroup, sender: int) -> None:
        self.group = group
        self.sender = sender

    def send(self, messages: Sequence[Message]) -> None:
        for message in messages:
            asyncio.get_running_loop().call_soon(self.group.deliver, message)


class RaftGroup:
    def __init__(self, directory: Path, count: int, options: DriverOptions) -> None:
        self.directory = directory
        self.options = options
        self.ids = range(1, count + 1)
        self.stores: dict[int, ReplicatedStore] = {}
        self.drivers: dict[int, Driver] = {}
        self.running: dict[int, asyncio.Task[None]] = {}
        self.cut_off: set[int] = set()
        self.tasks: asyncio.TaskGroup | None = None
        start = Snapshot(1, 1, ConfState(tuple(self.ids)))
        for raft_id in self.ids:
            RaftStorage.create(
                directory / str(raft_id),
                start,
                encode_snapshot(ClusterState()),
                segment_bytes=SEGMENT_BYTES,
            ).close()

    def start(self, raft_id: int) -> None:
        assert self.tasks is not None
        storage = RaftStorage(self.directory / str(raft_id), segment_bytes=SEGMENT_BYTES)
        found = storage.recovered
        rng = random.Random(raft_id)
        core = RaftCore(RaftConfig(id=raft_id), rng, found.snapshot, found.hard, found.entries)
        driver = Driver(core, storage, Wire(self, raft_id), self.options)
        store = ReplicatedStore(driver, ManualClock(), decode_snapshot(found.data))
        self.drivers[raft_id], self.stores[raft_id] = driver, store
        self.running[raft_id] = self.tasks.create_task(store.run())

    async def stop(self, raft_id: int) -> None:
        task = self.running.pop(raft_id)
        task.cancel()
        await asyncio.wait([task])

    def deliver(self, message: Message) -> None:
        if message.to not in self.running or {message.sender, message.to} & self.cut_off:
            if isinstance(message, InstallSnapshot):
                self.drivers[message.sender].report_snapshot(message.to, delivered=False)
        elif isinstance(message, InstallSnapshot):
            assert self.tasks is not None
            self.tasks.create_task(self.transfer(message))
        else:
            self.drivers[message.to].step(message)

    async def transfer(self, message: InstallSnapshot) -> None:
        sender = self.drivers[message.sender]
        data = await sender.load_snapshot(message.snapshot)
        await self.drivers[message.to].receive_snapshot(message, data)
        sender.report_snapshot(message.to, delivered=True)

    async def leader(self) -> ReplicatedStore:
        """Return the store of a leader that is not cut off, once there is one."""
        async with asyncio.timeout(LIMIT_S):
            while True:
                for raft_id in self.running:
                    if self.stores[raft_id].is_leader and raft_id not in self.cut_off:
                        return self.stores[raft_id]
                await asyncio.sleep(0.005)

    async def update[T](self, work: Callable[[Transaction], T]) -> T:
        """Update on the leader, and retry if leadership has changed: `work` may take effect twice.

        As ticks are short, a short pause of the disk or the machine is enough for that.
        """
        while True:
            try:
                return await (await self.leader()).update(work)
            except NotLeader:
                continue

    def id_of(self, store: ReplicatedStore) -> int:
        return next(raft_id for raft_id, other in self.stores.items() if other is store)

    async def agree(self, revision: int) -> None:
        async with asyncio.timeout(LIMIT_S):
            while any(s.view().revision < revision for s in self.stores.values()):
                await asyncio.sleep(0.005)


@asynccontextmanager
async def running_group(
    directory: Path, count: int, options: DriverOptions = FAST
) -> AsyncIterator[RaftGroup]:
    group = RaftGroup(directory, count, options)
    async with asyncio.TaskGroup() as tasks:
        group.tasks = tasks
        for raft_id in group.ids:
            group.start(raft_id)
        yield group
        for raft_id in list(group.running):
            await group.stop(raft_id)


def network(name: str) -> Network:
    return Network(id=f"id-{name}", meta=Meta(), spec=NetworkSpec(name=name))


def create(name: str):
    def work(tx: Transaction) -> str:
        tx.create(network(name))
        return name

    return work


def names(state: ClusterState) -> list[str]:
    return [item.spec.name for item in state.networks]
