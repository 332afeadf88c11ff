"""Keeps a manager's time right while the clock of its host is wrong.

Every call carries the caller's wall clock (`channel`), and `server` reports it here. A manager
takes the time of all its decisions from `ClusterClock`: expiry of certificates, tokens and leases,
and all that it stores.

That time is the host's, unless other nodes contradict it. Managers can outvote the host with any
other time. Workers are not trusted that far: they can only confirm a time that a manager's clock
shows, or the time that this host had before its clock jumped. If the confirmed time is behind the
host's, it is used for at most `HOLD_S`.

Clocks are compared by their origin: the time that a clock showed when this host's monotonic time
was 0.
"""

import math
import threading
from collections.abc import Iterable
from typing import Final, NamedTuple

from cluster.ca.identity import NodeIdentity
from cluster.model.ids import NodeId
from cluster.model.units import SECOND_NS, Timestamp
from cluster.runtime.clock import Clock

TOLERANCE_NS: Final = 60 * SECOND_NS
"""Two clocks agree if they differ by less than this."""

VOTE_S: Final = 3600.0
"""How long after a node's last call its clock still has a vote."""

HOLD_S: Final = 3600.0
"""How long workers alone can keep the time behind the host's, which delays every expiry."""

SETTING_S: Final = 900.0
"""How long a host may take to set its clock, if a manager starts with an invalid certificate."""

RETURN_S: Final = 30.0
"""How much of `SETTING_S` is left for the other nodes once the first node has connected."""

RENEWING_S: Final = 120.0
"""How long ``stack cluster renew`` may take to reach the other nodes, after the managers."""

_DECIDE_EVERY_S: Final = 1.0


class _Caller(NamedTuple):
    identity: NodeIdentity
    origin_ns: int  # what its clock showed when this host's monotonic time was 0
    heard_s: float


