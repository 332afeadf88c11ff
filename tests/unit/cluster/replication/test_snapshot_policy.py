"""When snapshots are due, and how many entries are kept after them."""

import pytest

from cluster.raft.entry import ConfState, Entry, Snapshot
from cluster.raft.raft_log import RaftLog
from cluster.replication.snapshot_policy import SnapshotPolicy


def entries(*sizes: int) -> list[Entry]:
    return [Entry(index=n, term=1, data=bytes(size)) for n, size in enumerate(sizes, start=1)]


def test_a_snapshot_is_due_after_many_entries_or_many_bytes() -> None:
    policy = SnapshotPolicy(10, 1000)
    assert not policy.is_due(9)
    assert policy.is_due(10)
    policy.record_applied(entries(500, 499))
    assert not policy.is_due(2)
    policy.record_applied(entries(1))
    assert policy.is_due(3)


def test_a_large_state_is_not_rewritten_for_a_small_change() -> None:
    policy = SnapshotPolicy(10, 1000)
    policy.record_snapshot(5000)
    policy.record_applied(entries(4999))
    assert not policy.is_due(1)
    policy.record_applied(entries(1))
    assert policy.is_due(2)


@pytest.mark.parametrize(
    ("sizes", "kept"),
    [((1,) * 9, 5), ((400, 400, 400), 1), ((1, 501), 0), ((501, 100, 100, 100), 3), ((), 0)],
)
def test_large_entries_reduce_the_number_that_is_kept(sizes: tuple[int, ...], kept: int) -> None:
    log = RaftLog(Snapshot(0, 0, ConfState((1,))), entries(*sizes), len(sizes))
    assert SnapshotPolicy(10, 1000).entries_to_keep(log, len(sizes), 5) == kept
