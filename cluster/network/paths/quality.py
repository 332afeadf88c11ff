"""Judges the path to another node by the answers to its probes, for `watch`; pure.

A *round* sends a few packets at once. An answer counts for its round however late it comes, and
only rounds count, not seconds. So a stall of this node itself is not taken for a bad path.
"""

from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

ROUND_S: Final = 2.0
PACKETS: Final = 4

MAX_PATHS_A_ROUND: Final = 32
"""A node with more paths takes them in turn, so the probes of a cluster grow only with its size."""

_SILENT_ROUNDS: Final = 4
"""A path is dead after so many unanswered rounds. A lost handshake of WireGuard takes three."""

_KEPT_ROUNDS: Final = 8
_LOSSY_ROUNDS: Final = 4
"""A path is lossy once so many of the kept rounds have lost a part of their packets. A short outage
loses whole rounds, and so does not count."""

_CALM_ROUNDS: Final = 1
"""It is good again when no more than this many have."""


class NodePath(NamedTuple):
    """The plain or the encrypted tunnels to the node with an index."""

    index_of_node: int
    is_encrypted: bool


class PathQuality:
    """The last rounds of one path; `last_round` is the number of the newest."""

    def __init__(self) -> None:
        self.last_round = 0
        self.is_dead = False
        self.is_lossy = False
        self._answers: dict[int, int] = {}  # by the number of the round, the oldest first

    def begin_round(self, number: int) -> None:
        """Record that the packets of a round are sent."""
        self.last_round = number
        self._answers[number] = 0
        if len(self._answers) > _KEPT_ROUNDS:
            del self._answers[min(self._answers)]

    def count_answer(self, number: int) -> None:
        """Record the answer to one packet of a round."""
        if number in self._answers:
            self._answers[number] += 1

    def judge(self) -> None:
        """Update `is_dead` and `is_lossy`, once the last round has had its time."""
        counts = list(self._answers.values())
        self.is_dead = len(counts) >= _SILENT_ROUNDS and not any(counts[-_SILENT_ROUNDS:])
        partial = sum(0 < count < PACKETS for count in counts)
        self.is_lossy = partial > _CALM_ROUNDS if self.is_lossy else partial >= _LOSSY_ROUNDS

    @property
    def is_in_doubt(self) -> bool:
        """Whether the path counts as good, although its last round has lost packets."""
        has_lost = self._answers.get(self.last_round, PACKETS) < PACKETS
        return has_lost and not (self.is_dead or self.is_lossy)


def due_paths(paths: Mapping[NodePath, PathQuality]) -> Iterable[NodePath]:
    """Return the paths of the next round: those in doubt, then those that have waited longest."""
    ranked = sorted(paths, key=lambda path: (not paths[path].is_in_doubt, paths[path].last_round))
    return ranked[:MAX_PATHS_A_ROUND]
