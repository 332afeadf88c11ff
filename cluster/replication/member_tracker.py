"""Tracks which members of the Raft group are reachable and how far they lag behind the leader.

A member that replies to heartbeats is active. It is reachable only if it also gets the committed
entries. On a link that carries heartbeats and no entries, it would be of no use in a majority.
`driver` feeds the tracker.
"""

import asyncio
from dataclasses import dataclass
from typing import Final

from cluster.model.nodes.manager_lag import ManagerLag
from cluster.raft.core import RaftCore
from cluster.raft.ready import Role

ACTIVE_S: Final = 2.0
"""A member without a message for longer is unreachable."""

MAX_LAG_S: Final = 10.0
"""A member that lacks an entry committed longer ago is lagging, and so unreachable."""


@dataclass(slots=True)
class _Target:
    """A commit index that a member has to reach, after which the current one replaces it."""

    index: int
    set_at_s: float
    was_reached: bool = False


class MemberTracker:
    """The members as this one sees them; only the leader knows their lag."""

    def __init__(self, core: RaftCore) -> None:
        """Track the members of `core`."""
        self._core = core
        self._last_message_s: dict[int, float] = {}
        self._targets: dict[int, _Target] = {}
        self._term = 0
        self._last_indexes: tuple[int, ...] = ()
        self._last_progress_s = 0.0

    def record_message(self, member: int) -> None:
        """Record that a member has sent a message."""
        self._last_message_s[member] = _now_s()

    def update(self) -> None:
        """Check the progress of all members; to be called once a tick."""
        core = self._core
        now_s = _now_s()
        if core.soft.role is not Role.LEADER:
            self._targets.clear()
            return
        if core.soft.term != self._term:
            self._term = core.soft.term
            self._targets.clear()
        commit = core.log.commit
        progress = core.progress
        for member in [member for member in self._targets if member not in progress]:
            del self._targets[member]
        for member, known in progress.items():
            target = self._targets.get(member)
            if target is None:
                self._targets[member] = _Target(commit, now_s)
            elif known.match >= target.index:
                target.index = commit
                target.set_at_s = now_s
                target.was_reached = True
        indexes = (commit, *(known.match for known in progress.values()))
        if indexes != self._last_indexes:
            self._last_indexes = indexes
            self.record_progress()

    def record_progress(self) -> None:
        """Record that replication has made progress."""
        self._last_progress_s = _now_s()

    def active_since(self, since_s: float) -> frozenset[int]:
        """Return the members that have sent a message after `since_s`, and this one."""
        active = {member for member, at_s in self._last_message_s.items() if at_s > since_s}
        return frozenset(active | {self._core.id}) & frozenset(self._core.conf.members)

    def reachable(self) -> frozenset[int]:
        """Return the members that are active and, as far as is known, do not lag."""
        lagging = {lag.raft_id for lag in self.lagging()}
        return self.active_since(_now_s() - ACTIVE_S) - lagging

    def caught_up(self) -> frozenset[int]:
        """Return the learners that can become voters: reachable, with all that was committed."""
        core = self._core
        if core.soft.role is not Role.LEADER:
            return frozenset()
        reachable = self.reachable()
        ready = set()
        for learner in core.conf.learners:
            target = self._targets.get(learner)
            has_reached_target = target is not None and target.was_reached
            if learner in reachable and core.is_caught_up(learner) and has_reached_target:
                ready.add(learner)
        return frozenset(ready)

    def lagging(self) -> tuple[ManagerLag, ...]:
        """Return the members that have lacked a committed entry for `MAX_LAG_S`."""
        progress = self._core.progress
        commit = self._core.log.commit
        now_s = _now_s()
        return tuple(
            self._lag(member, commit, now_s - target.set_at_s)
            for member, target in self._targets.items()
            if member in progress
            and progress[member].match < target.index
            and now_s - target.set_at_s >= MAX_LAG_S
        )

    def without_newest_entry(self) -> tuple[ManagerLag, ...]:
        """Return the members that lack the newest entry, committed or not."""
        last = self._core.log.last_index
        stalled_s = self.stalled_s()
        return tuple(
            self._lag(member, last, stalled_s)
            for member, known in self._core.progress.items()
            if known.match < last
        )

    def stalled_s(self) -> float:
        """Return for how many seconds replication has made no progress, on the leader."""
        return _now_s() - self._last_progress_s

    def _lag(self, member: int, last: int, seconds: float) -> ManagerLag:
        log = self._core.log
        match = self._core.progress[member].match
        missing = log.between(max(match, log.first_index - 1), last)
        size_bytes = sum(len(entry.data) for entry in missing)
        return ManagerLag(
            raft_id=member, entries=last - match, size_bytes=size_bytes, seconds=int(seconds)
        )


def _now_s() -> float:
    return asyncio.get_running_loop().time()
