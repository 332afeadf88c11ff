"""Reads from the state which paths between nodes are bad, and which nodes keep losing contact.

The doctor and the problems of services (`cluster.conditions.faults`) both say it in
these words.
"""

from typing import Final, NamedTuple

from cluster.model.networks.reach import Silence
from cluster.model.nodes.node import Node
from cluster.model.units import SECOND_NS, Timestamp
from cluster.store.state import ClusterState

SILENCE_MINUTES: Final = 10
"""A silence is told of for so long."""

_FLAPPING_SILENCES: Final = 3
"""So many within that time are no accident."""

FLAPPING: Final = "keeps losing contact with the managers"


class BadPair(NamedTuple):
    """Two nodes whose tunnels carry nothing, or with `is_lossy` only a part of the packets."""

    node: Node
    other: Node
    is_encrypted: bool
    is_lossy: bool

    @property
    def text(self) -> str:
        """What is wrong, as words that follow the name of the first node."""
        fault = "loses packets to or from" if self.is_lossy else "has no connection with"
        networks = "encrypted networks" if self.is_encrypted else "networks"
        return f"{fault} {self.other.shown_name} in the {networks} of tasks"


def bad_pairs(state: ClusterState) -> list[BadPair]:
    """Return each bad path between nodes that are not down once, the dead ones first."""
    pairs: dict[tuple[str, str, bool], BadPair] = {}
    for reporter in state.nodes.find("unsteady", ""):
        for path in reporter.reach.bad_paths:
            peer = state.node(path.node_id)
            if peer is None or "down" in (reporter.status.state, peer.status.state):
                continue
            node, other = sorted((reporter, peer), key=lambda one: (one.hostname, one.id))
            key = node.id, other.id, path.is_encrypted
            if key not in pairs or not path.is_lossy:
                pairs[key] = BadPair(node, other, path.is_encrypted, path.is_lossy)
    return sorted(pairs.values(), key=lambda pair: (pair.is_lossy, pair.node.hostname, pair.text))


def recent_silences(node: Node, now: Timestamp) -> list[Silence]:
    """Return the silences of a node that have ended lately, the oldest first."""
    since = now - SILENCE_MINUTES * 60 * SECOND_NS
    return [silence for silence in node.silences if silence.ended_at >= since]


def is_flapping(node: Node, now: Timestamp) -> bool:
    """Whether a node has lately been silent again and again."""
    return len(recent_silences(node, now)) >= _FLAPPING_SILENCES
