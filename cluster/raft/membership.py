"""Membership changes, one member at a time (Raft thesis, sections 4.1 to 4.3).

A configuration is a log entry. A member uses the newest one in its log, committed or not, and
returns to the previous one if that entry is replaced. Consecutive configurations differ in one
voter at most, so their majorities overlap.

That holds only for consecutive configurations. Two leaders of different terms could change the same
configuration in two directions, to majorities that do not overlap. This error was found after the
thesis was published ("bug in single-server membership changes", raft-dev, 10 July 2015). Therefore
`RaftCore.propose_conf` changes nothing before an entry of the leader's own term is committed.
"""

from collections.abc import Sequence
from typing import Final

import msgspec

from cluster.raft.entry import ConfState, Entry, Snapshot

encode_conf: Final = msgspec.msgpack.Encoder().encode
_decode_conf: Final = msgspec.msgpack.Decoder(ConfState).decode


class Membership:
    """The configurations in one member's log, beginning with that of its newest snapshot."""

    def __init__(self, snapshot: Snapshot, entries: Sequence[Entry]) -> None:
        """Collect the configurations of the newest snapshot and of all entries after it."""
        self._steps: list[tuple[int, ConfState]] = [(snapshot.index, snapshot.conf)]
        self.append(entries)

    @property
    def current(self) -> ConfState:
        """The newest configuration, which is the effective one (thesis, 4.1)."""
        return self._steps[-1][1]

    @property
    def index(self) -> int:
        """Index of the entry or snapshot with the newest configuration."""
        return self._steps[-1][0]

    def at(self, index: int) -> ConfState:
        """Return the configuration at `index`, which must not be compacted."""
        for since, conf in reversed(self._steps):
            if since <= index:
                return conf
        raise AssertionError(f"the configuration at index {index} is compacted")

    def append(self, entries: Sequence[Entry]) -> bool:
        """Add the configurations among new entries; return whether there are any."""
        steps = [(e.index, _decode_conf(e.data)) for e in entries if e.changes_members]
        self._steps.extend(steps)
        return bool(steps)

    def truncate(self, index: int) -> bool:
        """Remove the configurations from `index` on; return whether there were any."""
        before = len(self._steps)
        while self._steps[-1][0] >= index and len(self._steps) > 1:
            self._steps.pop()
        return len(self._steps) < before

    def restore(self, snapshot: Snapshot) -> None:
        """Replace all configurations with that of a snapshot from the leader."""
        self._steps = [(snapshot.index, snapshot.conf)]

    def compact(self, index: int) -> None:
        """Remove the configurations that were replaced at or before `index`."""
        while len(self._steps) > 1 and self._steps[1][0] <= index:
            del self._steps[0]


def conf_change_error(old: ConfState, new: ConfState) -> str | None:
    """Return why `new` must not follow `old`, None if it may.

    Args:
        old: the effective configuration, which must be committed.
        new: the proposed one.
    """
    if not new.voters:
        return "at least one voter must remain"
    for name, ids in (("voters", new.voters), ("learners", new.learners)):
        if list(ids) != sorted(set(ids)) or any(raft_id <= 0 for raft_id in ids):
            return f"{name}: {ids} must be distinct IDs above 0 in ascending order"
    both = set(new.voters) & set(new.learners)
    if both:
        return f"{min(both)} cannot be both voter and learner"
    changed = [
        member
        for member in sorted({*old.members, *new.members})
        if _rank(member, old) != _rank(member, new)
    ]
    if len(changed) != 1:
        return f"exactly one member can change at a time, not {len(changed)}"
    return None


def _rank(member: int, conf: ConfState) -> int:
    if member in conf.voters:
        return 2
    return 1 if member in conf.learners else 0
