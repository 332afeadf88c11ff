"""A manager that continues alone starts a new generation, and former managers are excluded."""

import asyncio
import random
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.api.local_node import InitRequest
from cluster.ca.authority import new_key_and_request
from cluster.ca.credentials import NodeCredentials
from cluster.ca.node_lock import NodeLock
from cluster.daemon.membership.addresses import NodeAddresses
from cluster.daemon.membership.cluster_init import join_cluster
from cluster.daemon.membership.membership_files import settled, write_alone, write_member
from cluster.daemon.membership.state_dir import Membership, StateDir
from cluster.daemon.process import new_id
from cluster.daemon.roles.manager_role import ManagerRole
from cluster.daemon.roles.worker_role import RoleContext
from cluster.daemon.settings.config import DaemonConfig
from cluster.errors import (
    Contested,
    FailedPrecondition,
    NotFound,
    NotLeader,
    Superseded,
    Unavailable,
)
from cluster.model.ids import NetworkId
from cluster.model.meta import Meta
from cluster.model.networks.network import Network, NetworkSpec
from cluster.model.nodes.generation import generation_of
from cluster.model.nodes.node import NodeDescription, NodeSpec, NodeStatus
from cluster.model.units import SECOND_NS, Timestamp
from cluster.raft.messages import Heartbeat
from cluster.rpc import methods
from cluster.rpc.authorization import is_manager
from cluster.rpc.channel import NodeChannel
from cluster.rpc.messages import HeartbeatRequest, RaftBatch, SessionRequest
from cluster.runtime.clock import SystemClock
from cluster.store.change import Updated
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from tools.support.free_port import free_port
from tools.support.new_cluster import new_cluster


class HostClock(SystemClock):
    days = 0

    def now(self) -> Timestamp:
        return Timestamp(super().now() + self.days * 86_400 * SECOND_NS)