class ClusterClock:
    """A `Clock` with the time on which most nodes agree.

    Attributes:
        own: this manager's certificate.
        is_doubtful: the certificate was invalid by the host's clock at the start, and no other node
            has called since.
    """

    def __init__(self, host: Clock, own: NodeIdentity) -> None:
        """Begin with the time of `host`."""
        self._host = host
        self.own = own
        self._callers: dict[NodeId, _Caller] = {}
        self._voting = threading.Lock()  # computations read the time too
        self._managers: set[NodeId] = set()  # all that have called as managers
        self._decided_s = host.monotonic_s()
        self._host_origin_ns = self._origin_of(host.now())
        self._origin_ns = self._host_origin_ns  # of the elected clock
        self._held_until_s = math.inf
        self.is_doubtful = not _is_valid(own, host.now())
        self._clock_set_deadline_s = self._decided_s + (SETTING_S if self.is_doubtful else 0.0)

    def now(self) -> Timestamp:
        """Return the cluster's time in nanoseconds since 1970 (UTC)."""
        now = self._host.now()
        return Timestamp(now - self._error_ns(now))

    def monotonic_s(self) -> float:
        """Return the host's monotonic time."""
        return self._host.monotonic_s()

    def hear(self, caller: NodeIdentity, its_time: Timestamp) -> None:
        """Note the wall clock of a member that is calling."""
        before = self._callers.get(caller.node_id)
        origin_ns = self._origin_of(its_time)
        self._callers[caller.node_id] = _Caller(caller, origin_ns, self.monotonic_s())
        if self.is_doubtful and caller.node_id != self.own.node_id:
            self.is_doubtful = False
            self._clock_set_deadline_s = min(
                self._clock_set_deadline_s, self.monotonic_s() + RETURN_S
            )
        if caller.role == "manager":
            self._managers.add(caller.node_id)
            if before is None or not _agree(before.origin_ns, origin_ns):
                # Vote again at once: the caller may just have become the leader.
                self._decided_s = -_DECIDE_EVERY_S

    def expect_renewals(self) -> None:
        """Note that the clock is right, and that expired nodes are about to get certificates."""
        self.is_doubtful = False
        self._clock_set_deadline_s = self.monotonic_s() + RENEWING_S

    def forget(self, node_id: NodeId, *, as_manager: bool = False) -> None:
        """Stop counting the clock of a removed node; with `as_manager` only a manager's vote."""
        caller = self._callers.get(node_id)
        if caller is not None and (caller.identity.role == "manager" or not as_manager):
            del self._callers[node_id]

    def host_ahead_s(self) -> float:
        """Return how far the host's clock is ahead, negative if behind, 0 if it agrees."""
        return self._error_ns(self._host.now()) / SECOND_NS

    def ahead_s(self, node_id: NodeId) -> float:
        """Return how far a node's clock was ahead at its last call, negative if behind.

        The result is 0 if the clock agrees with the cluster's, or if the node has not called.
        """
        caller = self._callers.get(node_id)
        origin_ns = self._origin_of(self.now())
        if caller is None or _agree(caller.origin_ns, origin_ns):
            return 0.0
        return (caller.origin_ns - origin_ns) / SECOND_NS

    def shuts_out(self, node_id: NodeId) -> bool:
        """Return whether the host's clock may be why a node cannot connect.

        TLS checks certificates by the host's clock, and cannot be given another time.
        """
        if self.monotonic_s() < self._clock_set_deadline_s:
            return True
        caller = self._callers.get(node_id)
        now = self._host.now()
        identity = self.own if caller is None else caller.identity
        return bool(self._error_ns(now)) and not _is_valid(identity, now)

    def _error_ns(self, host_now: Timestamp) -> int:
        """Return how far the host's clock is ahead; vote again if that is due, or it has jumped."""
        host_ns = self._origin_of(host_now)
        now_s = self.monotonic_s()
        with self._voting:
            is_due = now_s - self._decided_s >= _DECIDE_EVERY_S
            if is_due or not _agree(host_ns, self._host_origin_ns):
                elected_ns = self._elect(host_ns, since_s=now_s - VOTE_S)
                self._decided_s = now_s
                self._host_origin_ns = host_ns
                self._origin_ns = elected_ns
            return 0 if self._origin_ns == self._host_origin_ns else host_ns - self._origin_ns

    def _elect(self, host_ns: int, *, since_s: float) -> int:
        """Return the clock that most managers agree with, and update `_held_until_s`.

        A tie goes to the clock that most nodes agree with, and then to the clock elected before.
        Each clock is given by its origin. Only nodes that have called since `since_s` vote.
        """

        def voters(among: Iterable[NodeId]) -> list[_Caller]:
            callers = (self._callers.get(one) for one in among if one != self.own.node_id)
            return [caller for caller in callers if caller and caller.heard_s >= since_s]

        known = voters(sorted(self._managers))
        managers = [caller.origin_ns for caller in known if caller.identity.role == "manager"]
        contradicting = [one for one in (self._origin_ns, *managers) if not _agree(one, host_ns)]
        nodes = []
        if contradicting:  # counting all nodes is needed only if a clock contradicts the host's
            nodes = [host_ns, *(caller.origin_ns for caller in voters(list(self._callers)))]
        if managers:  # the only manager would always outvote its workers
            managers.append(host_ns)

        def support(origin_ns: int) -> tuple[int, int, bool]:
            return (
                sum(_agree(origin_ns, one) for one in managers),
                sum(_agree(origin_ns, one) for one in nodes),
                _agree(origin_ns, self._origin_ns),
            )

        elected = max((host_ns, *contradicting), key=support) if contradicting else host_ns
        now_s = self.monotonic_s()
        # A time behind the host's that no manager confirms is held for `HOLD_S` at most.
        is_held = elected < host_ns and not any(_agree(elected, one) for one in managers)
        self._held_until_s = min(self._held_until_s, now_s + HOLD_S) if is_held else math.inf
        return elected if now_s < self._held_until_s else host_ns

    def _origin_of(self, time: Timestamp) -> int:
        """Return what a clock that shows `time` now showed at the monotonic time 0.

        That stays the same while the clock runs, so readings from different moments compare.
        """
        return time - round(self.monotonic_s() * SECOND_NS)


def _agree(one_ns: int, other_ns: int) -> bool:
    return abs(one_ns - other_ns) < TOLERANCE_NS


def _is_valid(identity: NodeIdentity, now: Timestamp) -> bool:
    return identity.not_before <= now <= identity.not_after
