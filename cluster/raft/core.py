"""The Raft algorithm of one member: ticks, messages and proposals in, `Ready` out.

`RaftCore` has no disk, network, clock or random numbers of its own. Its caller has them, and does
the work that each `Ready` lists, in the order below. `cluster.replication.driver` is that caller;
as the core is deterministic, scenarios (tests/scenarios/raft) and simulations can take its place.

One member is one `RaftCore`, created from what its disk holds and called from one thread:

    core = RaftCore(config, random.Random(), snapshot, hard, entries)
    while True:
        core.tick()                       # at a fixed interval; or
        core.step(message)                # from another member; or
        core.propose([data])              # on the leader
        while core.has_ready():
            ready = core.ready()
            send(ready.messages)                                        # 1
            apply(ready.committed)
            release(ready.read_states)    # each once its index is applied
            persist(ready.snapshot, ready.entries, ready.hard)          # 2
            if ready.snapshot is not None:
                load_state_of(ready.snapshot)                           # 3
            send(m for m in ready.messages_after_persist if m.to != core.id)  # 4
            core.advance()                                              # 5

1. These three need no disk and may run while step 2 does. All committed entries are durable here.
2. Write the snapshot's description first, then the entries, then the hard state: a hard state must
   not survive without the entries that it refers to. If `must_sync` is false, only the commit index
   has changed; the caller may keep the hard state and write it with the next batch.
3. A snapshot from the leader replaces the state machine's state.
4. Votes and acknowledgements are promises. If a crash can undo one, two leaders can be elected
   (Raft paper, figure 2, "updated on stable storage before responding to RPCs").
5. Only now the member counts its own vote and its own copy of the entries.

`tick`, `step` and `propose` may be called at any time, also between `ready` and `advance`; the next
`Ready` holds what they caused. If a write takes long, `ready_while_writing` returns the heartbeats
that must not wait for it.

Snapshots are descriptions here; the caller stores and carries their bytes.

- To take one: `describe_applied`, save the state under that description, note it in the log on
  disk, then `compact`.
- To send one: an `InstallSnapshot` among the messages goes out with the state, and
  `report_snapshot` follows, whether it arrived or not.
- To receive one: save the state first, then pass the message to `step`.

If the caller keeps to this:

- A term has at most one leader.
- `committed` holds the same entries on every member, in order and without gaps. It begins after the
  snapshot that was loaded last, so a restart hands out entries again.
- `propose` returns an index, not a success. The proposal is committed if the entry that is
  committed at this index has the term in which it was proposed; otherwise another entry has
  replaced it.
- A state that has applied `ReadState.index` holds all that was committed before `read_index`.
"""

import math
from collections.abc import Sequence

from cluster.raft import append, election, read_index, snapshot, transfer
from cluster.raft.entry import ConfState, Entry, HardState, Snapshot
from cluster.raft.membership import Membership, conf_change_error
from cluster.raft.messages import (
    AppendEntries,
    AppendReply,
    Heartbeat,
    HeartbeatReply,
    InstallSnapshot,
    Message,
    TimeoutNow,
    VoteReply,
    VoteRequest,
)
from cluster.raft.progress import Progress, SendMode
from cluster.raft.quorum import majority
from cluster.raft.raft_config import RaftConfig
from cluster.raft.raft_log import RaftLog
from cluster.raft.ready import Ready, Role, SoftState
from cluster.raft.state import RaftState, RandomSource, TermAndVote


class ProposalDropped(Exception):
    """A proposal or read was rejected and has no effect; the message gives the reason."""


