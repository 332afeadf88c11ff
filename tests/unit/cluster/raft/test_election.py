"""A lost leader costs one election timeout: the first, whatever the links and the logs are."""

import random

import pytest

from cluster.raft.core import RaftCore
from cluster.raft.entry import ConfState, Entry, HardState, Snapshot
from cluster.raft.messages import Heartbeat, HeartbeatReply, Message, VoteReply
from cluster.raft.raft_config import RaftConfig
from cluster.raft.ready import Role

START = Snapshot(1, 1, ConfState((1, 2, 3)))
ELECTION_TICKS = RaftConfig(id=1).election_ticks


class Fixed:
    def __init__(self, number: int) -> None:
        self._number = number

    def randrange(self, stop: int, /) -> int:
        return self._number


def follower(raft_id: int, spread: int, *, slack: int = 0, entries: int = 0) -> RaftCore:
    """Return a member that has just had the last heartbeat of member 3."""
    log = [Entry(2 + at, 1) for at in range(entries)]
    core = RaftCore(RaftConfig(id=raft_id), Fixed(spread), START, HardState(1, 3, 1), log)
    core.step(Heartbeat(sender=3, to=raft_id, term=1, commit=1, slack=slack))
    return core


def sent_by(core: RaftCore) -> list[Message]:
    messages: list[Message] = []
    while core.has_ready():
        ready = core.ready()
        messages += (*ready.messages, *ready.messages_after_persist)
        core.advance()
    return [message for message in messages if message.to != core.id]


def elect(*cores: RaftCore) -> tuple[int, int]:
    """Return the new leader and the ticks until it leads; a message takes one tick."""
    on_the_way: list[Message] = []
    for ticks in range(1, 100):
        for core in cores:
            core.tick()
            for message in on_the_way:
                if message.to == core.id:
                    core.step(message)
            if core.soft.role is Role.LEADER:
                return core.id, ticks
        on_the_way = [message for core in cores for message in sent_by(core)]
    pytest.fail("no leader")


def test_two_members_that_time_out_together_do_not_split_the_votes() -> None:
    assert elect(follower(1, 0), follower(2, 0)) == (1, ELECTION_TICKS + 4)


def test_a_pre_vote_is_granted_when_the_lease_ends() -> None:
    assert elect(follower(1, 0), follower(2, 9, slack=4)) == (1, ELECTION_TICKS + 4 + 3)


def test_a_waiting_pre_vote_is_dropped_when_the_leader_is_heard_again() -> None:
    near, far = follower(1, 0), follower(2, 9, slack=4)
    near.campaign()
    far.step(next(message for message in sent_by(near) if not isinstance(message, HeartbeatReply)))
    far.step(Heartbeat(sender=3, to=2, term=1, commit=1, slack=4))
    for _ in range(ELECTION_TICKS + 5):
        far.tick()
    assert not any(isinstance(message, VoteReply) for message in sent_by(far))


def test_the_longer_log_campaigns_when_the_shorter_one_asks() -> None:
    assert elect(follower(1, 0), follower(2, 9, entries=1)) == (2, ELECTION_TICKS + 2 + 4)


@pytest.mark.parametrize(
    ("silent_ticks", "refusing", "ticks"),
    [(3, 3, 1 + 4), (1, 3, ELECTION_TICKS + 5 - 1 + 4), (3, 2, ELECTION_TICKS + 5 - 3 + 4)],
    ids=["ended", "still heard", "another member"],
)
def test_a_silent_leader_that_refuses_connections_is_replaced_at_once(
    silent_ticks: int, refusing: int, ticks: int
) -> None:
    cores = follower(1, 5), follower(2, 9)
    for core in cores:
        for _ in range(silent_ticks):
            core.tick()
        core.report_refused(refusing)
    assert elect(*cores) == (1, ticks)


def test_a_leader_waits_for_a_distant_member_when_the_near_one_is_dead() -> None:
    core = RaftCore(RaftConfig(id=1), random.Random(0), START, HardState(1, 0, 1))
    assert elect(core, follower(2, 50))[0] == 1
    core.step(HeartbeatReply(sender=2, to=1, term=core.soft.term))
    core.report_silence(2, 3 * ELECTION_TICKS)
    for _ in range(3 * ELECTION_TICKS):
        core.tick()
    assert core.soft.role is Role.LEADER
