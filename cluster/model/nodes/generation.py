"""Makes the Raft IDs of managers, which contain the generation of their Raft group.

`--force-new-cluster` and `restore` begin a new generation with one manager. The managers of the old
group may still run and have a majority there, and may give IDs to new members. So each generation
has IDs of its own: its number, which is the Unix time of its beginning, and six more digits. The
first generation, which `init` begins, has the number 0. Raft messages contain the IDs of sender and
receiver, and so their generation.

    2                   the second member of a cluster in its first generation
    1798000000000001    the first manager of a generation that began in December 2026
"""

from typing import Final

from cluster.model.units import SECOND_NS, Timestamp

IDS: Final = 1_000_000
"""Number of IDs in a generation."""


FIRST_RAFT_ID: Final = 1
"""The Raft ID of a cluster's first manager."""


def generation_of(raft_id: int) -> int:
    """Return the generation of a member's ID."""
    return raft_id // IDS


def first_id(generation: int) -> int:
    """Return the ID of a generation's first manager."""
    return generation * IDS + 1


def next_generation(generation: int, now: Timestamp) -> int:
    """Return the number of a generation that begins now and follows another one."""
    return max(generation + 1, now // SECOND_NS)
