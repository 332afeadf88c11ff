"""The duty that manages roles: when it runs, and which changes wake it."""

import asyncio

import pytest
from msgspec.structs import replace

from cluster.errors import Unavailable
from cluster.model.nodes.node import IssuedCertificate, ManagerStatus, Node
from cluster.model.units import Timestamp
from cluster.raft.entry import ConfState
from cluster.replication import role_manager
from cluster.replication.role_manager import RoleManager
from cluster.runtime.clock import SystemClock
from tests.support.memory_store import MemoryStore
from tools.support.builders import make_cluster, make_node

NOW = SystemClock().now()


class CountingGroup:
    """A consensus group of one that counts how often it is looked at."""

    def __init__(self) -> None:
        self.raft_id = 1
        self.tracker = self
        self.looks = 0
        self._conf = ConfState((1,))

    @property
    def conf(self) -> ConfState:
        return self._conf

    def reachable(self) -> frozenset[int]:
        self.looks += 1
        return frozenset(self._conf.members)

    def caught_up(self) -> frozenset[int]:
        return frozenset(self._conf.learners)

    async def change_members(self, conf: ConfState) -> None:
        self._conf = conf

    def transfer_leadership(self, to: int) -> None:
        raise AssertionError(f"nobody asked for {to} to lead")


class BusyStore(MemoryStore):
    """Refuses the first update, as while leadership goes over or too much is to be written."""

    is_busy = True

    async def update(self, work):
        if self.is_busy:
            self.is_busy = False
            raise Unavailable("too much is waiting to be committed")
        return await super().update(work)


async def until(condition) -> None:
    async with asyncio.timeout(60):
        while not condition():
            await asyncio.sleep(0.001)


LEADER = replace(
    make_node("leader", role="manager"),
    manager_status=ManagerStatus(raft_id=1, addr="10.0.0.1:2377"),
)


@pytest.fixture
def store() -> MemoryStore:
    return MemoryStore(replace(make_cluster(), last_raft_id=1), LEADER)


async def test_changes_of_workers_are_ignored(
    store: MemoryStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(role_manager, "IDLE_INTERVAL_S", 600.0)
    group = CountingGroup()
    async with asyncio.TaskGroup() as tasks:
        running = tasks.create_task(RoleManager(store, group).run())
        await until(lambda: group.looks == 1)
        for number in range(5):
            worker = make_node(f"w{number}")
            await store.update(lambda tx, worker=worker: tx.create(worker))
            await asyncio.sleep(0.01)
        assert group.looks == 1

        def promote(tx) -> None:
            node = tx.state.node("w3")
            spec = replace(node.spec, role="manager")
            tx.update(replace(node, spec=spec, manager_addr="10.0.0.9:2377"))

        await store.update(promote)
        await until(lambda: 2 in group.conf.voters)
        node = store.view().node("w3")
        assert isinstance(node, Node)
        assert node.role == "manager"
        running.cancel()


async def test_certificates_of_a_demoted_manager_are_revoked_until_they_expire() -> None:
    given = tuple(IssuedCertificate(digest=name, not_after=Timestamp(NOW + 5)) for name in "ab")
    other = replace(
        make_node("other", role="manager"),
        manager_status=ManagerStatus(raft_id=2, addr="10.0.0.2:2377"),
        certificates=given,
    )
    wanted = replace(other, spec=replace(other.spec, role="worker"))
    store = MemoryStore(replace(make_cluster(), last_raft_id=2), LEADER, wanted)
    async with asyncio.TaskGroup() as tasks:
        running = tasks.create_task(RoleManager(store, CountingGroup()).run())
        await until(lambda: store.view().node("other").role == "worker")
        running.cancel()
    cluster = store.view().cluster
    assert cluster is not None
    void = {removed.id: removed.until for removed in cluster.removed_nodes}
    assert void.keys() == {"a", "b"}
    assert min(void.values()) > NOW + 5


async def test_an_update_is_retried_while_the_store_is_busy() -> None:
    worker = replace(make_node("w1"), manager_addr="10.0.0.9:2377")
    wanted = replace(worker, spec=replace(worker.spec, role="manager"))
    store = BusyStore(replace(make_cluster(), last_raft_id=1), LEADER, wanted)
    group = CountingGroup()
    async with asyncio.TaskGroup() as tasks:
        running = tasks.create_task(RoleManager(store, group).run())
        await until(lambda: 2 in group.conf.voters)
        running.cancel()
