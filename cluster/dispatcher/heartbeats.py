"""Keeps the deadline by which each node must send its next heartbeat.

Pure: random numbers and the time, in seconds of a monotonic clock, are arguments. The period varies
by a tenth at every heartbeat, so that nodes that registered together spread out.

Silence counts only while the manager keeps up. `dispatcher` measures for how long it did not, and
`excuse` adds that time to all deadlines.
"""

import math
from collections.abc import Callable
from typing import Final

import msgspec

from cluster.errors import NotFound
from cluster.model.ids import NodeId

GRACE_FACTOR: Final = 4.0
"""A node is down after this many periods (`Cluster.heartbeat_period_ns`) without a heartbeat."""

RETURN_FACTOR: Final = 6.0
SHORTEST_RETURN_S: Final = 5.0
"""After a change of leader nodes have 6 periods, at least 5 s, to register."""

MANY_AT_ONCE: Final = 10
MUCH_AT_ONCE: Final = 0.1
"""If this many nodes and this share of all are silent at once, this manager is probably the cause.

Their deadlines are then extended once: replacing all their tasks would add to its load and make
more nodes late.
"""

BEATS_A_SECOND: Final = 250
"""The highest rate of heartbeats: the period grows with the number of nodes."""

SPARE_PERIODS: Final = 30.0
"""The most that one silence is extended by, beyond the time that the manager has lost. So a dead
node is found even if the manager is never idle."""

SPARE_ATTEMPTS: Final = 4
"""In addition, a node of a large cluster gets the pauses of this many attempts at a new leader."""

_OVERDUE_PERIODS: Final = 1.5  # after so long a silence, a heartbeat is missing
_LONG_DELAY_S: Final = 2.0  # after so long a delay of the manager, nodes may have hung up
_JITTER: Final = 0.1  # the share by which a period is longer or shorter, at most


def beat_period_s(period_s: float, nodes: int) -> float:
    """Return the heartbeat period for a number of nodes, where `period_s` is the cluster's."""
    return max(period_s, nodes / BEATS_A_SECOND)


class _Watched(msgspec.Struct, kw_only=True, gc=False):
    session_id: str  # "" for a node that has not registered yet
    heard_s: float
    deadline_s: float
    extra_s: float = 0.0  # for how long the node may delay each attempt to register
    spared_s: float = 0.0  # see `SPARE_PERIODS`
    is_extended: bool = False  # its deadline was extended once

    def spare(self, most_s: float, now_s: float, period_s: float) -> None:
        """Extend the deadline by at most `most_s`.

        It ends no later than the time that a node gets to register again, counted from `now_s`. All
        extensions of one silence together are limited by `SPARE_PERIODS` and `SPARE_ATTEMPTS`.
        """
        missing_s = now_s + _return_s(period_s) + self.extra_s - self.deadline_s
        left_s = SPARE_PERIODS * period_s + SPARE_ATTEMPTS * self.extra_s - self.spared_s
        spare_s = max(0.0, min(most_s, missing_s, left_s))
        self.deadline_s += spare_s
        self.spared_s += spare_s


