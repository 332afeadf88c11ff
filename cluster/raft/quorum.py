"""Majorities: the result of an election, and the index that a majority has."""

from collections.abc import Collection, Mapping
from enum import Enum

LOSS_OF_QUORUM = "can't remove member from the raft: this would result in a loss of quorum"
"""The error message of Docker Swarm."""


class VoteResult(Enum):
    """The result of an election so far."""

    PENDING = "pending"
    WON = "won"
    LOST = "lost"


def majority(voter_count: int) -> int:
    """Return the size of a majority."""
    return voter_count // 2 + 1


def vote_result(voters: Collection[int], votes: Mapping[int, bool]) -> VoteResult:
    """Count votes (Raft paper, section 5.2).

    Args:
        voters: the members whose votes count.
        votes: replies so far.

    Returns:
        WON with a majority of votes, LOST if no majority is possible any more, or without voters.
    """
    needed = majority(len(voters))
    yes = sum(1 for voter in voters if votes.get(voter) is True)
    missing = sum(1 for voter in voters if voter not in votes)
    if voters and yes >= needed:
        return VoteResult.WON
    if yes + missing < needed:
        return VoteResult.LOST
    return VoteResult.PENDING


def committed_index(voters: Collection[int], matched: Mapping[int, int]) -> int:
    """Return the highest index that a majority of `voters` has (Raft paper, section 5.3).

    Args:
        voters: the members whose copies count.
        matched: highest index known to be durable on each member; 0 if missing.
    """
    if not voters:
        return 0
    indexes = sorted((matched.get(voter, 0) for voter in voters), reverse=True)
    return indexes[majority(len(voters)) - 1]
