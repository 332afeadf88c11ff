"""Callers at the same time share a result, and nothing else."""

import asyncio

import pytest

from cluster.errors import NotFound
from cluster.runtime.shared_calls import SharedCalls


async def test_only_callers_of_the_same_time_and_key_share_a_result() -> None:
    calls, numbers = SharedCalls[int](), iter(range(9))

    async def work() -> int:
        await asyncio.sleep(0)
        return next(numbers)

    async with asyncio.TaskGroup() as group:
        callers = [group.create_task(calls.call(key, work)) for key in "aaba"]
    assert [caller.result() for caller in callers] == [0, 0, 1, 0]
    assert await calls.call("a", work) == 2


async def test_the_next_caller_takes_over_from_one_that_fails_or_is_cancelled() -> None:
    calls = SharedCalls[str]()

    async def fail() -> str:
        raise NotFound("no")

    async def succeed() -> str:
        return "yes"

    async def caught() -> None:
        with pytest.raises(NotFound):
            await calls.call("a", fail)

    async with asyncio.TaskGroup() as group:
        hanging = group.create_task(calls.call("a", asyncio.Future))
        group.create_task(caught())
        last = group.create_task(calls.call("a", succeed))
        await asyncio.sleep(0)
        hanging.cancel()
    assert last.result() == "yes"
