"""A cluster moves to a newer format on first use, and only if all managers read it."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from msgspec.structs import replace

from cluster.ca.authority import new_key_and_request
from cluster.ca.issuer import CertificateIssuer
from cluster.commands.cluster import the_cluster
from cluster.commands.nodes import update_node
from cluster.errors import FailedPrecondition, Unavailable
from cluster.model.networks.encryption import ENCRYPTED_VNI
from cluster.model.nodes.node import Node
from cluster.model.volumes.volume import AnonymousVolume, NodeVolume
from cluster.runtime.clock import SystemClock
from cluster.store import added_members
from cluster.store.codec import decode_snapshot, encode_entry, encode_snapshot
from cluster.store.formats import can_use_format, format_of, needs_of, use_format
from cluster.store.transaction import Transaction
from stack.engine_api.path_records import PathRecord
from tests.support.memory_store import MemoryStore
from tools.support.builders import (
    counting_ids,
    make_cluster,
    make_network,
    make_node,
    make_service,
    make_state,
    make_task_spec,
    seconds,
)
from tools.support.identities import cluster_object

NEW = make_node("new", role="manager")
OLD = make_node("old", role="manager", features=())
OLD_WORKER = make_node("worker", features=())


def begin(*nodes: Node) -> Transaction:
    return Transaction(make_state(make_cluster(), *nodes), seconds(1))


def test_the_entry_that_raises_the_format_has_it_and_so_has_all_after_it() -> None:
    tx = begin(NEW, OLD_WORKER)
    read_before = tx.state.cluster
    assert read_before is not None
    assert encode_snapshot(tx.state)[0] == 1
    assert can_use_format(tx.state, 2)
    use_format(tx, 2, "schedules")
    tx.update(replace(read_before, last_raft_id=7))
    assert encode_entry(tx.changes, tx.state)[0] == encode_snapshot(tx.state)[0] == 2
    later = Transaction(decode_snapshot(encode_snapshot(tx.state)), seconds(2))
    later.update(read_before)
    later.update(replace(NEW, status=replace(NEW.status, state="down")))
    use_format(later, 2, "something else")
    assert format_of(later.state) == 2


@pytest.mark.parametrize(
    ("other", "error", "said"),
    [
        (OLD, FailedPrecondition, "cannot store schedules .* upgrade old first"),
        (replace(OLD, role="worker"), FailedPrecondition, "upgrade old first"),  # being promoted
        (make_node("gone", role="manager", state="down"), Unavailable, "until gone is ready"),
        (replace(OLD, description=None), Unavailable, "until old is ready"),
    ],
)
def test_a_manager_that_may_not_read_it_is_named(
    other: Node, error: type[Exception], said: str
) -> None:
    tx = begin(NEW, other)
    assert not can_use_format(tx.state, 2)
    with pytest.raises(error, match=said):
        use_format(tx, 2, "schedules")
    assert not tx.changes


def test_an_old_worker_is_promoted_only_before_the_format_is_raised() -> None:
    promoted = replace(OLD_WORKER.spec, role="manager")
    update_node(begin(NEW, OLD_WORKER), "worker", 0, promoted)
    tx = begin(NEW, OLD_WORKER)
    use_format(tx, 2, "schedules")
    with pytest.raises(FailedPrecondition, match=r"node worker .* has stored schedules: upgrade"):
        update_node(tx, "worker", 0, promoted)


@pytest.fixture
def pretended_additions(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    added = {
        "SpreadOver.spread_descriptor": added_members.Addition(2, "spreading"),
        "Node": added_members.Addition(2, "nodes"),
    }
    monkeypatch.setattr(added_members, "ADDED", added)
    added_members._watched.cache_clear()
    yield
    added_members._watched.cache_clear()


def test_the_table_of_paths_needs_format_4_and_what_nodes_report_needs_none() -> None:
    of_format_3 = make_node("old", role="manager", features=("format 2", "format 3"))
    mixed, upgraded = begin(NEW, of_format_3), begin(NEW)
    reported = NodeVolume(name="data", content="written", directory="/srv/data")
    anonymous = {"data": AnonymousVolume(stack="shop", service="shop_db", slot=1, target="/db")}
    mixed.update(replace(NEW, volumes=(reported,)))
    mixed.update(replace(the_cluster(mixed.state), anonymous_volumes=anonymous))
    assert format_of(mixed.state) == 1
    paths = {"shop": (PathRecord(path="data", kind="volume", volume="shop_dir-data"),)}
    with pytest.raises(FailedPrecondition, match="cannot store the paths of a project"):
        mixed.update(replace(the_cluster(mixed.state), project_paths=paths))
    upgraded.update(replace(the_cluster(upgraded.state), project_paths=paths))
    upgraded.create(make_service("db"))
    (service,) = upgraded.state.services
    upgraded.update(replace(service, anonymous_targets={1: ("/db",)}))
    assert format_of(upgraded.state) == 4
    stored = decode_snapshot(encode_snapshot(upgraded.state))
    assert list(stored.everything()) == list(upgraded.state.everything())


@pytest.mark.usefixtures("pretended_additions")
def test_an_added_member_or_kind_needs_its_format_without_a_call() -> None:
    plain = make_service("web")
    template = make_task_spec(spread=["node.labels.zone"])
    spread = replace(plain, spec=replace(plain.spec, task_template=template))
    mixed, upgraded = begin(NEW, OLD), begin(NEW)
    for tx in (mixed, upgraded):
        tx.create(plain)
        assert format_of(tx.state) == 1
    with pytest.raises(FailedPrecondition, match="cannot store spreading"):
        mixed.update(spread)
    with pytest.raises(FailedPrecondition, match="cannot store nodes"):
        mixed.create(OLD_WORKER)
    upgraded.update(spread)
    assert encode_entry(upgraded.changes, upgraded.state)[0] == 2


async def test_an_old_node_joins_a_cluster_of_format_2_as_a_worker_only() -> None:
    store = MemoryStore(cluster_object())
    issuer = CertificateIssuer(store, clock=SystemClock(), new_id=counting_ids())
    cluster, (_, csr) = the_cluster(store.view()), new_key_and_request()
    store.commit(lambda tx: use_format(tx, 2, "schedules"))
    await issuer.admit(cluster.worker_token, csr, "active", "")
    await issuer.admit(cluster.manager_token, csr, "active", "192.0.2.1:2377", "192.0.2.1", 2)
    with pytest.raises(FailedPrecondition, match="this node has a release that cannot read"):
        await issuer.admit(cluster.manager_token, csr, "active", "192.0.2.2:2377", "192.0.2.2")


def test_what_keeps_a_cluster_from_going_back_is_named() -> None:
    tx = begin(NEW)
    tx.create(make_network("plain", subnet="10.1.0.0/24"))
    tx.create(make_service("web"))
    assert needs_of(tx.state) is None
    tx.create(make_network("secret", subnet="10.0.0.0/24", vni=0x100000 | ENCRYPTED_VNI))
    assert needs_of(tx.state) == (2, "encryption in network secret")
    use_format(tx, 2, "schedules")
    assert needs_of(tx.state) == (2, "schedules")
