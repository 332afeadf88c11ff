"""A cluster moves to a newer format on first use, once all nodes have a release that reads it."""

from collections.abc import Iterator

import pytest
from msgspec.structs import replace

from cluster.errors import FailedPrecondition
from cluster.store import added_members, formats, transaction
from cluster.store.codec import encode_entry, encode_snapshot
from cluster.store.formats import BASE_FORMAT, FIRST_RELEASES, NEWEST_FORMAT, format_of, use_format
from cluster.store.transaction import Transaction
from tools.support.builders import (
    make_cluster,
    make_node,
    make_service,
    make_state,
    make_task_spec,
    seconds,
)

NEXT = NEWEST_FORMAT + 1


@pytest.fixture
def next_format(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Release 9.0.0 has added a format, with a member and a kind of object."""
    added = {
        "SpreadOver.spread_descriptor": added_members.Addition(NEXT, "spreading"),
        "Node": added_members.Addition(NEXT, "nodes"),
    }
    monkeypatch.setattr(added_members, "ADDED", added)
    monkeypatch.setattr(formats, "FIRST_RELEASES", {NEXT: "9.0.0"})
    monkeypatch.setattr(transaction, "NEWEST_FORMAT", NEXT)
    added_members._watched.cache_clear()
    yield
    added_members._watched.cache_clear()


def begin(reached: str) -> Transaction:
    return Transaction(make_state(replace(make_cluster(), reached_release=reached)), seconds(1))


def test_each_newer_format_has_its_release() -> None:
    assert list(FIRST_RELEASES) == list(range(BASE_FORMAT + 1, NEWEST_FORMAT + 1))


@pytest.mark.usefixtures("next_format")
def test_the_entry_that_raises_the_format_has_it_and_so_has_all_after_it() -> None:
    tx = begin("9.0.0")
    read_before = tx.state.cluster
    assert encode_snapshot(tx.state)[0] == BASE_FORMAT
    use_format(tx, NEXT, "schedules")
    tx.update(replace(read_before, last_raft_id=7))
    assert encode_entry(tx.changes, tx.state)[0] == encode_snapshot(tx.state)[0] == NEXT
    later = Transaction(tx.state, seconds(2))
    later.update(read_before)
    use_format(later, NEXT, "something else")
    assert (format_of(later.state), later.state.cluster.format_reason) == (NEXT, "schedules")


@pytest.mark.usefixtures("next_format")
def test_an_added_member_or_kind_needs_its_format_without_a_call() -> None:
    plain = make_service("web")
    template = make_task_spec(spread=["node.labels.zone"])
    spread = replace(plain, spec=replace(plain.spec, task_template=template))
    mixed, upgraded = begin("8.0.0"), begin("9.0.0")
    for tx in (mixed, upgraded):
        tx.create(plain)
        assert format_of(tx.state) == BASE_FORMAT
    with pytest.raises(FailedPrecondition, match=r"spreading until all nodes have 9\.0\.0"):
        mixed.update(spread)
    with pytest.raises(FailedPrecondition, match="cannot store nodes"):
        mixed.create(make_node("worker"))
    upgraded.update(spread)
    assert encode_entry(upgraded.changes, upgraded.state)[0] == NEXT
