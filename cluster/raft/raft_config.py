"""Settings of one Raft member; times are in ticks, whose length the caller chooses."""

import msgspec


class RaftConfig(msgspec.Struct, frozen=True, kw_only=True):
    """Fixed for the life of a `RaftCore`.

    Attributes:
        id: this member's Raft ID, above 0. No other member may ever use it again.
        election_ticks: minimum election timeout; a random part below the same number is added (Raft
            paper, section 5.2).
        heartbeat_ticks: interval of a leader's heartbeats; must be below `election_ticks`.
        max_slack_ticks: limit of what a slow link adds to `election_ticks`.
        max_append_bytes: limit of the entries in one message; one entry is always sent.
        max_inflight_messages: limit of messages to a follower without a reply.
        max_inflight_bytes: limit of the entries in these messages; one message is always sent.
        max_learner_lag: a learner that lacks more entries than this cannot become a voter, so that
            the group does not have to wait for it (Raft thesis, section 4.2.1).
        max_write_ticks: if one write takes longer, this member stops sending heartbeats and replies
            to them, so that a member with a working disk becomes leader.
        max_uncommitted_bytes: limit of the leader's uncommitted proposals; one is always accepted.
        pre_vote: hold a pre-vote before an election, so that a member that was partitioned does not
            depose the leader when it returns (Raft thesis, section 9.6).
        check_quorum: a leader without replies from a quorum steps down, and members with a live
            leader do not vote (Raft thesis, sections 6.2 and 4.2.3).
    """

    id: int
    election_ticks: int = 10
    heartbeat_ticks: int = 1
    max_slack_ticks: int = 50
    max_append_bytes: int = 1 << 20
    max_inflight_messages: int = 256
    max_inflight_bytes: int = 32 << 20
    max_learner_lag: int = 1000
    max_write_ticks: int = 100
    max_uncommitted_bytes: int = 64 << 20
    pre_vote: bool = True
    check_quorum: bool = True

    def __post_init__(self) -> None:
        """Check the values that no cluster works with."""
        if self.id <= 0:
            msg = f"raft id: {self.id} must be above 0"
            raise ValueError(msg)
        if not 0 < self.heartbeat_ticks < self.election_ticks:
            msg = (
                f"heartbeat_ticks: {self.heartbeat_ticks} must be above 0 and below "
                f"election_ticks ({self.election_ticks})"
            )
            raise ValueError(msg)
