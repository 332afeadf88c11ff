"""The mutable state of one Raft member, private to `RaftCore`.

The methods of `RaftState` only keep its parts consistent. The algorithm itself is in `election`,
`append`, `snapshot`, `transfer` and `read_index`.
"""

from collections.abc import Sequence
from typing import NamedTuple, Protocol

from cluster.raft.entry import ConfState, Entry, HardState, Snapshot
from cluster.raft.membership import Membership
from cluster.raft.messages import (
    AppendEntries,
    Heartbeat,
    HeartbeatReply,
    InstallSnapshot,
    Message,
    TimeoutNow,
    VoteRequest,
)
from cluster.raft.progress import Progress
from cluster.raft.raft_config import RaftConfig
from cluster.raft.raft_log import RaftLog
from cluster.raft.ready import ReadState, Role, SoftState


class RandomSource(Protocol):
    """The source of random numbers, such as `random.Random`."""

    def randrange(self, stop: int, /) -> int:
        """Return a number from 0 to `stop` - 1."""


class TermAndVote(NamedTuple):
    """A term, and the member that got this one's vote in it, 0 for none."""

    term: int
    vote: int


class RaftState:
    """The state of one member (Raft paper, figure 2, "State")."""

    def __init__(
        self,
        config: RaftConfig,
        hard: HardState,
        log: RaftLog,
        membership: Membership,
        rng: RandomSource,
    ) -> None:
        """Start as a follower, with the term and the vote that `hard` has restored from disk."""
        self.config = config
        self.id = config.id
        self._rng = rng

        # The persistent state.
        self.term = hard.term
        self.vote = hard.vote  # the member that got this one's vote in `term`, 0 for none
        self.log = log  # the copy in memory
        self.membership = membership  # the configurations in the log
        self.durable = TermAndVote(hard.term, hard.vote)  # as they are on disk

        # The role and the election. `reset` clears all of it but `role` and `slack`.
        self.role = Role.FOLLOWER
        self.leader = 0  # the leader of `term`, 0 while it is unknown
        self.votes: dict[int, bool] = {}  # the replies to this member's (pre-)votes, by member
        self.deferred: VoteRequest | None = None  # a pre-vote that waits for the lease to end
        self.slack = 0  # ticks that a slow link to the leader adds to the election timeout
        self.election_timeout = 0  # ticks after which it campaigns; randomized in every term
        # Ticks since the leader's last message; on a leader since the last check of the quorum.
        self.election_elapsed = 0

        # The replication by a leader. `reset` clears all of it.
        self.progress: dict[int, Progress] = {}  # of every member, by ID in ascending order
        self.heartbeat_elapsed = 0  # ticks since this leader's last heartbeat
        self.transferee = 0  # the member to which this leader transfers leadership, 0 for none
        self.uncommitted_bytes = 0  # the size of the proposals that are not committed yet
        self.append_due = False  # new entries wait to be sent
        self.commit_due = False  # a new commit index waits to be sent

        # The linearizable reads of a leader. `reset` clears all of it but `newest_read`.
        self.newest_read = 0  # the number of the read that began last
        self.heartbeat_due = False  # reads wait for a round of heartbeats
        self.waiting_reads: dict[int, int] = {}  # unconfirmed, by number: the index they must see
        self.read_acks: dict[int, int] = {}  # the newest read that each member has confirmed

        # The speed of the disk, by which a slow leader decides to transfer leadership.
        self.write_ticks = 0  # ticks since the current write began, 0 without one
        self.late_ticks = 0  # ticks of that write during which a majority already had the entries
        # The longest of the recent writes, each until this member or a majority of the others had
        # completed it.
        self.usual_write_ticks = 0.0

        # The output, which `RaftCore` hands to its caller.
        self.messages: list[Message] = []  # may be sent immediately
        self.messages_after_persist: list[Message] = []  # once term, vote and entries are durable
        self.read_states: list[ReadState] = []  # confirmed reads

        self.reset(self.term)  # chooses the election timeout, and fills `progress`

    @property
    def conf(self) -> ConfState:
        """The newest configuration in the log, committed or not."""
        return self.membership.current

    @property
    def may_campaign(self) -> bool:
        """Whether this member may become leader: it is a voter, or its removal is not committed.

        If the removal is in its log only, no other voter can win against this longer log. So it has
        to win itself, with a majority that does not include it, and complete the change (Raft
        thesis, section 4.2.2).
        """
        return self.id in self.conf.voters or self.id in self.membership.at(self.log.commit).voters

    @property
    def hard(self) -> HardState:
        """The state that has to survive a crash."""
        return HardState(self.term, self.vote, self.log.commit)

    @property
    def soft(self) -> SoftState:
        """Role, leader and term."""
        return SoftState(self.role, self.leader, self.term)

    def peers(self) -> list[int]:
        """Return the other members in ascending order."""
        return [peer for peer in self.progress if peer != self.id]

    def match_indexes(self) -> dict[int, int]:
        """Return the highest index that each member is known to have on disk."""
        return {peer: progress.match for peer, progress in self.progress.items()}

    def send(self, message: Message) -> None:
        """Queue a message; one that depends on unwritten state is sent after the next write.

        A leader's messages need not wait: its term was durable before it won, and entries count
        only once a majority has them on disk (Raft thesis, section 10.2.1). The reply to a
        heartbeat need not wait either if the term is durable.
        """
        is_of_leader = isinstance(message, AppendEntries | Heartbeat | InstallSnapshot | TimeoutNow)
        is_safe_reply = isinstance(message, HeartbeatReply) and message.term == self.durable.term
        if is_of_leader or is_safe_reply:
            self.messages.append(message)
        else:
            self.messages_after_persist.append(message)

    def reset(self, term: int) -> None:
        """Clear all state that belongs to a role, and the vote if the term is new."""
        if term != self.term:
            self.term = term
            self.vote = 0
        self.leader = 0
        self.votes = {}
        self.deferred = None
        self.election_elapsed = 0
        self.heartbeat_elapsed = 0
        self.randomize_election_timeout()
        self.transferee = 0
        self.uncommitted_bytes = 0
        self.append_due = False
        self.commit_due = False
        self.heartbeat_due = False
        self.waiting_reads = {}
        self.read_acks = {}
        self.rebuild_progress()

    def rebuild_progress(self) -> None:
        """Reset the progress of all members ("reinitialized after election", figure 2)."""
        self.progress = {member: self._new_progress() for member in self.conf.members}

    def append(self, entries: Sequence[Entry]) -> None:
        """Append a leader's own entries; a configuration among them takes effect immediately."""
        self.log.append(entries)
        if self.membership.append(entries):
            known = self.progress
            self.progress = {}
            for member in self.conf.members:
                progress = known.get(member) or self._new_progress()
                if member not in known:
                    progress.recent_active = True  # it has had no time to reply yet
                self.progress[member] = progress

    def accept(self, entries: Sequence[Entry]) -> None:
        """Accept entries from the leader whose predecessor matches, with their configurations."""
        new = self.log.accept(entries)
        if new:
            is_changed = self.membership.truncate(new[0].index)
            if self.membership.append(new) or is_changed:
                self.rebuild_progress()

    def restore(self, snapshot: Snapshot) -> None:
        """Replace log and configuration with a snapshot from the leader."""
        self.log.restore(snapshot)
        self.membership.restore(snapshot)
        self.rebuild_progress()

    def _new_progress(self) -> Progress:
        config = self.config
        return Progress(
            self.log.last_index + 1, config.max_inflight_messages, config.max_inflight_bytes
        )

    @property
    def election_ticks(self) -> int:
        """The minimum election timeout, including `slack`."""
        return self.config.election_ticks + self.slack

    def randomize_election_timeout(self) -> None:
        """Choose a new election timeout (Raft paper, section 5.2)."""
        spread = self._rng.randrange(self.config.election_ticks)
        self.election_timeout = self.election_ticks + spread
