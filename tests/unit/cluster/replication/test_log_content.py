import pytest

from cluster.raft.entry import ConfState, Entry, Snapshot
from cluster.replication.encryption import CorruptData
from cluster.replication.log_content import LogContent

CONF = ConfState((1, 2, 3))


def entries(first: int, last: int, term: int) -> list[Entry]:
    return [Entry(index, term) for index in range(first, last + 1)]


def replayed(*records: list[Entry] | Snapshot) -> LogContent:
    content = LogContent()
    for record in records:
        if isinstance(record, Snapshot):
            content.add_snapshot(record)
        else:
            for entry in record:
                content.add_entry(entry)
    return content


def test_a_conflict_may_begin_before_the_oldest_remaining_entry() -> None:
    content = replayed(Snapshot(1, 1, CONF), entries(11, 14, 1), entries(8, 12, 2))
    assert content.after(Snapshot(7, 1, CONF)) == entries(8, 12, 2)
    assert content.after(Snapshot(10, 2, CONF)) == entries(11, 12, 2)
    assert content.after(Snapshot(6, 1, CONF)) is None


def test_an_entry_that_a_snapshot_contains_is_never_replaced() -> None:
    with pytest.raises(CorruptData, match="entry 5 comes after a snapshot that ends at 5"):
        replayed(Snapshot(5, 1, CONF), entries(11, 14, 1), entries(5, 5, 2))


def test_entries_do_not_leave_a_gap() -> None:
    with pytest.raises(CorruptData, match="entry 14 follows entry 12"):
        replayed(entries(11, 12, 1), entries(14, 14, 1))


def test_entries_of_an_older_term_do_not_follow_a_leaders_snapshot() -> None:
    content = replayed(entries(21, 25, 2), Snapshot(20, 6, CONF))
    assert content.after(Snapshot(20, 6, CONF)) == []
    assert content.after(Snapshot(20, 2, CONF)) == entries(21, 25, 2)
