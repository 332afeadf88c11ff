"""Snapshots for followers that need compacted entries (Raft paper, section 7)."""

from cluster.raft.messages import AppendReply, InstallSnapshot
from cluster.raft.progress import SendMode
from cluster.raft.state import RaftState


def send_snapshot(state: RaftState, peer: int) -> bool:
    """Send the newest snapshot to a follower, if that is active; return whether it was sent.

    Nothing else is sent to it until it replies or `handle_report` is called.
    """
    progress = state.progress[peer]
    if not progress.recent_active:
        return False
    newest = state.log.snapshot
    progress.wait_for_snapshot(newest.index)
    state.send(InstallSnapshot(sender=state.id, to=peer, term=state.term, snapshot=newest))
    return True


def handle_snapshot(state: RaftState, message: InstallSnapshot) -> None:
    """Replace the log with a snapshot (Raft paper, figure 13).

    An outdated snapshot is only acknowledged. If its last entry is in the log already, the commit
    index moves there and the entries after it stay (figure 13, rule 6).
    """
    log = state.log
    offered = message.snapshot
    if offered.index > log.commit:
        if log.matches(offered.index, offered.term):
            log.commit_to(offered.index)
        else:
            state.restore(offered)
    state.send(AppendReply(sender=state.id, to=message.sender, term=state.term, index=log.commit))


def handle_report(state: RaftState, peer: int, *, delivered: bool) -> None:
    """Probe the follower after a snapshot was transferred, or the transfer has failed."""
    progress = state.progress.get(peer)
    if progress is None or progress.mode is not SendMode.SNAPSHOT:
        return
    if not delivered:
        progress.pending_snapshot = 0
    progress.probe()
    # In both cases the next message waits for a reply or a heartbeat.
    progress.probe_sent = True
