"""A manager that continues alone starts a new generation, and former managers are excluded."""

from __future__ import annotations

import asyncio
import random
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.api.local_node import InitRequest
from cluster.ca.credentials import NodeCredentials
from cluster.ca.node_lock import NodeLock
from cluster.clock import SystemClock
from cluster.daemon.addresses import NodeAddresses
from cluster.daemon.cluster_init import join_cluster
from cluster.daemon.config import DaemonConfig
from cluster.daemon.manager_role import ManagerRole
from cluster.daemon.membership_files import settled, write_alone, write_member
from cluster.daemon.process import new_id
from cluster.daemon.state_dir import Membership, StateDir
from cluster.daemon.worker_role import RoleContext
from cluster.errors import FailedPrecondition, NotLeader, Unavailable
from cluster.model.generation import generation_of
from cluster.model.ids import NetworkId
from cluster.model.meta import Meta
from cluster.model.network import Network, NetworkSpec
from cluster.model.node import NodeDescription
from cluster.rpc import methods
from cluster.rpc.messages import SessionRequest
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from tests.support.free_port import free_port
from tests.support.new_cluster import new_cluster


class Host:
    """A manager without an engine, which can be ended and started again."""

    def __init__(
        self,
        folder: Path,
        membership: Membership,
        credentials: NodeCredentials,
        initial: ClusterState | None = None,
    ) -> None:
        self.state_dir = StateDir(folder)
        self.state_dir.root.mkdir()
        self.lock = NodeLock(folder)
        self.credentials = credentials
        self.is_superseded = asyncio.Event()
        write_member(self.state_dir, self.lock, membership, credentials, initial)

    async def start(self, group: asyncio.TaskGroup) -> None:
        self.manager = ManagerRole(
            RoleContext(
                config=DaemonConfig(socket=self.state_dir.root / "none"),
                state_dir=self.state_dir,
                lock=self.lock,
                clock=SystemClock(),
                rng=random.Random(1),
                new_id=new_id,
            ),
            settled(self.state_dir, self.lock),
            self.credentials,
            save_credentials=self.is_superseded.wait,  # never asked
            on_superseded=self.is_superseded.set,
        )
        self._running = group.create_task(self.manager.run())
        await self.manager.listening.wait()

    async def end(self) -> None:
        self._running.cancel()
        await asyncio.wait([self._running])

    async def write(self, name: str) -> None:
        await self.manager.store.wait_leader()
        network = Network(id=NetworkId(name), meta=Meta(), spec=NetworkSpec(name=name))
        await self.manager.store.update(lambda tx: tx.create(network))

    def continue_alone(self, *, deposes: bool = False) -> None:
        found = self.state_dir.load()
        assert found is not None
        request = InitRequest(force_new_cluster=True, depose_managers=deposes)
        write_alone(self.state_dir, self.lock, SystemClock(), found, request)

    def holds(self, name: str) -> bool:
        return self.manager.store.view().network(NetworkId(name)) is not None


async def joined(folder: Path, first: Membership, token: str) -> Host:
    port = free_port()
    membership, credentials = await join_cluster(
        first.managers,
        token,
        "active",
        NodeAddresses(f"127.0.0.1:{port}", "127.0.0.1", f"127.0.0.1:{port}"),
    )
    return Host(folder, membership, credentials)


async def until(condition) -> None:
    while not condition():
        await asyncio.sleep(0.02)


async def test_a_manager_that_was_demoted_just_now_continues_until_it_is_notified(
    tmp_path: Path,
) -> None:
    membership, credentials, state = new_cluster(free_port())
    assert state.cluster is not None
    async with asyncio.timeout(60), asyncio.TaskGroup() as group:
        first = Host(tmp_path / "first", membership, credentials, state)
        await first.start(group)
        second = await joined(tmp_path / "second", membership, state.cluster.manager_token)
        await second.start(group)
        await until(lambda: len(first.manager.raft.conf.voters) == 2)
        await second.manager.ensure_current()
        node_id = second.credentials.identity.node_id
        store = first.manager.store

        def demote(tx: Transaction) -> None:
            node = tx.state.node(node_id)
            assert node is not None
            tx.update(replace(node, spec=replace(node.spec, role="worker")))

        await store.update(demote)
        await until(lambda: [node.role for node in store.view().nodes].count("manager") == 1)
        with pytest.raises(NotLeader):  # an error that would not end its roles
            await second.manager.ensure_current()
        for host in (second, first):
            await host.end()


