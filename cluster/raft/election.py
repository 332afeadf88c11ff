"""Leader election: campaigning, voting, winning and stepping down.

Sources: Raft paper, sections 5.2 and 5.4.1; for pre-vote, check-quorum and the leader's lease Raft
thesis, sections 9.6, 6.2 and 4.2.3.

The lease is the minimum election timeout after the leader's last message. During it, a member
ignores requests for its vote.
"""

from cluster.raft import append
from cluster.raft.messages import VoteReply, VoteRequest
from cluster.raft.quorum import VoteResult, vote_result
from cluster.raft.ready import Role
from cluster.raft.state import RaftState


def become_follower(state: RaftState, term: int, leader: int) -> None:
    """Follow `leader` in `term`; 0 if the leader is not known yet (Raft paper, section 5.1)."""
    state.reset(term)
    state.role = Role.FOLLOWER
    state.leader = leader


def campaign(state: RaftState, *, is_transfer: bool = False) -> None:
    """Start an election, if this member may become leader.

    Args:
        state: of this member.
        is_transfer: the leader has requested it, so the pre-vote is skipped.
    """
    if state.role is Role.LEADER or not state.may_campaign:
        return
    if state.config.pre_vote and not is_transfer:
        _become_pre_candidate(state)
    else:
        _become_candidate(state, is_transfer=is_transfer)


def handle_vote_request(state: RaftState, message: VoteRequest) -> None:
    """Grant or reject a vote (Raft paper, figure 2, "RequestVote RPC", and 5.4.1).

    Each term has one vote, first come, first served, and only for a log that is at least as
    up-to-date as this one. A pre-vote follows the same rule for the term in which the sender would
    campaign, without using up the vote (thesis, 9.6). `RaftCore.step` has handled other terms.
    """
    is_repeated = state.vote == message.sender
    is_vote_free = state.vote == 0 and state.leader == 0
    is_for_later_term = message.pre_vote and message.term > state.term
    may_vote = is_repeated or is_vote_free or is_for_later_term
    granted = may_vote and state.log.is_up_to_date(message.last_index, message.last_term)
    if granted and not message.pre_vote:
        state.vote = message.sender
        state.election_elapsed = 0
    state.send(
        VoteReply(
            sender=state.id,
            to=message.sender,
            term=message.term if granted else state.term,
            granted=granted,
            pre_vote=message.pre_vote,
        )
    )
    if message.pre_vote and message.term > state.term:
        _yield_or_campaign_early(state, message, granted=granted)


def handle_vote_reply(state: RaftState, message: VoteReply) -> None:
    """Count a vote (Raft paper, section 5.2)."""
    requested_as = Role.PRE_CANDIDATE if message.pre_vote else Role.CANDIDATE
    if state.role is not requested_as:
        return  # stale
    state.votes.setdefault(message.sender, message.granted)
    match vote_result(state.conf.voters, state.votes):
        case VoteResult.WON if message.pre_vote:
            _become_candidate(state, is_transfer=False)
        case VoteResult.WON:
            _become_leader(state)
        case VoteResult.LOST:
            become_follower(state, state.term, 0)
        case VoteResult.PENDING:
            pass


def is_in_lease(state: RaftState, message: VoteRequest) -> bool:
    """Return whether the current leader's lease forbids to handle a vote request.

    A member that has heard from its leader within the minimum election timeout ignores the request
    (thesis, 4.2.3), so that a removed or partitioned member cannot depose the leader. A leadership
    transfer overrides the lease.
    """
    return (
        state.config.check_quorum
        and not message.is_transfer
        and state.leader not in (0, message.sender)
        and state.election_elapsed < state.election_ticks
    )


def tick_election(state: RaftState) -> None:
    """Campaign after an election timeout without a leader (Raft paper, section 5.2).

    Not during a write: the member's own vote would have to wait for it.
    """
    state.election_elapsed += 1
    request = state.deferred
    if request is not None and not is_in_lease(state, request):
        state.deferred = None
        handle_vote_request(state, request)
    is_due = state.election_elapsed >= state.election_timeout and not state.write_ticks
    if is_due and state.may_campaign:
        state.election_elapsed = 0
        campaign(state)


def leader_refuses(state: RaftState) -> None:
    """End the lease and the election timeout, as the leader refuses connections.

    A leader that has also missed a heartbeat has probably stopped. If only this member cannot reach
    it, the leases of the other members keep it in office.
    """
    if state.election_elapsed > state.config.heartbeat_ticks:
        state.election_elapsed = state.election_timeout = state.election_ticks


