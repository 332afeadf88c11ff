"""A link says early that its member does not respond."""

import asyncio
from unittest.mock import AsyncMock, Mock

from cluster.replication import member_link
from cluster.replication.member_link import Connection, MemberLink
from cluster.rpc.channel import NodeChannel
from tools.support.identities import credentials


async def test_a_member_is_missing_before_a_long_call_to_it_has_timed_out(monkeypatch):
    monkeypatch.setattr(member_link, "CALL_TIMEOUT_S", 0.01)
    responds = asyncio.Event()

    async def call(*_, **__):
        await responds.wait()
        return Mock(messages=())

    channel = AsyncMock(call=call)
    link = MemberLink(
        own_id=1,
        raft_id=2,
        own_addr="a:1",
        member=Mock(),
        address=lambda: "b:1",
        connect=lambda _: channel,
        on_superseded=Mock(),
        on_contested=Mock(),
    )
    assert not link.is_failing
    async with asyncio.TaskGroup() as group:
        group.create_task(link._call((), 60))
        await asyncio.sleep(0.05)
        is_failing = link.is_failing
        responds.set()
    assert (is_failing, link.is_failing) == (True, False)


async def test_renewals_leave_only_the_last_replaced_channel_open():
    own = credentials("m1", "manager")
    connection = Connection(lambda: "127.0.0.1:1", lambda addr: NodeChannel(addr, own))
    channels = []
    for _ in range(5):
        connection.is_stale = True
        channels.append(await connection.get())
    await connection.get()
    assert [channel._is_closed for channel in channels] == [True, True, True, False, False]