class Host:
    """A manager without an engine, which can be ended and started again."""

    def __init__(
        self,
        directory: Path,
        membership: Membership,
        credentials: NodeCredentials,
        initial: ClusterState | None = None,
    ) -> None:
        self.state_dir = StateDir(directory)
        self.state_dir.root.mkdir()
        self.clock = HostClock()
        self.lock = NodeLock(directory)
        self.credentials = credentials
        self.is_superseded = asyncio.Event()
        write_member(self.state_dir, self.lock, membership, credentials, initial)

    async def start(self, group: asyncio.TaskGroup) -> None:
        self.manager = ManagerRole(
            RoleContext(
                config=DaemonConfig(socket=self.state_dir.root / "none"),
                state_dir=self.state_dir,
                lock=self.lock,
                clock=self.clock,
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

    async def change(self, other: Host, **members) -> None:
        node_id = other.credentials.identity.node_id
        await self.manager.store.update(
            lambda tx: tx.update(replace(tx.state.node(node_id), **members))
        )

    def calling(self, other: Host) -> NodeChannel:
        return NodeChannel(other.manager.leader_addr(), self.credentials, clock=self.clock)

    def holds(self, name: str) -> bool:
        return self.manager.store.view().network(NetworkId(name)) is not None


async def joined(directory: Path, first: Membership, token: str) -> Host:
    port = free_port()
    membership, credentials = await join_cluster(
        first.managers,
        token,
        "active",
        NodeAddresses(f"127.0.0.1:{port}", "127.0.0.1", f"127.0.0.1:{port}"),
    )
    return Host(directory, membership, credentials)


async def until(condition) -> None:
    while not condition():
        await asyncio.sleep(0.02)


@asynccontextmanager
async def three_managers(directory: Path) -> AsyncIterator[tuple[list[Host], asyncio.TaskGroup]]:
    membership, credentials, state = new_cluster(free_port())
    assert state.cluster is not None
    async with asyncio.timeout(120), asyncio.TaskGroup() as group, AsyncExitStack() as stack:
        hosts = [Host(directory / "first", membership, credentials, state)]
        await hosts[0].start(group)
        await hosts[0].manager.store.wait_leader()
        for name in ("second", "third"):
            hosts.append(await joined(directory / name, membership, state.cluster.manager_token))
            await hosts[-1].start(group)
            await until(lambda: len(hosts[0].manager.raft.conf.voters) == len(hosts))
        for host in hosts:
            stack.push_async_callback(host.end)
        yield hosts, group


async def test_a_manager_that_was_demoted_just_now_continues_until_it_is_notified(
    tmp_path: Path,
) -> None:
    membership, credentials, state = new_cluster(free_port())
    assert state.cluster is not None
    async with asyncio.timeout(60), asyncio.TaskGroup() as group:
        first = Host(tmp_path / "first", membership, credentials, state)
        await first.start(group)
        await first.manager.store.wait_leader()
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
        await first.manager.store.wait_leader()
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

        for host in lost:  # in turn: together they are a majority, which might elect a leader first
            await host.start(group)
            await host.is_superseded.wait()
            await host.end()
        await alone.write("later")
        assert all(alone.holds(name) for name in ("before", "after", "later"))
        assert alone.manager.raft.conf.members == (now_alone.raft_id,)
        assert not any(host.holds("after") for host in lost)
        assert not alone.is_superseded.is_set()


async def test_managers_that_went_on_stay_until_a_person_deposes_them(tmp_path: Path) -> None:
    async with three_managers(tmp_path) as (hosts, group):
        first, second, alone = hosts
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


async def test_the_other_of_two_managers_steps_down_despite_an_entry_that_only_it_has(
    tmp_path: Path,
) -> None:
    membership, credentials, state = new_cluster(free_port())
    assert state.cluster is not None
    async with asyncio.timeout(60), asyncio.TaskGroup() as group, AsyncExitStack() as stack:
        first = Host(tmp_path / "first", membership, credentials, state)
        await first.start(group)
        await first.manager.store.wait_leader()
        second = await joined(tmp_path / "second", membership, state.cluster.manager_token)
        await second.start(group)
        for host in (first, second):
            stack.push_async_callback(host.end)
        await until(lambda: len(first.manager.raft.conf.voters) == 2)
        await second.manager.ensure_current()
        assert not first.manager.no_leader().way_out
        await second.end()
        with pytest.raises(Unavailable):
            await first.write("unconfirmed")
        await until(lambda: "--force-new-cluster" in first.manager.no_leader().way_out)
        await first.end()

        second.continue_alone()
        await second.start(group)
        await first.start(group)
        await until(lambda: first.is_superseded.is_set() or second.manager.rivals.note)
        assert not second.manager.rivals.note
        assert not second.holds("unconfirmed")


async def test_a_split_locks_out_only_nodes_of_the_other_side(tmp_path: Path) -> None:
    async with three_managers(tmp_path) as (hosts, group):
        away, follower, alone = hosts
        await alone.manager.ensure_current()
        for host in hosts:
            await host.end()
        alone.continue_alone()
        await alone.start(group)
        await alone.write("after")
        manager, cluster = alone.manager, alone.manager.store.view().cluster
        assert cluster is not None
        await until(lambda: alone.clock.now() // SECOND_NS > cluster.generation)
        addresses = NodeAddresses("127.0.0.1:1", "127.0.0.1", "127.0.0.1:1")
        new = Host(
            tmp_path / "new",
            *await join_cluster([manager.leader_addr()], cluster.worker_token, "active", addresses),
        )
        await alone.change(follower, status=NodeStatus(state="unknown"))
        await alone.change(follower, status=NodeStatus(state="ready"))
        for host in (away, follower, new):
            await alone.change(host, status=NodeStatus(state="down"))

        beat = RaftBatch(messages=(Heartbeat(sender=1, to=3, term=9, commit=0),))
        async with away.calling(alone) as channel:
            with pytest.raises(Contested):
                await channel.call(methods.RAFT_MESSAGES, beat, timeout_s=60)
        for host in (follower, new):
            manager.rivals.check_session(host.credentials.identity.node_id)

        await manager.issuer.renew(follower.credentials.identity, new_key_and_request()[1])
        async with follower.calling(alone) as channel:
            with pytest.raises(Superseded):
                await channel.call(methods.RAFT_MESSAGES, beat, timeout_s=60)


async def test_demoted_managers_do_not_set_the_time(tmp_path: Path) -> None:
    async with three_managers(tmp_path) as ((first, *others), _):
        store, clock = first.manager.store, first.manager.clock

        async def tell_a_wrong_time() -> None:
            for host in others:
                host.clock.days = -365
                async with NodeChannel(addr, host.credentials, clock=host.clock) as channel:
                    with suppress(NotFound, NotLeader):
                        await channel.call(
                            methods.HEARTBEAT, HeartbeatRequest(session_id=""), timeout_s=60
                        )
                host.clock.days = 0

        addr = first.manager.leader_addr()
        for host in others:
            await first.change(host, spec=NodeSpec(role="worker"))
        await until(lambda: [node.role for node in store.view().nodes].count("manager") == 1)
        for host in others:
            await host.end()
        await tell_a_wrong_time()
        assert clock.host_ahead_s() == 0

        for host in others:  # as when a demotion is applied just after a call
            clock.hear(host.credentials.identity, Timestamp(SECOND_NS))
        assert clock.host_ahead_s() > 0
        for host in others:
            await first.change(host, status=NodeStatus(state="down"))
        await until(lambda: clock.host_ahead_s() == 0)

        old = others[0].credentials
        node = replace(store.view().node(old.identity.node_id), role="manager")
        promoted_again = store.view().apply([Updated(node)])
        assert not is_manager(old.identity, old.certificate_pem, promoted_again)


async def test_a_leader_with_a_wrong_clock_hands_over_to_the_others_in_turn(tmp_path: Path) -> None:
    async with three_managers(tmp_path) as ((first, wrong, third), _):
        leader, others, successors = first, (first, third), set()
        for host in others:  # followers do not call each other
            wrong.manager.clock.hear(host.credentials.identity, host.clock.now())
        wrong.clock.days = 1
        for _ in others:  # each hands back, as with a slow disk
            term = leader.manager.raft.soft.term
            leader.manager.raft.transfer_leadership(wrong.manager.raft.raft_id)
            await until(lambda t=term: wrong.manager.raft.soft.term > t + 1)
            await until(lambda: any(host.manager.store.is_leader for host in others))
            leader = next(host for host in others if host.manager.store.is_leader)
            successors.add(leader)
        assert successors == set(others)
