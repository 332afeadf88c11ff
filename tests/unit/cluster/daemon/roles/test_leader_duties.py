"""The duties of a leader end with its term, and with its process."""

import asyncio
import gc
import weakref
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.daemon.roles.leader_duties import run_duties
from cluster.errors import NotLeader
from cluster.runtime.task_group import TaskGroup
from cluster.store.formats import format_of
from tests.support.memory_store import MemoryStore
from tools.support.builders import make_cluster


class Leadership(MemoryStore):
    def __init__(self) -> None:
        super().__init__(make_cluster())
        self.leads, self.has_ended = asyncio.Event(), asyncio.Event()
        self.leads.set()
        self.wait_leader, self.wait_not_leader = self.leads.wait, self.has_ended.wait


@pytest.mark.parametrize("turns", range(12))
async def test_duties_end_if_cancelled_while_one_notices_the_end_of_leadership(turns: int) -> None:
    store: Any = Leadership()

    async def write() -> None:
        await store.has_ended.wait()
        raise NotLeader("this manager is shutting down")

    async def duty() -> None:
        async with TaskGroup() as parts:
            parts.create_task(write())
            parts.create_task(asyncio.sleep(99))

    task = asyncio.ensure_future(run_duties(store, lambda: [duty]))
    await asyncio.sleep(0.001)
    store.leads.clear()
    store.has_ended.set()
    for _ in range(turns):
        await asyncio.sleep(0)
    task.cancel()
    for _ in range(50):
        await asyncio.sleep(0)
    assert task.cancelled()


async def test_a_former_leader_keeps_nothing_of_its_duties_in_memory() -> None:
    store: Any = Leadership()
    held: weakref.WeakSet[asyncio.Event] = weakref.WeakSet()

    async def duty() -> None:
        never = asyncio.Event()
        held.add(never)
        await never.wait()

    task = asyncio.ensure_future(run_duties(store, lambda: [duty, duty]))
    await asyncio.sleep(0.001)
    assert len(held) == 2
    store.leads.clear()
    store.has_ended.set()
    for _ in range(50):
        await asyncio.sleep(0)
    gc.collect()
    assert len(held) == 0
    assert not task.done()
    task.cancel()


async def test_duties_begin_on_a_migrated_state() -> None:
    store: Any = Leadership()
    store.put(replace(store.view().cluster, stored_format=1))
    seen = asyncio.get_running_loop().create_future()

    async def duty() -> None:
        seen.set_result(format_of(store.view()))

    task = asyncio.ensure_future(run_duties(store, lambda: [duty]))
    assert await seen == 4
    task.cancel()
