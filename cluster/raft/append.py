"""Log replication: the leader sends entries, followers append them, a majority commits them.

Sources: Raft paper, sections 5.3 and 5.4.2; for pipelining and batching Raft thesis, section 10.2.
`progress` keeps what the leader knows of each follower.
"""

from collections.abc import Sequence

from cluster.raft import read_index, snapshot
from cluster.raft.entry import ConfState, Entry
from cluster.raft.membership import encode_conf
from cluster.raft.messages import AppendEntries, AppendReply, Heartbeat, HeartbeatReply
from cluster.raft.progress import SendMode
from cluster.raft.quorum import committed_index
from cluster.raft.ready import Role
from cluster.raft.state import RaftState


def append_own(state: RaftState, data: Sequence[bytes]) -> None:
    """Append a leader's new entries to its own log (Raft paper, section 5.3).

    The leader's own copy counts once it is on disk: `RaftCore.ready` adds the acknowledgement.
    """
    next_index = state.log.last_index + 1
    entries = [Entry(next_index + at, state.term, item) for at, item in enumerate(data)]
    state.uncommitted_bytes += sum(len(item) for item in data)
    state.append(entries)
    state.append_due = True


def append_conf(state: RaftState, conf: ConfState) -> None:
    """Append a configuration, which takes effect immediately (Raft thesis, section 4.1)."""
    index = state.log.last_index + 1
    state.append([Entry(index, state.term, encode_conf(conf), changes_members=True)])
    state.append_due = True


def send_due(state: RaftState) -> None:
    """Send all that is due since the last `Ready` (batching: Raft thesis, section 10.2.2).

    Each follower gets as many messages with new entries as its window allows. A new commit index is
    sent with them or alone, and one round of heartbeats confirms all waiting reads.
    """
    if state.append_due or state.commit_due:
        for peer in state.peers():
            sent = send_append(state, peer, send_if_empty=state.commit_due)
            while sent:
                sent = send_append(state, peer, send_if_empty=False)
    if state.heartbeat_due:
        broadcast_heartbeat(state)
    state.append_due = state.commit_due = state.heartbeat_due = False


def send_append(
    state: RaftState, peer: int, *, send_if_empty: bool, is_probe: bool = False
) -> bool:
    """Send one follower the next entries, or a snapshot if they are compacted (paper, 5.3, 7).

    Args:
        state: of the leader.
        peer: the follower.
        send_if_empty: without new entries, send the commit index.
        is_probe: send no entries, only check whether the logs match.

    Returns:
        Whether anything was sent.
    """
    progress = state.progress[peer]
    if progress.is_paused:
        return False
    prev_index = progress.next - 1
    prev_term = state.log.term_at(prev_index)
    if prev_term is None:
        return snapshot.send_snapshot(state, peer)
    entries = () if is_probe else state.log.page(prev_index, state.config.max_append_bytes)
    if not entries and not send_if_empty:
        return False
    state.send(
        AppendEntries(
            sender=state.id,
            to=peer,
            term=state.term,
            prev_index=prev_index,
            prev_term=prev_term,
            commit=state.log.commit,
            entries=entries,
        )
    )
    size_bytes = sum(len(entry.data) for entry in entries)
    progress.sent(prev_index + len(entries), len(entries), size_bytes)
    return True


def handle_append(state: RaftState, message: AppendEntries) -> None:
    """Append entries whose predecessor is in the log (Raft paper, figure 2, "AppendEntries RPC").

    Otherwise reject them, with a hint where the logs may match, so that the leader skips a whole
    term at a time (section 5.3, end).
    """
    log = state.log
    if message.prev_index < log.commit:
        # Committed entries stay as they are. Acknowledge only those that the message holds: the
        # leader of a newer generation may lack the others and must not count them.
        if _matches_committed(state, message):
            _reply(
                state, message.sender, min(log.commit, message.prev_index + len(message.entries))
            )
    elif log.matches(message.prev_index, message.prev_term):
        state.accept(message.entries)
        last_new = message.prev_index + len(message.entries)
        log.commit_to(min(message.commit, last_new))
        _reply(state, message.sender, last_new)
    else:
        hint_index, hint_term = log.probe_hint(
            min(message.prev_index, log.last_index), message.prev_term
        )
        state.send(
            AppendReply(
                sender=state.id,
                to=message.sender,
                term=state.term,
                index=message.prev_index,
                rejected=True,
                hint_index=hint_index,
                hint_term=hint_term,
            )
        )