def vote_persisted(state: RaftState, ticks: int) -> None:
    """Restart the election timeout now that this member's vote is durable.

    If the write took long, the others' votes probably will too. A longer timeout keeps candidates
    from giving up, or deposing each other, before the replies arrive.

    Args:
        state: of this member.
        ticks: duration of the write.
    """
    if state.role in (Role.FOLLOWER, Role.CANDIDATE) and not state.leader:
        state.election_elapsed = 0
        state.election_timeout += 2 * ticks


def tick_leader(state: RaftState, *, may_send: bool) -> None:
    """Send heartbeats (Raft paper, 5.2); step down without a quorum (thesis, 6.2).

    A leadership transfer that takes longer than an election timeout is aborted (thesis, 3.10).
    """
    state.election_elapsed += 1
    state.heartbeat_elapsed += 1
    if state.election_elapsed >= state.election_ticks:
        state.election_elapsed = 0
        state.transferee = 0
        if state.config.check_quorum and not _check_quorum_and_reset(state):
            become_follower(state, state.term, 0)
            return
    if may_send and state.heartbeat_elapsed >= state.config.heartbeat_ticks:
        state.heartbeat_elapsed = 0
        append.broadcast_heartbeat(state)


def _yield_or_campaign_early(state: RaftState, message: VoteRequest, *, granted: bool) -> None:
    """After answering a pre-vote, let only the better of the two members campaign, and soon.

    Two members that campaign within one round trip would split the votes. So a pre-candidate
    becomes a follower if the sender has the newer log, or an equal log and the lower ID. A follower
    that has refused the pre-vote, and whose leader is silent too, campaigns at its next tick.
    """
    if granted and state.role is Role.PRE_CANDIDATE:
        theirs = (message.last_term, message.last_index, -message.sender)
        if theirs > (state.log.last_term, state.log.last_index, -state.id):
            become_follower(state, state.term, 0)
    elif not granted and state.leader and state.election_elapsed >= state.election_ticks:
        state.election_timeout = state.election_elapsed


def _become_pre_candidate(state: RaftState) -> None:
    """Request pre-votes, which change neither term nor vote (thesis, 9.6)."""
    state.votes = {}
    state.leader = 0
    state.election_elapsed = 0
    state.randomize_election_timeout()
    state.role = Role.PRE_CANDIDATE
    _request_votes(state, state.term + 1, pre_vote=True, is_transfer=False)


def _become_candidate(state: RaftState, *, is_transfer: bool) -> None:
    """Start a new term and vote for this member (Raft paper, section 5.2)."""
    state.reset(state.term + 1)
    state.vote = state.id
    state.role = Role.CANDIDATE
    _request_votes(state, state.term, pre_vote=False, is_transfer=is_transfer)


def _request_votes(state: RaftState, term: int, *, pre_vote: bool, is_transfer: bool) -> None:
    """Send vote requests; this member's own vote is a message too and counts once it is durable."""
    for voter in state.conf.voters:
        if voter == state.id:
            state.send(
                VoteReply(sender=voter, to=voter, term=term, granted=True, pre_vote=pre_vote)
            )
        else:
            state.send(
                VoteRequest(
                    sender=state.id,
                    to=voter,
                    term=term,
                    last_index=state.log.last_index,
                    last_term=state.log.last_term,
                    pre_vote=pre_vote,
                    is_transfer=is_transfer,
                )
            )


def _become_leader(state: RaftState) -> None:
    """Become leader and append a no-op.

    Entries of earlier terms can only be committed together with one of this term (Raft paper,
    sections 5.4.2 and 8).
    """
    assert state.role is Role.CANDIDATE
    state.reset(state.term)
    state.role = Role.LEADER
    state.leader = state.id
    own = state.progress.get(state.id)  # None if it only completes its own removal
    if own is not None:
        own.replicate()
        own.recent_active = True
    append.append_own(state, [b""])


def _check_quorum_and_reset(state: RaftState) -> bool:
    """Return whether a quorum has replied, and reset `recent_active` (thesis, 6.2)."""
    active = {
        member: member == state.id or progress.recent_active
        for member, progress in state.progress.items()
    }
    for member, progress in state.progress.items():
        progress.recent_active = member == state.id
    return vote_result(state.conf.voters, active) is VoteResult.WON
