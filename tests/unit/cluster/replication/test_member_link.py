"""A link says early that its member does not respond."""

import asyncio
from unittest.mock import AsyncMock, Mock

from cluster.replication import member_link
from cluster.replication.member_link import MemberLink


async def test_a_member_is_missing_before_a_long_call_to_it_has_timed_out(monkeypatch):
    monkeypatch.setattr(member_link, "CALL_TIMEOUT_S", 0.01)
    responds = asyncio.Event()

    async def call(*_, **__):
        await responds.wait()
        return Mock(messages=())

    channel = AsyncMock(call=call)
    link = MemberLink((1, 2), "a:1", Mock(), lambda: "b:1", lambda _: channel, Mock(), Mock())
    assert not link.is_failing
    async with asyncio.TaskGroup() as group:
        group.create_task(link._call((), 60))
        await asyncio.sleep(0.05)
        is_failing = link.is_failing
        responds.set()
    assert (is_failing, link.is_failing) == (True, False)
