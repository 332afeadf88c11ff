"""A cluster moves to a newer format on first use, and only if all managers read it."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from msgspec.structs import replace

from cluster.commands.cluster import the_cluster
from cluster.errors import FailedPrecondition, Unavailable
from cluster.model.nodes.node import Node
from cluster.model.volumes.volume import AnonymousVolume, NodeVolume
from cluster.store import added_members
from cluster.store.codec import decode_snapshot, encode_entry, encode_snapshot
from cluster.store.formats import can_use_format, format_of, use_format
from cluster.store.transaction import Transaction
from stack.engine_api.path_records import PathRecord
from tools.support.builders import (
    make_cluster,
    make_node,
    make_service,
    make_state,
    make_task_spec,
    seconds,
)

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
