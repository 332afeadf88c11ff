"""Leadership transfer: on request, when the leader's disk is slow, and when it was removed.

Source: Raft thesis, sections 3.10 (leadership transfer) and 4.2.2 (removing the current leader).
"""

from cluster.raft import append, election
from cluster.raft.messages import TimeoutNow
from cluster.raft.quorum import committed_index
from cluster.raft.ready import Role
from cluster.raft.state import RaftState

_FADING = 0.75
"""The factor by which `RaftState.usual_write_ticks` decays with each write."""


def begin(state: RaftState, to: int) -> None:
    """Bring `to` up to date, then make it campaign (thesis, 3.10, steps 1 to 3).

    This leader rejects proposals until it is deposed or an election timeout has passed.
    """
    state.transferee = to
    state.election_elapsed = 0
    if not _send_timeout_now(state):
        append.send_append(state, to, send_if_empty=True)


def tick_write(state: RaftState) -> None:
    """Count a tick of the current write, and transfer leadership if this disk is too slow.

    A leader responds only after its own write, so its disk sets the pace of the cluster. The disk
    is too slow if a majority has had the entries for an election timeout while the write still
    runs. That delay must also exceed twice the usual time of a write, because another leader is no
    better where all disks are slow.
    """
    state.write_ticks += 1
    if state.role is not Role.LEADER:
        return
    if committed_index(state.conf.voters, state.match_indexes()) <= state.log.stable:
        return
    state.late_ticks += 1
    usual = max(state.usual_write_ticks, state.write_ticks - state.late_ticks)
    if state.late_ticks > max(state.config.election_ticks, 2 * usual) and not state.transferee:
        begin(state, _successor(state))


def end_write(state: RaftState) -> None:
    """Record how long a write took."""
    took = state.write_ticks - state.late_ticks
    state.usual_write_ticks = max(took, state.usual_write_ticks * _FADING)
    state.write_ticks = state.late_ticks = 0


def follow_up(state: RaftState) -> None:
    """After an acknowledgement, complete a transfer, or step down if this leader was removed."""
    if state.role is not Role.LEADER:
        return
    if state.transferee:
        _send_timeout_now(state)
    is_removed = state.id not in state.conf.voters and state.membership.index <= state.log.commit
    if is_removed:
        _step_down(state)


def _send_timeout_now(state: RaftState) -> bool:
    """Make the transferee campaign if it has the whole log; return whether it has."""
    progress = state.progress.get(state.transferee)
    if progress is None or progress.match < state.log.last_index:
        return False
    state.send(TimeoutNow(sender=state.id, to=state.transferee, term=state.term))
    return True


def _step_down(state: RaftState) -> None:
    """Step down after the configuration without this member was committed (thesis, 4.2.2).

    The others get the commit index first, and the voter with the longest log campaigns immediately
    instead of after a timeout.
    """
    for peer in state.peers():
        append.send_append(state, peer, send_if_empty=True)
    state.send(TimeoutNow(sender=state.id, to=_successor(state), term=state.term))
    election.become_follower(state, state.term, 0)


def _successor(state: RaftState) -> int:
    """Return the voter with the longest log on disk; of several, the one with the fastest link."""
    known = state.progress
    return max(state.conf.voters, key=lambda one: (known[one].match, -known[one].slack, -one))
