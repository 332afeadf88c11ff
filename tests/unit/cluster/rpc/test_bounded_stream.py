"""Items from one task to another: the faster side waits, and both learn how it ends."""

import asyncio

import pytest

from cluster.errors import Unavailable
from cluster.rpc.bounded_stream import BoundedStream


async def test_who_is_faster_waits_and_nothing_is_lost() -> None:
    stream: BoundedStream[int] = BoundedStream(3)
    added: list[int] = []

    async def add() -> None:
        for number in range(10):
            await stream.put(number)
            added.append(number)
        stream.end()

    async with asyncio.timeout(10), asyncio.TaskGroup() as group:
        group.create_task(add())
        await asyncio.sleep(0.01)
        assert added == [0, 1], "the third waits for room"
        assert [number async for number in stream] == list(range(10))


async def test_the_reader_gets_what_is_there_before_the_first_error() -> None:
    stream: BoundedStream[int] = BoundedStream(3)
    await stream.put(1)
    stream.end(Unavailable("the node went away"))
    stream.end(Unavailable("something else"))
    assert await anext(stream) == 1
    for deed in (anext(stream), stream.put(2)):
        with pytest.raises(Unavailable, match="the node went away"):
            await deed


async def test_an_end_wakes_who_waits_for_room() -> None:
    stream: BoundedStream[int] = BoundedStream(1)
    async with asyncio.timeout(10), asyncio.TaskGroup() as group:
        putting = [group.create_task(stream.put(number)) for number in range(3)]
        await asyncio.sleep(0.01)
        assert not any(one.done() for one in putting)
        stream.end()
    await stream.put(4)
    assert [number async for number in stream] == [0, 1, 2], "and takes nothing more"
