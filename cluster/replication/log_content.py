"""Rebuilds the content of the write-ahead log from its records, in the order they were written.

`segment` adds the records, `storage` takes the result. A replay begins with the oldest segment that
is left. The first entry there need not have the lowest index, since a later leader may have
replaced entries from a lower one. All entries after the oldest kept snapshot are in the remaining
segments.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field

from cluster.raft.entry import Entry, HardState, Snapshot
from cluster.replication.encryption import CorruptData


@dataclass
class LogContent:
    """The content of the log, with the last hard state and the newest snapshot (index 0: none)."""

    hard: HardState = HardState()  # noqa: RUF009 - it is frozen
    snapshot: Snapshot = Snapshot()  # noqa: RUF009 - it is frozen
    base_index: int = 0  # the index before the first of `entries`
    base_term: int | None = 0  # of the entry there, None if it is unknown
    entries: list[Entry] = field(default_factory=list)  # consecutive
    last_written: Sequence[Entry] = ()  # the entries of the last batch

    @property
    def last_index(self) -> int:
        """Index of the last entry."""
        return self.base_index + len(self.entries)

    def term_at(self, index: int) -> int | None:
        """Return the term of an entry, None if it is missing."""
        if index == self.base_index:
            return self.base_term
        if self.base_index < index <= self.last_index:
            return self.entries[index - self.base_index - 1].term
        return None

    def add_entry(self, entry: Entry) -> None:
        """Add an entry; it replaces all entries from its index on."""
        if entry.index <= self.snapshot.index:
            raise CorruptData(
                f"entry {entry.index} comes after a snapshot that ends at {self.snapshot.index}"
            )
        if entry.index > self.last_index + 1 and self.entries:
            raise CorruptData(f"entry {entry.index} follows entry {self.last_index}")
        if not self.base_index < entry.index <= self.last_index + 1:
            # The previous entry was in a removed segment, so a snapshot contains it.
            self.base_index = entry.index - 1
            self.base_term = None
        del self.entries[entry.index - self.base_index - 1 :]
        self.entries.append(entry)

    def add_snapshot(self, snapshot: Snapshot) -> None:
        """Record a snapshot; if its term differs from the log's, it replaces all entries."""
        self.snapshot = snapshot
        if snapshot.index > self.base_index and self.term_at(snapshot.index) != snapshot.term:
            self.base_index = snapshot.index
            self.base_term = snapshot.term
            self.entries.clear()

    def after(self, snapshot: Snapshot) -> list[Entry] | None:
        """Return the entries after a snapshot, None if some of them are missing."""
        if snapshot.index < self.base_index:
            return None
        term = self.term_at(snapshot.index)
        if snapshot.index == self.base_index and term is None:
            # Terms never decrease in a log, so the leader's snapshot has replaced older entries.
            follows = not self.entries or self.entries[0].term >= snapshot.term
            return list(self.entries) if follows else []
        if term != snapshot.term:
            return []  # a snapshot from the leader, saved but not yet recorded before a crash
        return self.entries[snapshot.index - self.base_index :]
