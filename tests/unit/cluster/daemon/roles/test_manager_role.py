"""Whom a manager accepts while its state and its own certificate have different roots."""

import asyncio
from contextlib import asynccontextmanager

import pytest
from msgspec.structs import replace

from cluster.ca.authority import Authority
from cluster.ca.node_lock import NodeLock
from cluster.ca.root_rotation import begin
from cluster.daemon.membership.state_dir import StateDir
from cluster.errors import Unauthenticated, Unavailable
from cluster.rpc.channel import NodeChannel
from cluster.rpc.messages import RaftBatch
from cluster.rpc.methods import RAFT_MESSAGES
from cluster.store.change import Created
from cluster.store.state import ClusterState
from tests.unit.cluster.daemon.roles.members import member
from tools.support.free_port import free_port
from tools.support.identities import cluster_object, credentials, root_ca
from tools.support.new_cluster import new_cluster

OLD = "ours"
NEW = "new"


@asynccontextmanager
async def running_manager(tmp_path, cluster, own):
    """Yield a manager whose state has this cluster object, and its address."""
    membership, _, founded = new_cluster(free_port())
    state = ClusterState().apply((Created(cluster), *map(Created, founded.nodes)))
    state_dir = StateDir(tmp_path / "state")
    manager = member(state_dir, NodeLock(state_dir.root), membership, own, initial=state).manager
    async with asyncio.timeout(60), asyncio.TaskGroup() as group:
        running = group.create_task(manager.run())
        await manager.listening.wait()
        await manager.wait_leader()
        yield manager, membership.manager_addr
        running.cancel()


async def accepts(addr, root) -> bool:
    """Whether a manager with a certificate of this root may send Raft's messages."""
    caller = replace(credentials("m2", "manager", root=root), root_ca_pem=root_ca(NEW).cert_pem)
    async with NodeChannel(addr, caller) as channel:
        try:
            await channel.call(RAFT_MESSAGES, RaftBatch(messages=()), timeout_s=30)
        except Unauthenticated, Unavailable:
            return False
    return True


def renewed_during_the_rotation():
    """Credentials that the new root has signed, of a manager that still trusts the old one."""
    own = credentials("m1", "manager", root=NEW)
    chain = own.certificate_pem + Authority(root_ca(OLD)).cross_sign(own.root_ca_pem)
    return replace(own, certificate_pem=chain, root_ca_pem=root_ca(OLD).cert_pem)


@pytest.mark.parametrize(
    "snapshot",
    [cluster_object(), begin(cluster_object(), root_ca("between"))],
    ids=["before any rotation", "during an earlier rotation"],
)
async def test_a_new_manager_with_an_old_snapshot_accepts_only_the_new_root(tmp_path, snapshot):
    own = credentials("m1", "manager", root=NEW)
    async with running_manager(tmp_path, snapshot, own) as (_, addr):
        assert await accepts(addr, NEW)
        assert not await accepts(addr, OLD)
        assert not await accepts(addr, "between")


async def test_a_manager_follows_a_rotation_that_ends_before_it_has_caught_up(tmp_path):
    own = renewed_during_the_rotation()
    async with running_manager(tmp_path, cluster_object(), own) as (manager, addr):
        assert await accepts(addr, OLD)
        manager.replace_credentials(replace(own, root_ca_pem=root_ca(NEW).cert_pem))
        assert await accepts(addr, NEW)
        assert not await accepts(addr, OLD)


async def test_a_manager_refuses_the_old_root_as_soon_as_its_state_has_dropped_it(tmp_path):
    rotated = replace(cluster_object(), root_ca=root_ca(NEW))
    async with running_manager(tmp_path, rotated, renewed_during_the_rotation()) as (_, addr):
        assert await accepts(addr, NEW)
        assert not await accepts(addr, OLD)