class Heartbeats:
    """The deadlines of all nodes."""

    def __init__(self, draw: Callable[[], float]) -> None:
        """Start without nodes; `draw` returns a random number in [0, 1)."""
        self._draw = draw
        self._nodes: dict[NodeId, _Watched] = {}
        self._returned: set[NodeId] = set()  # expected nodes, since the last `take_late`

    def __contains__(self, node_id: NodeId) -> bool:
        return node_id in self._nodes

    def expect_return(
        self, node_id: NodeId, now_s: float, period_s: float, extra_s: float = 0.0
    ) -> None:
        """Give a node without a session the longer grace period to open one."""
        self._nodes[node_id] = _Watched(
            session_id="",
            heard_s=now_s,
            deadline_s=now_s + _return_s(period_s) + extra_s,
            extra_s=extra_s,
        )

    def open_session(self, node_id: NodeId, session_id: str, now_s: float, period_s: float) -> None:
        """Watch a session, in place of the node's earlier one."""
        before = self._nodes.get(node_id)
        if before is not None and not before.session_id:
            self._returned.add(node_id)
        extra_s = before.extra_s if before else 0.0  # the node may have given up this attempt
        deadline_s = now_s + GRACE_FACTOR * period_s + extra_s
        self._nodes[node_id] = _Watched(
            session_id=session_id, heard_s=now_s, deadline_s=deadline_s, extra_s=extra_s
        )

    def beat(self, node_id: NodeId, session_id: str, now_s: float, period_s: float) -> float:
        """Extend a node's deadline, and return the seconds until its next heartbeat.

        Raises:
            NotFound: the session is not the node's current one; it must open a new one.
        """
        self.check(node_id, session_id)
        next_s = period_s * (1.0 - _JITTER + 2.0 * _JITTER * self._draw())
        self._nodes[node_id].extra_s = 0.0
        self.open_session(node_id, session_id, now_s, next_s)
        return next_s

    def check(self, node_id: NodeId, session_id: str) -> None:
        """Check that this is the node's current session.

        Raises:
            NotFound: it is not.
        """
        watched = self._nodes.get(node_id)
        if watched is None or not session_id or watched.session_id != session_id:
            raise NotFound(f"session of node {node_id} not found: register again")

    def end(self, node_id: NodeId) -> None:
        """Stop watching a node."""
        self._nodes.pop(node_id, None)

    def take_late(self, now_s: float, period_s: float) -> list[NodeId]:
        """Return the nodes whose deadline has passed, sorted, and stop watching them.

        It may extend deadlines first. If many nodes have been silent for half of their time, each
        late node gets the full time once more. While many nodes register, those without a session
        get more time too, as they may be waiting at another manager.
        """
        returned = len(self._returned)
        self._returned = set()
        if returned >= MANY_AT_ONCE:
            for watched in self._nodes.values():
                if not watched.session_id:
                    watched.spare(math.inf, now_s, period_s)
        late = sorted(
            node_id for node_id, watched in self._nodes.items() if watched.deadline_s <= now_s
        )
        if late and self._are_many_silent(now_s, period_s):
            late = self._extend_once(late, now_s + GRACE_FACTOR * period_s)
        for node_id in late:
            del self._nodes[node_id]
        return late

    def _are_many_silent(self, now_s: float, period_s: float) -> bool:
        """Whether so many nodes have used up half of their time that this manager is suspect."""
        half_time_s = now_s + GRACE_FACTOR / 2 * period_s
        silent = sum(watched.deadline_s <= half_time_s for watched in self._nodes.values())
        return silent >= max(MANY_AT_ONCE, MUCH_AT_ONCE * len(self._nodes))

    def _extend_once(self, late: list[NodeId], deadline_s: float) -> list[NodeId]:
        """Give late nodes a new deadline; return those already extended, which stay late."""
        still_late = []
        for node_id in late:
            watched = self._nodes[node_id]
            if watched.is_extended:
                still_late.append(node_id)
            else:
                watched.deadline_s = deadline_s
                watched.is_extended = True
        return still_late

    def next_deadline_s(self) -> float | None:
        """Return the earliest deadline, None without nodes."""
        return min((watched.deadline_s for watched in self._nodes.values()), default=None)

    def is_any_overdue(self, now_s: float, period_s: float) -> bool:
        """Whether a node has missed a heartbeat, or its deadline."""
        since_s = now_s - _OVERDUE_PERIODS * period_s
        return any(w.heard_s < since_s or w.deadline_s <= now_s for w in self._nodes.values())

    def overdue(self, now_s: float, period_s: float) -> list[NodeId]:
        """Return the nodes that have missed a heartbeat, sorted."""
        since_s = now_s - _OVERDUE_PERIODS * period_s
        return sorted(node_id for node_id, one in self._nodes.items() if one.heard_s < since_s)

    def extend(self, seconds: float) -> None:
        """Extend all deadlines."""
        for watched in self._nodes.values():
            watched.deadline_s += seconds

    def excuse(self, lost_s: float, now_s: float, period_s: float, extra_s: float = 0.0) -> None:
        """Extend all deadlines, as this manager has kept the nodes waiting for the last `lost_s`.

        After a long delay the nodes may have lost their connections, so they get time to register.
        """
        for watched in self._nodes.values():
            watched.deadline_s += min(lost_s, now_s - watched.heard_s)
            if lost_s >= min(period_s, _LONG_DELAY_S):
                watched.extra_s = max(watched.extra_s, extra_s)
                watched.spare(math.inf, now_s, period_s)
            elif watched.deadline_s > now_s:  # the delay may have begun before it was noticed
                watched.spare(lost_s, now_s, period_s)


def _return_s(period_s: float) -> float:
    return max(RETURN_FACTOR * period_s, SHORTEST_RETURN_S)
