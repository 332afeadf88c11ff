"""The Raft log in memory: all entries since the last compaction, durable or not.

`cluster.replication.wal` is the log on disk. Source: Raft paper, sections 5.3 and 7. Indexes:

    base <= applied <= handed_out <= stable and commit <= last

`base` is the last compacted entry, of which only the term is kept; `stable` is the last durable
one; `handed_out` is the last one in a `Ready.committed`.
"""

from collections.abc import Sequence

from cluster.raft.entry import ConfState, Entry, Snapshot

ENTRY_OVERHEAD = 16
"""Approximate size of an entry in a message without its data, in bytes."""


class LostEntries(Exception):
    """The log lacks entries that this member has acknowledged; it must not take part any more."""


class RaftLog:
    """The entries after a compacted base."""

    def __init__(self, snapshot: Snapshot, entries: Sequence[Entry], commit: int) -> None:
        """Create the log from what is on disk.

        Args:
            snapshot: the newest snapshot.
            entries: consecutive entries, the first directly after the snapshot.
            commit: from the hard state; raised to the snapshot's index if it is lower.
        """
        for position, entry in enumerate(entries):
            assert entry.index == snapshot.index + 1 + position, (
                f"log: found entry {entry.index}, expected {snapshot.index + 1 + position}"
            )
        self._base_index = snapshot.index
        self._base_term = snapshot.term
        self._entries = list(entries)
        self.snapshot = snapshot  # the newest snapshot, which followers that lag too far get
        # A snapshot from the leader that is not durable yet.
        self.unstable_snapshot: Snapshot | None = None
        self.applied = snapshot.index  # highest index that the state machine has applied
        self.handed_out = snapshot.index  # highest index handed to the state machine
        self.stable = self.last_index  # highest index that is durable on this member
        self.commit = max(commit, snapshot.index)  # highest index known to be committed
        assert self.commit <= self.last_index, (
            f"log: commit {self.commit} is beyond the last entry {self.last_index}"
        )

    @property
    def first_index(self) -> int:
        """Index after the base, where the first entry is or will be."""
        return self._base_index + 1

    @property
    def last_index(self) -> int:
        """Highest index; that of the base if the log is empty."""
        return self._base_index + len(self._entries)

    @property
    def last_term(self) -> int:
        """Term of the entry at `last_index`."""
        return self._entries[-1].term if self._entries else self._base_term

    def term_at(self, index: int) -> int | None:
        """Return the term of the entry at `index`, None if it is compacted or missing."""
        if index == self._base_index:
            return self._base_term
        if self._base_index < index <= self.last_index:
            return self._entries[index - self._base_index - 1].term
        return None

    def matches(self, index: int, term: int) -> bool:
        """Return whether the entry at `index` has `term`; then all before it match too (5.3)."""
        return self.term_at(index) == term

    def between(self, after: int, last: int) -> tuple[Entry, ...]:
        """Return the entries with `after` < index <= `last`."""
        assert after >= self._base_index, f"log: entry {after + 1} is compacted"
        return tuple(self._entries[after - self._base_index : last - self._base_index])

    def page(self, after: int, max_bytes: int) -> tuple[Entry, ...]:
        """Return the entries after `after` up to `max_bytes`, but at least one if there is any."""
        assert after >= self._base_index, f"log: entry {after + 1} is compacted"
        size = 0
        start = after - self._base_index
        end = start
        while end < len(self._entries):
            size += ENTRY_OVERHEAD + len(self._entries[end].data)
            if size > max_bytes and end > start:
                break
            end += 1
        return tuple(self._entries[start:end])

    def is_up_to_date(self, last_index: int, last_term: int) -> bool:
        """Return whether a candidate's log is at least as up-to-date as this one (paper, 5.4.1)."""
        return (last_term, last_index) >= (self.last_term, self.last_index)

    def append(self, entries: Sequence[Entry]) -> None:
        """Append a leader's own entries at the end."""
        assert not entries or entries[0].index == self.last_index + 1
        self._entries.extend(entries)

    def accept(self, entries: Sequence[Entry]) -> Sequence[Entry]:
        """Append the leader's entries, whose predecessor matches (Raft paper, figure 2, 3 and 4).

        Only an entry with another term is replaced, with all after it. A delayed or repeated
        message must not truncate the log.

        Returns:
            The new entries.
        """
        for position, entry in enumerate(entries):
            if entry.index <= self._base_index:
                continue  # compacted, hence committed and the same
            term = self.term_at(entry.index)
            if term == entry.term:
                continue
            if term is not None:
                self._truncate(entry.index)
            self._entries.extend(entries[position:])
            return entries[position:]
        return ()

    def probe_hint(self, index: int, term: int) -> tuple[int, int]:
        """Return (index, term) of the last entry at or below `index` with a term <= `term`.

        After a rejection, follower and leader use it to skip whole terms instead of single entries
        (Raft paper, section 5.3, end). The term is 0 if the entry is compacted.
        """
        index = min(index, self.last_index)
        while index > self._base_index:
            found = self._entries[index - self._base_index - 1].term
            if found <= term:
                return index, found
            index -= 1
        if index == self._base_index:
            return index, self._base_term
        return index, 0

    def commit_to(self, index: int) -> bool:
        """Advance the commit index to `index`; return whether it has changed.

        Raises:
            LostEntries: the log ends before `index`, although a leader sends a commit index only up
                to what this member has acknowledged.
        """
        if index <= self.commit:
            return False
        if index > self.last_index:
            raise LostEntries(
                f"this manager has lost entries that it had acknowledged: its log ends at entry "
                f"{self.last_index}, and it had entry {index}"
            )
        self.commit = index
        return True

    def unstable(self) -> tuple[Entry, ...]:
        """Return the entries that are not durable yet."""
        return self.between(self.stable, self.last_index)

    def stable_to(self, index: int, term: int) -> None:
        """Record that the entries up to `index` are durable.

        If the last one has another term now, it was replaced during the write: its successor is
        still to be written.
        """
        if index > self.stable and self.term_at(index) == term:
            self.stable = index

    def to_apply(self) -> tuple[Entry, ...]:
        """Return the committed entries that are durable here and not handed out yet."""
        last = min(self.commit, self.stable)
        if last <= self.handed_out or self.unstable_snapshot is not None:
            return ()
        return self.between(self.handed_out, last)

    def restore(self, snapshot: Snapshot) -> None:
        """Replace the whole log with a snapshot from the leader (Raft paper, figure 13, 7)."""
        assert snapshot.index > self.commit
        self._base_index = snapshot.index
        self._base_term = snapshot.term
        self._entries.clear()
        self.commit = snapshot.index
        self.stable = snapshot.index
        self.unstable_snapshot = snapshot

    def snapshot_stable(self, snapshot: Snapshot) -> None:
        """Record that a snapshot from the leader is durable and loaded."""
        self.applied = max(self.applied, snapshot.index)
        self.handed_out = max(self.handed_out, snapshot.index)
        if snapshot.index > self.snapshot.index:
            self.snapshot = snapshot
        if self.unstable_snapshot == snapshot:
            self.unstable_snapshot = None

    def describe_applied(self, conf: ConfState) -> Snapshot:
        """Return the description of a snapshot of the applied state."""
        assert self.unstable_snapshot is None
        term = self.term_at(self.applied)
        assert term is not None, f"log: entry {self.applied} is missing"
        return Snapshot(index=self.applied, term=term, conf=conf)

    def compact(self, snapshot: Snapshot, keep: int) -> None:
        """Drop the entries that `snapshot` contains, except for the newest `keep` of them.

        From these, followers that lag a little catch up without the snapshot.
        """
        if snapshot.index <= self.snapshot.index and self._base_index >= snapshot.index - keep:
            return
        assert snapshot.index <= self.applied, f"log: entry {snapshot.index} is not applied"
        if snapshot.index > self.snapshot.index:
            self.snapshot = snapshot
        new_base = min(snapshot.index - keep, self.stable)
        if new_base <= self._base_index:
            return
        term = self.term_at(new_base)
        assert term is not None
        del self._entries[: new_base - self._base_index]
        self._base_index = new_base
        self._base_term = term

    def _truncate(self, index: int) -> None:
        """Remove the entries from `index` on; committed ones must stay (Raft paper, figure 3)."""
        assert index > self.commit, (
            f"log: entry {index} is committed (up to {self.commit}) and must not be replaced"
        )
        del self._entries[index - self._base_index - 1 :]
        self.stable = min(self.stable, index - 1)
