"""A group without work wakes up seldom and makes no calls, and still notices what goes wrong."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack
from pathlib import Path
from unittest.mock import DEFAULT, AsyncMock, Mock

import pytest
from msgspec.structs import replace

from cluster.raft.messages import Heartbeat
from cluster.raft.ready import Role
from cluster.replication import repeats
from cluster.replication.driver import Driver, DriverOptions
from cluster.replication.repeats import RepeatReceiver, RepeatSender
from cluster.replication.tick_timer import QUIET_FOLLOWER_TICKS
from cluster.rpc import methods
from cluster.rpc.channel import NodeChannel
from cluster.rpc.messages import Empty, TakeOverRequest
from cluster.rpc.multiplexer import open_multiplexer
from cluster.rpc.server import RpcServer
from cluster.runtime.clock import SystemClock
from tests.support.slow_link import SlowLink
from tests.unit.cluster.replication.cluster_in_one_process import (
    LIMIT_S,
    RaftGroup,
    create,
    names,
)
from tests.unit.cluster.replication.managers_over_links import managers_over
from tools.support.identities import credentials


async def until(holds: Callable[[], bool]) -> None:
    async with asyncio.timeout(LIMIT_S):
        while not holds():
            await asyncio.sleep(0.01)


def record_calls(monkeypatch: pytest.MonkeyPatch, kind: type, name: str, calls: list[str]) -> None:
    method = getattr(kind, name)

    def recorded(*arguments: object, **options: object) -> object:
        calls.append(name)
        return method(*arguments, **options)

    monkeypatch.setattr(kind, name, recorded)


@pytest.fixture
async def group(tmp_path: Path) -> AsyncIterator[RaftGroup]:
    made = RaftGroup(tmp_path, 3, DriverOptions(tick_s=0.03))
    made.tasks = Mock(create_task=asyncio.ensure_future)  # a fixture ends in another task
    for raft_id in made.ids:
        made.start(raft_id)
    await made.leader()
    await until(lambda: all(driver.is_quiet for driver in made.drivers.values()))
    yield made
    for raft_id in list(made.running):
        await made.stop(raft_id)


async def follower_and_heartbeat(group: RaftGroup) -> tuple[Driver, Heartbeat]:
    leader = (await group.leader()).driver
    follower = next(driver for driver in group.drivers.values() if driver is not leader)
    heartbeat = Heartbeat(
        sender=leader.raft_id, to=follower.raft_id, term=leader.soft.term, commit=0
    )
    return follower, heartbeat


async def test_heartbeats_need_no_calls_and_followers_no_ticks(tmp_path, monkeypatch):
    events: list[str] = []
    record_calls(monkeypatch, NodeChannel, "call", events)
    record_calls(monkeypatch, Driver, "step_again", events)
    record_calls(monkeypatch, Driver, "_take_ticks", events)
    links = {raft_id: SlowLink(1e9, 0.0) for raft_id in (1, 2, 3)}
    async with managers_over(tmp_path, links) as managers:
        # Only the leader ticks, and each follower then gets one heartbeat.
        await until(lambda: events[-9:] == ["_take_ticks", "step_again", "step_again"] * 3)
        leader = await managers.leader()
        await leader.update(create("a"))
        assert not leader.driver.is_quiet
        await until(lambda: all(names(one.view()) == ["a"] for one in managers.stores.values()))


async def test_a_quiet_leader_that_falls_silent_is_replaced(group):
    old = await group.leader()
    group.cut_off.add(group.id_of(old))
    assert await group.leader() is not old
    await until(lambda: not old.is_leader)


async def test_a_quiet_follower_campaigns_at_once_if_its_silent_leader_refuses(group):
    follower, heartbeat = await follower_and_heartbeat(group)
    follower.step(heartbeat)
    follower.report_refused(heartbeat.sender)
    assert follower.soft.role is Role.FOLLOWER
    follower._tick(QUIET_FOLLOWER_TICKS)
    follower.report_refused(heartbeat.sender)
    assert follower.soft.role is Role.PRE_CANDIDATE


async def test_a_key_stands_for_one_heartbeat_until_the_state_changes(group):
    follower, heartbeat = await follower_and_heartbeat(group)
    receiver = RepeatReceiver(follower)
    assert receiver.receive("") is None
    former_key = receiver.offer(heartbeat)
    key = receiver.offer(heartbeat)
    assert [receiver.receive(one) for one in (former_key, "\ufffd", key)] == [None, None, heartbeat]
    applied = follower.applied
    await group.update(create("a"))  # as the demotion of the sender would be
    await until(lambda: follower.applied > applied and follower.is_quiet)
    assert receiver.receive(key) is None


async def test_a_key_expires(group, monkeypatch):
    follower, heartbeat = await follower_and_heartbeat(group)
    monkeypatch.setattr(repeats, "KEY_VALID_S", -1.0)
    receiver = RepeatReceiver(follower)
    assert receiver.receive(receiver.offer(heartbeat)) is None


async def test_a_former_leader_gets_no_reply_to_a_repeat(group):
    follower, heartbeat = await follower_and_heartbeat(group)
    assert not follower.step_again(replace(heartbeat, term=heartbeat.term - 1))
    await group.stop(follower.raft_id)
    assert not follower.step_again(heartbeat)


async def test_a_follower_that_has_just_ended_does_not_count_as_responding(group):
    follower, _ = await follower_and_heartbeat(group)
    leader = (await group.leader()).driver
    await group.stop(follower.raft_id)
    asking = asyncio.ensure_future(leader.responding())
    await asyncio.sleep(0)
    assert not leader.is_quiet  # so it does not read the response to an earlier repeat
    assert follower.raft_id not in await asking


@pytest.mark.parametrize("obstacle", ["work", "no response", "another heartbeat"])
async def test_the_leader_counts_only_replies_that_have_come_while_it_is_quiet(obstacle):
    heartbeat = Heartbeat(sender=1, to=2, term=3, commit=4)
    member = Mock(is_quiet=True)
    channel = Mock(needs_call=False)
    sender = RepeatSender(member, channel, heartbeat, "key")
    assert sender.send(heartbeat)
    assert member.step.call_count == 0
    assert sender.send(heartbeat)
    assert member.step.call_count == 1
    member.is_quiet = obstacle != "work"
    channel.heartbeats.has_responded.return_value = obstacle != "no response"
    if obstacle == "another heartbeat":
        heartbeat = replace(heartbeat, read_number=1)
    assert not sender.send(heartbeat)
    assert member.step.call_count == 1


async def test_a_channel_needs_a_call_to_connect_and_after_its_clock_was_set():
    own = credentials("m1", "manager")
    clock = Mock(wraps=SystemClock())
    server = RpcServer(own, clock=SystemClock(), leader_addr=lambda: "")
    server.handle(methods.TAKE_OVER, AsyncMock(return_value=Empty()))
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(server)
        async with open_multiplexer("127.0.0.1", 0, {}, server.serve_connection) as (host, port):
            channel = await stack.enter_async_context(
                NodeChannel(f"{host}:{port}", own, clock=clock)
            )
            assert channel.needs_call
            await channel.call(methods.TAKE_OVER, TakeOverRequest(node_id="w"), timeout_s=60)
            assert not channel.needs_call
            clock.now.return_value = 1
            assert channel.needs_call
            clock.now.return_value = DEFAULT
            assert not channel.needs_call
        await until(lambda: channel.needs_call)
