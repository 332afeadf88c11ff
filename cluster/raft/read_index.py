"""Linearizable reads without writing to the log ("ReadIndex", Raft thesis, section 6.4)."""

from cluster.raft.quorum import VoteResult, vote_result
from cluster.raft.ready import ReadState
from cluster.raft.state import RaftState


def begin(state: RaftState) -> int:
    """Record the commit index for a new read and return the read's number (thesis, 6.4, step 2).

    The read is ready once a majority has replied to a heartbeat sent from now on (step 3) and the
    state machine has applied the index (step 4).
    """
    state.newest_read += 1
    state.waiting_reads[state.newest_read] = state.log.commit
    confirm(state, state.id, state.newest_read)
    return state.newest_read


def confirm(state: RaftState, member: int, number: int) -> None:
    """Record that `member` has confirmed this leader since read `number`; release ready reads."""
    state.read_acks[member] = max(state.read_acks.get(member, 0), number)
    for waiting in list(state.waiting_reads):
        seen = {peer: acked >= waiting for peer, acked in state.read_acks.items()}
        if vote_result(state.conf.voters, seen) is not VoteResult.WON:
            return
        state.read_states.append(ReadState(waiting, state.waiting_reads.pop(waiting)))
