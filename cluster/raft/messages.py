"""The messages between Raft members: one class for each request and its reply.

The requests are those of the Raft paper, figures 2 and 13, and from the Raft thesis pre-vote
(section 9.6) and TimeoutNow (3.10). Heartbeats are separate messages, which keeps them small and
lets them confirm reads. Tags and order of members are the wire format.
"""

import msgspec

from cluster.raft.entry import Entry, Snapshot


class _Envelope(msgspec.Struct, frozen=True, kw_only=True, array_like=True):
    """The members that all messages have."""

    sender: int  # Raft ID of the sender
    to: int  # Raft ID of the receiver
    term: int  # the sender's term; in a pre-vote the term in which it would campaign


class VoteRequest(_Envelope, frozen=True, kw_only=True, array_like=True, tag="vote"):
    """Requests a vote, or with `pre_vote` whether the receiver would grant one."""

    last_index: int  # index of the candidate's last entry
    last_term: int  # term of that entry
    pre_vote: bool = False  # the reply is not binding, and no term changes
    # The leader has requested this election, so its lease does not matter (thesis, section 4.2.3,
    # last paragraph).
    is_transfer: bool = False


class VoteReply(_Envelope, frozen=True, kw_only=True, array_like=True, tag="vote-reply"):
    """Reply to `VoteRequest`."""

    granted: bool  # the vote is granted
    pre_vote: bool = False  # as in the request


class AppendEntries(_Envelope, frozen=True, kw_only=True, array_like=True, tag="append"):
    """Entries to append after the entry at `prev_index`."""

    prev_index: int  # index of the entry before the first of `entries`
    prev_term: int  # its term
    commit: int  # the leader's commit index
    entries: tuple[Entry, ...] = ()  # consecutive entries; may be empty


class AppendReply(_Envelope, frozen=True, kw_only=True, array_like=True, tag="append-reply"):
    """Reply to `AppendEntries` and `InstallSnapshot`."""

    # The highest index known to match the leader's log; in a rejection the `prev_index` that did
    # not match.
    index: int
    rejected: bool = False  # the entry at `prev_index` is missing or has another term
    hint_index: int = 0  # in a rejection, the highest index that may match
    hint_term: int = 0  # the term of the follower's entry there, 0 if it has none


class Heartbeat(_Envelope, frozen=True, kw_only=True, array_like=True, tag="heartbeat"):
    """Keeps a follower from campaigning."""

    commit: int  # the commit index, limited to entries that this follower is known to have
    read_number: int = 0  # the newest read that waits for confirmation, 0 for none
    slack: int = 0  # ticks to add to the election timeout because of a slow link


class HeartbeatReply(_Envelope, frozen=True, kw_only=True, array_like=True, tag="heartbeat-reply"):
    """Reply to `Heartbeat`."""

    read_number: int = 0  # as in the heartbeat


class InstallSnapshot(_Envelope, frozen=True, kw_only=True, array_like=True, tag="snapshot"):
    """Replaces the receiver's log with a snapshot.

    The transport carries the state. The receiver must save it before it handles this message.
    """

    snapshot: Snapshot  # its description


class TimeoutNow(_Envelope, frozen=True, kw_only=True, array_like=True, tag="campaign-now"):
    """Makes the receiver, which has the leader's whole log, campaign immediately (thesis, 3.10)."""


Message = (
    VoteRequest
    | VoteReply
    | AppendEntries
    | AppendReply
    | Heartbeat
    | HeartbeatReply
    | InstallSnapshot
    | TimeoutNow
)