async def test_managers_of_an_older_generation_neither_depose_nor_join_the_new_one(
    tmp_path: Path,
) -> None:
    membership, credentials, state = new_cluster(free_port())
    assert state.cluster is not None
    token = state.cluster.manager_token
    async with asyncio.timeout(60), asyncio.TaskGroup() as group, AsyncExitStack() as stack:
        first = Host(tmp_path / "first", membership, credentials, state)
        await first.start(group)
        hosts = [first]
        for name in ("second", "third"):
            host = await joined(tmp_path / name, membership, token)
            await host.start(group)
            hosts.append(host)
            await until(lambda: len(first.manager.raft.conf.voters) == len(hosts))
        await first.write("before")
        for host in hosts:
            stack.push_async_callback(host.end)
        alone, *lost = hosts[1], hosts[0], hosts[2]
        await until(lambda: alone.holds("before"))
        for host in hosts:
            with pytest.raises(FailedPrecondition, match="--depose-managers"):
                await host.manager.check_majority_lost()

        for host in lost:
            await host.end()
        await alone.manager.check_majority_lost()
        await alone.end()
        found = alone.state_dir.load()
        assert found is not None
        now_alone = write_alone(
            alone.state_dir, alone.lock, SystemClock(), found, InitRequest(force_new_cluster=True)
        )
        assert generation_of(now_alone.raft_id) > generation_of(found.raft_id) == 0
        await alone.start(group)
        await alone.write("after")

        for host in lost:
            await host.start(group)
        remaining = set(lost)
        while remaining:  # each hears it when it turns to the one that they know as a member
            for host in [one for one in remaining if one.is_superseded.is_set()]:
                await host.end()
                remaining.remove(host)
            await asyncio.sleep(0.02)
        await alone.write("later")
        assert all(alone.holds(name) for name in ("before", "after", "later"))
        assert alone.manager.raft.conf.members == (now_alone.raft_id,)
        assert not any(host.holds("after") for host in lost)
        assert not alone.is_superseded.is_set()


async def test_managers_that_went_on_stay_until_a_person_deposes_them(tmp_path: Path) -> None:
    membership, credentials, state = new_cluster(free_port())
    assert state.cluster is not None
    async with asyncio.timeout(120), asyncio.TaskGroup() as group, AsyncExitStack() as stack:
        first = Host(tmp_path / "first", membership, credentials, state)
        await first.start(group)
        hosts = [first]
        for name in ("second", "third"):
            hosts.append(await joined(tmp_path / name, membership, state.cluster.manager_token))
            await hosts[-1].start(group)
            await until(lambda: len(first.manager.raft.conf.voters) == len(hosts))
        for host in hosts:
            stack.push_async_callback(host.end)
        _, second, alone = hosts
        await alone.end()
        await first.write("without it")
        for _ in range(2):  # a repeated command changes nothing
            alone.continue_alone()
        await alone.start(group)

        await until(lambda: first.manager.rivals.note and alone.manager.rivals.note)
        await first.write("beside it")
        assert "--depose-managers" in first.manager.rivals.findings()[0].remedy
        request = SessionRequest(description=NodeDescription(), addr="127.0.0.1")
        async with first.manager.connect(alone.manager.leader_addr()) as channel:
            with pytest.raises(Unavailable, match="the cluster is split"):
                await anext(channel.stream(methods.SESSION, request))

        for host in hosts:
            await host.end()
        for host in (alone, second):  # without a majority, but with more entries
            await host.start(group)
        await until(lambda: second.manager.rivals.note)
        assert not any(host.is_superseded.is_set() for host in hosts)

        await alone.end()
        alone.continue_alone(deposes=True)
        await alone.start(group)
        await second.is_superseded.wait()
