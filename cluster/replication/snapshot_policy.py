"""Decides when `driver` takes a snapshot, and how many entries stay in memory after it.

The number of entries alone would let gigabytes of large ones accumulate, in memory and on disk.
"""

from collections.abc import Sequence

from cluster.raft.entry import Entry
from cluster.raft.raft_log import RaftLog


class SnapshotPolicy:
    """Counts entries and bytes since the last snapshot."""

    def __init__(self, max_entries: int, max_bytes: int) -> None:
        """Take a snapshot after this many entries, or after entries of this size."""
        self._max_entries = max_entries
        self._max_bytes = max_bytes
        self._last_size = 0
        self._bytes = 0

    def record_applied(self, entries: Sequence[Entry]) -> None:
        """Count applied entries."""
        self._bytes += sum(len(entry.data) for entry in entries)

    def record_snapshot(self, size: int) -> None:
        """Start counting again after a snapshot of `size` bytes."""
        self._last_size = size
        self._bytes = 0

    def is_due(self, entries: int) -> bool:
        """Return whether a snapshot is due, `entries` after the last one.

        The limit of bytes is at least the size of the last snapshot, so that a large state is not
        written again for a small log.
        """
        return entries >= self._max_entries or self._bytes >= max(self._max_bytes, self._last_size)

    def entries_to_keep(self, log: RaftLog, index: int, max_entries: int) -> int:
        """Return how many entries up to `index` to keep: `max_entries`, or half the byte limit."""
        first = max(log.first_index, index - max_entries + 1)
        size = count = 0
        for entry in reversed(log.between(first - 1, index)):
            size += len(entry.data)
            if size > self._max_bytes // 2:
                break
            count += 1
        return count
