"""Describes where a task may run because of its storage, and why."""

from collections.abc import Iterable
from typing import Final, NamedTuple

from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.model.spec_struct import ObjectStruct
from cluster.model.units import SECOND_NS, Timestamp

DAY_NS: Final = 24 * 3600 * SECOND_NS
ANYWHERE: Final[frozenset[NodeId]] = frozenset()


class AllowedNodes(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Where a task may run: on any node if `nodes` is empty, on none with a `refusal`.

    Attributes:
        reason: explains the restriction to `nodes`.
        is_brief: the refusal ends by itself within moments, or at the time `until`.
        lost: the volume whose data is out of reach.
        last_resort: the advice if that volume has no backup.
        problem: the first half of a refusal that was made by `refused`.
        remedy: the second half.
    """

    nodes: frozenset[NodeId] = ANYWHERE
    reason: str = ""
    refusal: str = ""
    is_brief: bool = False
    until: Timestamp | None = None
    lost: str = ""
    last_resort: str = ""
    problem: str = ""
    remedy: str = ""


class Offer(NamedTuple):
    """How the lost volumes of a service and its stack can come back.

    Attributes:
        until: the time at which the text has to be worded anew, as it has an age in it.
        can_restore: the text has a command that restores backups.
        failover_after_s: all of that happens automatically once the node has been down so long.
    """

    remedy: str
    until: Timestamp
    can_restore: bool = False
    failover_after_s: int = 0

    @property
    def text(self) -> str:
        """The remedy, and when it is applied automatically."""
        if not self.failover_after_s:
            return self.remedy
        when = f"once the node has been down for over {self.failover_after_s}s"
        return f"{self.remedy}, which happens automatically {when}"


def refused(problem: str, remedy: str) -> AllowedNodes:
    """Return the place of a task that runs nowhere until a person has applied the remedy."""
    return AllowedNodes(refusal=f"{problem}: {remedy}", problem=problem, remedy=remedy)


def common_place(places: Iterable[AllowedNodes], way_out: str) -> AllowedNodes:
    """Return what several places have in common; `way_out` is the advice if that is nothing."""
    allowed = ANYWHERE
    reasons = []
    for place in places:
        if place.refusal:
            return place
        if not place.nodes:
            continue
        reasons.append(place.reason)
        if allowed and not allowed & place.nodes:
            return refused(" and ".join(reasons), way_out)
        allowed = allowed & place.nodes if allowed else place.nodes
    return AllowedNodes(nodes=allowed, reason="; ".join(reasons))


def condition_of(node: Node, now: Timestamp) -> str:
    """Return why a node accepts no tasks, as the words after "which"."""
    if node.status.state == "down":
        return f"is down {_since(node.status.since, now)}"
    if node.status.state != "ready":
        return "has not registered yet"
    return "is drained" if node.spec.availability == "drain" else "is paused"


def _since(since: Timestamp, now: Timestamp) -> str:
    """Return "since" with the time of today or yesterday, or for how many days."""
    days = now // DAY_NS - since // DAY_NS
    if days > 1:
        return f"for {days} days"
    day = "yesterday, " if days == 1 else ""
    minutes = since % DAY_NS // (60 * SECOND_NS)
    return f"since {day}{minutes // 60:02}:{minutes % 60:02} UTC"
