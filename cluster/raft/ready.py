"""`Ready`, the batch of work that `RaftCore` hands to its caller, and the values in it."""

from enum import Enum

import msgspec

from cluster.raft.entry import Entry, HardState, Snapshot
from cluster.raft.messages import Heartbeat, HeartbeatReply, Message


class Role(Enum):
    """The role of a member in its term (Raft paper, section 5.1; pre-candidate: thesis, 9.6)."""

    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre-candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"


class SoftState(msgspec.Struct, frozen=True):
    """State that need not survive a crash."""

    role: Role = Role.FOLLOWER  # this member's role
    leader: int = 0  # Raft ID of the leader, 0 while unknown
    term: int = 0  # the current term


class ReadState(msgspec.Struct, frozen=True):
    """A read that is ready once `index` is applied (Raft thesis, section 6.4)."""

    number: int  # as `RaftCore.read_index` returned it
    index: int  # the state must include this entry


class Ready(msgspec.Struct, frozen=True, kw_only=True):
    """A batch of work. Its order is part of the algorithm: see `cluster.raft.core`."""

    soft: SoftState | None = None  # role, leader and term, if they changed
    hard: HardState | None = None  # the hard state to write, if it changed
    # To append to the log on disk. If the first index is within that log, it replaces all entries
    # from there on.
    entries: tuple[Entry, ...] = ()
    # From the leader; replaces the log and the state machine's state.
    snapshot: Snapshot | None = None
    committed: tuple[Entry, ...] = ()  # entries to apply, in order
    messages: tuple[Message, ...] = ()  # to send immediately
    # To send once snapshot, entries and hard state are durable.
    messages_after_persist: tuple[Message, ...] = ()
    read_states: tuple[ReadState, ...] = ()  # confirmed reads
    # The write must be synced. If false, only the commit index has changed, and writing it can wait
    # for the next batch.
    must_sync: bool = False

    @property
    def is_routine(self) -> bool:
        """Whether it holds only heartbeats or replies to them, for which no read waits."""
        return self == Ready(messages=self.messages) and all(
            isinstance(message, Heartbeat | HeartbeatReply) and not message.read_number
            for message in self.messages
        )
