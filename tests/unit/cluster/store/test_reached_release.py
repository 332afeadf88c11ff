"""The cluster stores the release that all nodes have reached, and admits no older node."""

import pytest
from msgspec.structs import replace

from cluster.ca.authority import new_key_and_request
from cluster.ca.issuer import CertificateIssuer
from cluster.commands.nodes import update_node
from cluster.errors import FailedPrecondition
from cluster.features.doctor.findings.cluster import findings
from cluster.model.nodes.node import ManagerStatus
from cluster.runtime.clock import SystemClock
from cluster.store.migrations import migrate
from cluster.store.reached_release import ReachedRelease, has_reached, reached_release
from cluster.store.transaction import Transaction
from tests.support.memory_store import MemoryStore
from tests.unit.cluster.dispatcher.peers import Peer, leading, status
from tools.support.builders import counting_ids, make_cluster, make_node, make_state, seconds
from tools.support.identities import cluster_object


def manager(version):
    status = ManagerStatus(raft_id=1, addr="m:1")
    return replace(make_node("m", role="manager", version=version), manager_status=status)


def worker(version, **options):
    return make_node("w", version=version, **options)


def cluster_at(release, *nodes):
    return make_state(replace(make_cluster(), reached_release=release), *nodes)


def settled(state):
    reconciler = ReachedRelease()
    tx = Transaction(state, seconds(1))
    tx.carry_out(reconciler.reconcile(state, "release", tx.now, counting_ids()))
    assert not reconciler.reconcile(tx.state, "release", tx.now, counting_ids()).update
    return tx.state


def has_left(node):
    return replace(node, status=replace(node.status, state="down", has_left=True))


@pytest.mark.parametrize(
    ("stored", "nodes", "reached"),
    [
        ("", [manager("0.8.0"), worker("0.7.0")], "0.7.0"),
        ("", [manager("0.8.0"), worker("0.7.0", state="down")], "0.7.0"),
        ("", [manager("0.8.0"), worker("0.3.0", state="down")], "0.7.0"),
        ("", [manager("0.8.0"), has_left(worker("0.7.0"))], "0.8.0"),
        ("", [manager("0.8.0"), replace(worker(""), description=None)], "0.8.0"),
        ("", [manager("0.10.0"), worker("0.9.0.dev5+gff")], "0.9.0"),
        ("0.8.0", [manager("0.8.0"), worker("0.7.0")], "0.8.0"),
        ("0.8.0", [manager("0.8.0.dev5+gff"), worker("0.7.0")], "0.8.0"),
        ("0.8.0", [], "0.8.0"),
        ("0.8.0", [manager("0.7.0"), worker("0.8.0")], "0.7.0"),
    ],
)
def test_it_rises_with_the_last_node_and_falls_only_with_a_manager(stored, nodes, reached):
    state = settled(cluster_at(stored, *nodes))
    assert reached_release(state) == reached
    assert has_reached(state, reached)
    assert not has_reached(state, f"{reached}.1")


def test_a_second_upgrade_corrects_what_a_leader_of_the_last_release_has_left():
    tx = Transaction(cluster_at("0.8.0", manager("0.7.0"), worker("0.7.0")), seconds(1))
    migrate(tx)
    tx.update(manager("0.8.0"))
    assert reached_release(settled(tx.state)) == "0.7.0"


def found(state, check):
    return [one for one in findings(state, {}, seconds(1)) if one.check == check]


@pytest.mark.parametrize("state", ["ready", "down"])
def test_the_doctor_names_a_node_that_holds_it_back(state):
    [one] = found(cluster_at("", manager("0.8.0"), worker("0.7.0", state=state)), "versions")
    assert (one.severity, one.node) == ("warning", "w")
    assert "keeps the cluster from reaching 0.8.0" in one.text
    assert ("remove" in one.remedy) == (state == "down")


def test_the_doctor_names_another_build_and_nothing_else():
    nodes = (manager("0.8.0"), make_node("x", version="0.8.0"))
    assert not found(cluster_at("0.8.0", *nodes), "versions")
    [one] = found(cluster_at("0.8.0", *nodes, worker("0.8.0.dev5+gff")), "versions")
    assert one.node == "w"


@leading(worker("0.5.0", state="down"))
async def test_an_older_member_gets_no_session_until_it_is_upgraded(store, dispatcher):
    peer = Peer(dispatcher, "w")
    peer.version = "0.6.0"
    with pytest.raises(FailedPrecondition, match=r"w has 0\.6\.0, but 0\.7\.0 or newer") as refusal:
        await peer.register()
    assert status(store, "w") == ("down", str(refusal.value))
    [one] = found(store.view(), "nodes")
    assert str(refusal.value) in one.text
    assert "stack cluster upgrade" in one.remedy
    assert not found(make_state(*store.view().everything(), manager("0.8.0")), "versions")
    peer.version = "0.7.0"
    await peer.register()
    assert status(store, "w") == ("ready", "")


@leading(manager("0.8.0"), worker("0.8.0"))
async def test_a_worker_goes_back_only_after_a_manager(store, dispatcher):
    store.put(replace(store.view().cluster, reached_release="0.8.0"))
    first, second = Peer(dispatcher, "m"), Peer(dispatcher, "w")
    first.version = second.version = "0.7.0"
    with pytest.raises(FailedPrecondition, match=r"0\.8\.0 or newer"):
        await second.register()
    assert reached_release(settled(store.view())) == "0.8.0"
    await first.register()
    store.put(settled(store.view()).cluster)
    await second.register()


def test_a_refused_worker_is_not_promoted():
    old = worker("0.7.0", state="down")
    promoted = replace(old.spec, role="manager")
    update_node(Transaction(cluster_at("", old), seconds(1)), "w", 0, promoted)
    with pytest.raises(FailedPrecondition, match=r"w has 0\.7\.0"):
        update_node(Transaction(cluster_at("0.8.0", old), seconds(1)), "w", 0, promoted)


@pytest.mark.parametrize("version", ["", "0.8.0"])
async def test_an_older_host_gets_no_certificate(version):
    store = MemoryStore(replace(cluster_object(), reached_release="0.9.0"))
    issuer = CertificateIssuer(store, clock=SystemClock(), new_id=counting_ids())
    token = store.view().cluster.worker_token
    _, csr = new_key_and_request()
    with pytest.raises(FailedPrecondition, match="stack node add"):
        await issuer.admit(token, csr, "active", "", "10.0.0.9", version=version)
    assert not list(store.view().nodes)
    await issuer.admit(token, csr, "active", "", "10.0.0.9", version="0.9.0.dev5+gff")
    assert len(store.view().nodes) == 1
