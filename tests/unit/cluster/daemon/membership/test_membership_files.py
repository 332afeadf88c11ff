"""The files that make a node a member, its addresses, and managers that continue alone."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.api.local_node import InitRequest
from cluster.api.payloads.swarm import with_defaults
from cluster.ca.node_lock import NodeLock
from cluster.daemon.membership.addresses import (
    seeds_of,
    way_to,
    with_addresses,
    with_current_address,
)
from cluster.daemon.membership.membership_files import settled, write_alone, write_member
from cluster.daemon.membership.state_dir import Membership, StateDir
from cluster.errors import FailedPrecondition
from cluster.model.cluster import ClusterSpec, EncryptionConfig
from cluster.model.ids import ClusterId, NodeId
from cluster.model.nodes.generation import generation_of
from cluster.replication.bootstrap import restart_alone
from cluster.store.state import ClusterState
from tests.support.manual_clock import ManualClock
from tools.support.identities import credentials
from tools.support.new_cluster import new_cluster

WORKER = Membership(
    node_id=NodeId("n"),
    cluster_id=ClusterId("c"),
    role="worker",
    listen_addr="0.0.0.0:2377",
    advertise_addr="192.0.2.77",  # no machine has it: RFC 5737
    managers=("127.0.0.1:2377",),
)


def test_a_worker_that_lost_its_address_uses_the_one_towards_its_managers() -> None:
    assert with_current_address(WORKER) == replace(WORKER, advertise_addr="127.0.0.1")


@pytest.mark.parametrize("address", ["100.101.2.3", "fd7a:115c:a1e0::3"])
def test_a_worker_that_starts_before_its_vpn_keeps_its_address_there(address: str) -> None:
    member = replace(WORKER, advertise_addr=address)
    assert with_current_address(member) == member


@pytest.mark.parametrize(
    "member",
    [
        replace(WORKER, advertise_addr="127.0.0.2"),
        replace(WORKER, role="manager"),
        replace(WORKER, is_translated=True),
        replace(WORKER, managers=()),
        replace(WORKER, managers=("255.255.255.255:2377",)),  # no route, and no name to look up
    ],
    ids=["has it still", "is a manager", "never had it", "knows no manager", "has no network yet"],
)
def test_other_members_keep_their_addresses(member: Membership) -> None:
    assert with_current_address(member) == member


def test_a_changed_address_leaves_the_others_unchanged() -> None:
    apart = replace(WORKER, data_addr="127.0.0.2", listen_addr="192.0.2.77:99")
    assert with_addresses(apart, "127.0.0.1") == replace(
        apart, advertise_addr="127.0.0.1", listen_addr="127.0.0.1:99"
    )
    assert with_addresses(apart, "", "127.0.0.3") == replace(apart, data_addr="127.0.0.3")
    assert with_addresses(apart, "127.0.0.2").data_addr == ""  # both are one now
    translated = with_addresses(apart, "192.0.2.78")
    assert translated == replace(apart, advertise_addr="192.0.2.78", is_translated=True)


def test_a_manager_behind_address_translation_connects_to_itself_locally() -> None:
    own = "192.0.2.77:2377"
    assert way_to(own, WORKER) == own
    translated = replace(WORKER, is_translated=True)
    assert way_to(own, translated) == "127.0.0.1:2377"
    assert way_to(own, replace(translated, listen_addr="127.0.0.2:2377")) == "127.0.0.2:2377"
    assert way_to("192.0.2.78:2377", translated) == "192.0.2.78:2377"


def test_the_state_of_a_member_is_not_removed_as_a_leftover(tmp_path: Path) -> None:
    state = StateDir(tmp_path)
    manager = replace(WORKER, role="manager", raft_id=1)
    keys, lock = credentials("n", "manager"), NodeLock(tmp_path)
    write_member(state, lock, manager, keys, ClusterState())
    kept = sorted(path for path in tmp_path.rglob("*") if path.is_file())
    for initial in (ClusterState(), None):
        with pytest.raises(FailedPrecondition, match="is in a cluster already"):
            write_member(state, lock, replace(manager, node_id=NodeId("m")), keys, initial)
    assert state.load() == manager
    assert sorted(path for path in tmp_path.rglob("*") if path.is_file()) == kept


@pytest.mark.parametrize("is_locked", [False, True])
def test_a_manager_that_continues_alone_can_lock_itself(tmp_path: Path, *, is_locked: bool) -> None:
    clock, state_dir = ManualClock(), StateDir(tmp_path / "state")
    request = InitRequest(spec=with_defaults(ClusterSpec()))
    membership, keys, state = new_cluster(2377, request, clock=clock)
    spec = ClusterSpec(encryption_config=EncryptionConfig(auto_lock_managers=is_locked))
    states: list[ClusterState] = []
    with state_dir.lock():
        lock = NodeLock(state_dir.root)
        write_member(state_dir, lock, membership, keys, state)
        write_alone(state_dir, lock, clock, membership, InitRequest(spec=spec))
        restart_alone(state_dir.raft, clock, 1, lambda tx, _: states.append(tx.state), lock)
    cluster = states[0].cluster
    assert cluster is not None
    assert cluster.spec.encryption_config.auto_lock_managers is is_locked
    assert bool(cluster.unlock_key) is is_locked


def test_a_manager_also_connects_to_its_own_node() -> None:
    worker = replace(WORKER, managers=("10.0.0.1:2377",))
    assert seeds_of(worker) == worker.managers
    manager = replace(worker, role="manager")
    assert seeds_of(manager) == ("10.0.0.1:2377", manager.manager_addr)


@pytest.mark.parametrize("has_changed", [False, True])
def test_after_a_crash_the_log_decides_whether_a_manager_is_the_only_one(
    tmp_path: Path, *, has_changed: bool
) -> None:
    clock, state_dir = ManualClock(), StateDir(tmp_path / "state")
    membership, keys, state = new_cluster(2377, clock=clock)
    with state_dir.lock():
        lock = NodeLock(state_dir.root)
        write_member(state_dir, lock, membership, keys, state)
        alone = write_alone(state_dir, lock, clock, membership, InitRequest())
        assert generation_of(alone.raft_id) > generation_of(membership.raft_id)
        # as it was noted before the log changed, which it may have done or not
        fresh = alone.raft_id if has_changed else alone.raft_id + 1
        state_dir.save(replace(membership, next_raft_id=fresh))
        found = settled(state_dir, lock)
    assert found == state_dir.load()
    assert found == replace(membership, raft_id=fresh if has_changed else membership.raft_id)