def handle_append_reply(state: RaftState, message: AppendReply) -> None:
    """Record what a follower has; commit and send what that allows (Raft paper, 5.3, figure 2)."""
    progress = state.progress.get(message.sender)
    if progress is None:
        return
    progress.recent_active = True
    if message.rejected:
        # Find the last entry in this log whose term the follower may have.
        next_probe = message.hint_index
        if message.hint_term:
            next_probe, _ = state.log.probe_hint(message.hint_index, message.hint_term)
        if progress.rejected(message.index, next_probe):
            if progress.mode is SendMode.REPLICATE:
                progress.probe()
            send_append(state, message.sender, send_if_empty=True)
        return
    was_paused = progress.is_paused
    has_advanced = progress.accepted(message.index)
    _update_send_mode(state, message.sender, has_advanced=has_advanced)
    if maybe_commit(state):
        state.commit_due = True
    elif was_paused and message.sender != state.id:
        send_append(state, message.sender, send_if_empty=True)
    if message.sender != state.id:
        while send_append(state, message.sender, send_if_empty=False):
            pass


def maybe_commit(state: RaftState) -> bool:
    """Commit all entries that a majority has, if the last one is of this leader's term.

    Copies of entries from earlier terms do not count by themselves: a later leader could still
    replace them (Raft paper, section 5.4.2 and figure 8).
    """
    index = committed_index(state.conf.voters, state.match_indexes())
    if index <= state.log.commit or not state.log.matches(index, state.term):
        return False
    return state.log.commit_to(index)


def broadcast_heartbeat(state: RaftState) -> None:
    """Send a heartbeat to every follower (Raft paper, section 5.2)."""
    for peer in state.peers():
        state.send(
            Heartbeat(
                sender=state.id,
                to=peer,
                term=state.term,
                # A follower may commit only entries that it is known to have.
                commit=min(state.progress[peer].match, state.log.commit),
                read_number=max(state.waiting_reads, default=0),
                slack=state.progress[peer].slack,
            )
        )


def handle_heartbeat(state: RaftState, message: Heartbeat) -> None:
    """Update the commit index and reply (Raft paper, section 5.2)."""
    state.log.commit_to(message.commit)
    if message.slack != state.slack:
        state.slack = message.slack
        state.randomize_election_timeout()
    state.send(
        HeartbeatReply(
            sender=state.id, to=message.sender, term=state.term, read_number=message.read_number
        )
    )


def handle_heartbeat_reply(state: RaftState, message: HeartbeatReply) -> None:
    """Send more to a follower that lags, in case of a loss; confirm reads (thesis, 6.4)."""
    progress = state.progress.get(message.sender)
    if progress is None:
        return
    progress.heartbeat_replied()
    is_lagging = progress.match < state.log.last_index or progress.mode is SendMode.PROBE
    if is_lagging and not progress.in_transit:
        # The last probe may have arrived and wait for the disk, so its entries are not resent.
        is_probe = progress.mode is SendMode.PROBE
        send_append(state, message.sender, send_if_empty=True, is_probe=is_probe)
    if message.read_number:
        read_index.confirm(state, message.sender, message.read_number)


def _update_send_mode(state: RaftState, peer: int, *, has_advanced: bool) -> None:
    """Choose the mode of a follower that has accepted a message."""
    progress = state.progress[peer]
    match progress.mode:
        case SendMode.PROBE:
            # Even if `match` has not advanced, a reply to the probe shows that the logs match.
            if has_advanced or progress.match + 1 == progress.next:
                progress.replicate()
        case SendMode.SNAPSHOT:
            if progress.match + 1 >= state.log.first_index:
                progress.probe()
                progress.replicate()
        case SendMode.REPLICATE:
            pass


def _matches_committed(state: RaftState, message: AppendEntries) -> bool:
    """Return whether a message contradicts none of the committed entries in this log."""
    log = state.log
    if log.term_at(message.prev_index) not in (None, message.prev_term):
        return False
    return all(
        entry.index > log.commit or log.term_at(entry.index) in (None, entry.term)
        for entry in message.entries
    )


def _reply(state: RaftState, to: int, index: int) -> None:
    assert state.role is Role.FOLLOWER
    state.send(AppendReply(sender=state.id, to=to, term=state.term, index=index))