class RaftCore:
    """One member of a Raft group; the module's docstring says how to run it."""

    def __init__(
        self,
        config: RaftConfig,
        rng: RandomSource,
        snapshot: Snapshot,
        hard: HardState = HardState(),  # noqa: B008 - it is frozen
        entries: Sequence[Entry] = (),
    ) -> None:
        """Start as a follower.

        Args:
            config: settings of this member.
            rng: randomizes election timeouts.
            snapshot: the newest snapshot, whose state the state machine has loaded. The first
                members of a group share one that names them; a member that joins later starts from
                the empty one.
            hard: the last hard state.
            entries: all entries after the snapshot.
        """
        log = RaftLog(snapshot, entries, hard.commit)
        self.id = config.id
        self._state = RaftState(config, hard, log, Membership(snapshot, entries), rng)
        self._outstanding: Ready | None = None
        self._last_soft = SoftState(Role.FOLLOWER, 0, hard.term)
        self._last_hard = self._state.hard

    # -- state -------------------------------------------------------------------------------

    @property
    def soft(self) -> SoftState:
        """Role, leader and term."""
        return self._state.soft

    @property
    def hard(self) -> HardState:
        """Term, vote and commit index, which may not be durable yet."""
        return self._state.hard

    @property
    def conf(self) -> ConfState:
        """The newest configuration in the log, committed or not (Raft thesis, section 4.1)."""
        return self._state.conf

    @property
    def is_conf_committed(self) -> bool:
        """Whether that configuration is committed, so that no other can replace it."""
        state = self._state
        return state.membership.index <= state.log.commit

    @property
    def log(self) -> RaftLog:
        """The log, read-only."""
        return self._state.log

    @property
    def progress(self) -> dict[int, Progress]:
        """Replication progress of each member, read-only; current on the leader only."""
        return self._state.progress

    def is_caught_up(self, learner: int) -> bool:
        """Return whether this leader would promote a learner to voter (Raft thesis, 4.2.1)."""
        state = self._state
        progress = state.progress.get(learner)
        return (
            progress is not None
            and progress.mode is SendMode.REPLICATE
            and state.log.last_index - progress.match <= state.config.max_learner_lag
        )

    @property
    def transferee(self) -> int:
        """The member to which this leader hands over, 0 for none; it rejects proposals then."""
        return self._state.transferee

    @property
    def is_election_due(self) -> bool:
        """Whether this member has a leader whose time is up, so that the next tick campaigns."""
        state = self._state
        is_following = state.role is Role.FOLLOWER and state.leader != 0
        return is_following and state.election_elapsed >= state.election_timeout

    @property
    def may_read(self) -> bool:
        """Whether this leader has committed an entry of its term (thesis, 6.4, step 1).

        Before that it may not know everything that earlier leaders committed.
        """
        state = self._state
        return state.role is Role.LEADER and state.log.matches(state.log.commit, state.term)

    # -- input -------------------------------------------------------------------------------

    def tick(self, ticks: int = 1) -> None:
        """Advance the logical clock; of several ticks at once, only the last sends heartbeats."""
        for left in reversed(range(ticks)):
            if self._outstanding is not None and self._outstanding.must_sync:
                transfer.tick_write(self._state)
            if self._state.role is Role.LEADER:
                election.tick_leader(self._state, may_send=left == 0)
            else:
                election.tick_election(self._state)

    def campaign(self) -> None:
        """Start an election without waiting for the timeout."""
        election.campaign(self._state)

    def propose(self, data: Sequence[bytes]) -> int:
        """Append entries to the leader's log (Raft paper, section 5.3).

        Args:
            data: one item for each entry, at least one; none may be empty, which marks a no-op.

        Returns:
            The index of the first entry; the others follow it.

        Raises:
            ProposalDropped: not the leader, or too much data is uncommitted.
        """
        state = self._state
        assert data
        assert all(data), "empty data marks a no-op"
        self._check_may_propose()
        size = sum(len(item) for item in data)
        limit = state.config.max_uncommitted_bytes
        if state.uncommitted_bytes and state.uncommitted_bytes + size > limit:
            raise ProposalDropped(
                f"{state.uncommitted_bytes} bytes are uncommitted, and {size} more would exceed "
                f"the limit of {limit}: try again later"
            )
        first = state.log.last_index + 1
        append.append_own(state, data)
        return first

    def propose_conf(self, conf: ConfState) -> int:
        """Propose a configuration that adds, promotes, demotes or removes one member.

        It takes effect immediately and is final once it is committed (Raft thesis, section 4.1). A
        leader that removes itself leads until then and steps down (4.2.2).

        Args:
            conf: the new members. Add a member as a learner first; a learner that lags too far
                cannot be promoted (4.2.1).

        Returns:
            The index of its entry.

        Raises:
            ProposalDropped: not the leader; nothing of its term is committed yet (see
                `membership`); another change is uncommitted; more than one member differs; or a
                learner lags too far.
        """
        state = self._state
        self._check_may_propose()
        if not self.may_read:
            raise ProposalDropped("no entry of this leader's term is committed yet: try again")
        if not self.is_conf_committed:
            raise ProposalDropped("another membership change is not committed yet: try again")
        error = conf_change_error(state.conf, conf)
        if error is not None:
            raise ProposalDropped(f"members: {error}")
        for member in conf.voters:
            if member in state.conf.learners and not self.is_caught_up(member):
                lag = state.log.last_index - state.progress[member].match
                raise ProposalDropped(f"learner {member} lags by {lag} entries: try again later")
        append.append_conf(state, conf)
        return state.log.last_index

    def transfer_leadership(self, to: int) -> None:
        """Transfer leadership to `to` (Raft thesis, section 3.10).

        Proposals are rejected until `Ready.soft` reports the new leader, or until an election
        timeout has passed without one.

        Raises:
            ProposalDropped: not the leader, `to` is not another voter, or a transfer to a third
                member is in progress.
        """
        state = self._state
        if state.role is Role.LEADER and state.transferee == to:
            return
        self._check_may_propose()
        if to == state.id or to not in state.conf.voters:
            raise ProposalDropped(f"raft member {to} is not another voter")
        transfer.begin(state, to)

    def _check_may_propose(self) -> None:
        state = self._state
        if state.role is not Role.LEADER:
            raise ProposalDropped(f"raft member {state.id} is not the leader")
        if state.transferee:
            raise ProposalDropped(
                f"leadership is being transferred to raft member {state.transferee}"
            )

    def read_index(self) -> int:
        """Start a linearizable read; its number comes back in `Ready.read_states`.

        If the leader is deposed first, it never does: cancel the read when `Ready.soft` shows that.

        Raises:
            ProposalDropped: not the leader, or nothing of its term is committed yet.
        """
        state = self._state
        if not self.may_read:
            raise ProposalDropped(
                f"raft member {state.id} is not a leader with a committed entry of its term"
            )
        number = read_index.begin(state)
        state.heartbeat_due = bool(state.waiting_reads)
        return number

    def report_snapshot(self, peer: int, *, delivered: bool) -> None:
        """Report how the transfer of a snapshot to `peer` ended."""
        if self._state.role is Role.LEADER:
            snapshot.handle_report(self._state, peer, delivered=delivered)

    def report_silence(self, peer: int, ticks: float) -> None:
        """Report how long the link to `peer` may be silent; no election timeout is shorter."""
        state = self._state
        progress = state.progress.get(peer)
        if progress is None or state.role is not Role.LEADER:
            return
        config = state.config
        longer = math.ceil(ticks) - config.election_ticks
        progress.slack = min(max(0, longer), config.max_slack_ticks)
        # `slack` lengthens an election timeout for a slow link. The leader needs replies only from
        # a majority, so its own slack is that of the fastest majority of active voters.
        voters = [state.progress[voter] for voter in state.conf.voters if voter != state.id]
        slacks = sorted(voter.slack for voter in voters if voter.recent_active)
        needed = majority(len(state.conf.voters)) - 1
        if 0 < needed <= len(slacks):
            state.slack = slacks[needed - 1]

    def report_transit(self, peer: int, *, is_busy: bool) -> None:
        """Report whether the transport still carries entries to `peer`: these are not resent."""
        progress = self._state.progress.get(peer)
        if progress is not None:
            progress.in_transit = is_busy

    def report_unreachable(self, peer: int) -> None:
        """Report that a message to `peer` was lost, so that the leader probes it again."""
        progress = self._state.progress.get(peer)
        if progress is not None and progress.mode is SendMode.REPLICATE:
            progress.probe()

    def report_refused(self, peer: int) -> None:
        """Report that `peer` refuses connections; if it is the leader, it is replaced sooner."""
        if peer == self._state.leader:
            election.leader_refuses(self._state)

    def step(self, message: Message) -> None:
        """Handle a message from another member, or from this one (see `advance`).

        Raises:
            LostEntries: this member must stop, and never vote again.
        """
        state = self._state
        if message.term > state.term:
            if not self._enter_term(message):
                return
        elif message.term < state.term:
            self._reply_to_stale(message)
            return
        match message:
            case VoteRequest():
                election.handle_vote_request(state, message)
            case VoteReply():
                election.handle_vote_reply(state, message)
            case AppendEntries() | Heartbeat() | InstallSnapshot():
                self._handle_from_leader(message)
            case AppendReply():
                if state.role is Role.LEADER:
                    append.handle_append_reply(state, message)
                    transfer.follow_up(state)
            case HeartbeatReply():
                if state.role is Role.LEADER:
                    append.handle_heartbeat_reply(state, message)
            case TimeoutNow():
                election.campaign(state, is_transfer=True)

    def step_again(self, heartbeat: Heartbeat) -> bool:
        """Handle a heartbeat that `step` has had before, if it needs nothing but the same reply.

        Returns:
            Whether it was handled. The caller then sends that reply; no `Ready` holds it.
        """
        state = self._state
        is_following = state.soft == SoftState(Role.FOLLOWER, heartbeat.sender, heartbeat.term)
        if not is_following or self._outstanding is not None or self.has_ready():
            return False
        self._handle_from_leader(heartbeat)
        state.messages.clear()
        return True

    # -- output ------------------------------------------------------------------------------

    def has_ready(self) -> bool:
        """Return whether there is work for `ready`; always False between `ready` and `advance`."""
        state = self._state
        log = state.log
        if self._outstanding is not None:
            return False
        return (
            log.stable < log.last_index
            or state.heartbeat_due
            or bool(state.messages_after_persist or state.messages or state.read_states)
            or state.hard != self._last_hard
            or state.soft != self._last_soft
            or log.unstable_snapshot is not None
            or bool(log.to_apply())
        )

    def ready(self) -> Ready:
        """Return all pending work; `advance` must follow before the next call."""
        assert self._outstanding is None, "ready() before advance()"
        state = self._state
        log = state.log
        append.send_due(state)
        soft = state.soft
        hard = state.hard
        entries = log.unstable()
        committed = log.to_apply()
        if entries and state.role is Role.LEADER:
            # The leader acknowledges its entries as followers do, once they are durable.
            state.send(
                AppendReply(sender=state.id, to=state.id, term=state.term, index=entries[-1].index)
            )
        last_soft = self._last_soft
        last_hard = self._last_hard
        has_new_term_or_vote = hard.term != last_hard.term or hard.vote != last_hard.vote
        ready = Ready(
            soft=soft if soft != last_soft else None,
            hard=hard if hard != last_hard else None,
            entries=entries,
            snapshot=log.unstable_snapshot,
            committed=committed,
            messages=tuple(state.messages),
            messages_after_persist=tuple(state.messages_after_persist),
            read_states=tuple(state.read_states),
            must_sync=bool(entries) or log.unstable_snapshot is not None or has_new_term_or_vote,
        )
        state.messages = []
        state.messages_after_persist = []
        state.read_states = []
        self._last_soft = soft
        self._last_hard = hard
        if committed:
            log.handed_out = committed[-1].index
            size = sum(len(entry.data) for entry in committed)
            state.uncommitted_bytes = max(0, state.uncommitted_bytes - size)
        self._outstanding = ready
        return ready

    def ready_while_writing(self) -> Ready:
        """Return the work that cannot wait until the last `Ready` is written; do not `advance` it.

        It holds heartbeats and replies to them, reads that these have confirmed, and the role, so
        that slow disks depose no leader; and all that a transfer of leadership needs. After
        `max_write_ticks` it holds nothing but the role: the others then elect a leader whose disk
        works.
        """
        state = self._state
        soft = state.soft if state.soft != self._last_soft else None
        self._last_soft = state.soft
        if state.write_ticks > state.config.max_write_ticks:
            return Ready(soft=soft)
        if state.heartbeat_due:
            append.broadcast_heartbeat(state)
            state.heartbeat_due = False
        urgent: list[Message] = []
        others: list[Message] = []
        for message in state.messages:
            is_heartbeat = isinstance(message, Heartbeat | HeartbeatReply)
            if is_heartbeat or state.transferee:
                urgent.append(message)
            else:
                others.append(message)
        state.messages = others
        reads = tuple(state.read_states)
        state.read_states = []
        return Ready(soft=soft, messages=tuple(urgent), read_states=reads)

    def advance(self) -> None:
        """Confirm that the work of the last `Ready` is done.

        This delivers the member's messages to itself: its own vote and its own acknowledgement
        count only from here on.
        """
        ready = self._outstanding
        assert ready is not None, "advance() without ready()"
        self._outstanding = None
        state = self._state
        if ready.snapshot is not None:
            state.log.snapshot_stable(ready.snapshot)
        if ready.entries:
            last = ready.entries[-1]
            state.log.stable_to(last.index, last.term)
        if ready.committed:
            state.log.applied = max(state.log.applied, ready.committed[-1].index)
        ticks = state.write_ticks
        if ready.must_sync:
            transfer.end_write(state)
        if ready.hard is not None:
            durable = TermAndVote(ready.hard.term, ready.hard.vote)
            if durable != state.durable:
                state.durable = durable
                if durable == (state.term, state.vote) and state.vote:
                    election.vote_persisted(state, ticks)
        for message in ready.messages_after_persist:
            if message.to == state.id:
                self.step(message)

    # -- compaction --------------------------------------------------------------------------

    def describe_applied(self) -> Snapshot | None:
        """Return the description of a snapshot of the applied state (Raft paper, section 7).

        Returns:
            None while a snapshot from the leader is about to replace that state.
        """
        log = self._state.log
        if log.unstable_snapshot is not None:
            return None
        return log.describe_applied(self._state.membership.at(log.applied))

    def compact(self, taken: Snapshot, keep: int) -> None:
        """Drop entries that a durable snapshot contains (Raft paper, section 7).

        Args:
            taken: the snapshot; followers that lag too far get this one from now on.
            keep: number of entries to keep before its end, for followers that lag a little.
        """
        self._state.log.compact(taken, keep)
        self._state.membership.compact(taken.index)

    # -- terms -------------------------------------------------------------------------------

    def _enter_term(self, message: Message) -> bool:
        """Handle a higher term (Raft paper, section 5.1); return whether to handle the message."""
        state = self._state
        match message:
            case VoteRequest() if election.is_in_lease(state, message):
                if message.pre_vote and state.role is Role.FOLLOWER:
                    # Answered when the lease ends: the sender may just have noticed the leader's
                    # loss first.
                    state.deferred = message
                return False
            case VoteRequest(pre_vote=True):
                return True  # the sender has not entered that term yet
            case VoteReply(pre_vote=True, granted=True):
                return True  # repeats the term that this member's pre-vote named
            case AppendEntries() | Heartbeat() | InstallSnapshot() | TimeoutNow():
                election.become_follower(state, message.term, message.sender)
            case VoteRequest() | VoteReply() | AppendReply() | HeartbeatReply():
                election.become_follower(state, message.term, 0)
        return True

    def _reply_to_stale(self, message: Message) -> None:
        """Handle a lower term: reply with the current one where the sender needs it.

        Under check-quorum a leader ignores vote requests, so without this reply it would never
        learn of a follower with a higher term. A pre-candidate learns which term it has to reach
        (thesis, 9.6). All other stale messages are dropped (paper, 5.1).
        """
        state = self._state
        match message:
            case AppendEntries() | Heartbeat() | InstallSnapshot():
                state.send(
                    AppendReply(sender=state.id, to=message.sender, term=state.term, index=0)
                )
            case VoteRequest(pre_vote=True):
                state.send(
                    VoteReply(
                        sender=state.id,
                        to=message.sender,
                        term=state.term,
                        granted=False,
                        pre_vote=True,
                    )
                )
            case VoteRequest() | VoteReply() | AppendReply() | HeartbeatReply() | TimeoutNow():
                pass

    def _handle_from_leader(self, message: AppendEntries | Heartbeat | InstallSnapshot) -> None:
        """Handle a message that only the leader of this term sends (Raft paper, section 5.2)."""
        state = self._state
        assert state.role is not Role.LEADER, (
            f"raft members {state.id} and {message.sender} both lead term {state.term}"
        )
        if state.role is not Role.FOLLOWER or state.leader != message.sender:
            election.become_follower(state, state.term, message.sender)
        state.election_elapsed = 0
        state.deferred = None
        match message:
            case AppendEntries():
                append.handle_append(state, message)
            case Heartbeat():
                append.handle_heartbeat(state, message)
            case InstallSnapshot():
                snapshot.handle_snapshot(state, message)
