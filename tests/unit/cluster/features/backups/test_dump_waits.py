"""A restore does not wait for ever for a task that could read its dump."""

import asyncio

import pytest

from cluster.features.backups.leader.dump_waits import until_read
from tests.support.memory_store import MemoryStore
from tests.support.virtual_time import in_virtual_time
from tools.support.builders import make_node


@in_virtual_time
async def test_the_wait_ends_if_no_task_starts() -> None:
    home = make_node("a")
    said: list[str] = []
    await until_read(MemoryStore(home), "data", home, said.append)
    assert asyncio.get_running_loop().time() == pytest.approx(20)
    assert said[-1].startswith("no task starts with volume data")
