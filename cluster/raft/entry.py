"""The durable values of Raft: log entries, hard state, configurations, snapshot descriptions.

`cluster.replication` stores them and sends them to other members, so their fields are formats.
"""

import msgspec


class Entry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A log entry."""

    index: int  # position in the log, starting at 1
    term: int  # term of the leader that created it
    data: bytes = b""  # a command for the state machine; empty in a no-op
    changes_members: bool = False  # `data` is a `ConfState` instead (Raft thesis, section 4.1)


class HardState(msgspec.Struct, frozen=True, array_like=True):
    """State that must survive a crash ("persistent state", Raft paper, figure 2)."""

    term: int = 0  # the latest term that this member has seen
    vote: int = 0  # the member that got its vote in that term, 0 for none
    # Highest index known to be committed. It only speeds up a restart: an older value is safe.
    commit: int = 0


class ConfState(msgspec.Struct, frozen=True, array_like=True):
    """The members of a group ("configuration", Raft paper, section 6)."""

    voters: tuple[int, ...] = ()  # Raft IDs in ascending order
    # Raft IDs, in ascending order, of members that get the log and do not vote (thesis, section
    # 4.2.1, "non-voting members").
    learners: tuple[int, ...] = ()

    @property
    def members(self) -> tuple[int, ...]:
        """Voters and learners in ascending order."""
        return tuple(sorted({*self.voters, *self.learners}))


class Snapshot(msgspec.Struct, frozen=True, array_like=True):
    """The description of a snapshot, which replaces the log up to `index` (Raft paper, section 7).

    The storage finds the state itself by index and term.
    """

    index: int = 0  # index of the last entry in the snapshot; 0 in the empty one
    term: int = 0  # term of that entry
    conf: ConfState = ConfState()  # configuration at that entry
