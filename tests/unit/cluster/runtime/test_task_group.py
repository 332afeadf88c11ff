"""A cancellation ends a task at whatever moment the tasks of its groups fail."""

import asyncio
import re
from pathlib import Path

import pytest

from cluster.runtime.task_group import TaskGroup

ROOT = Path(__file__).resolve().parents[4]


async def fail_at(event):
    await event.wait()
    raise OSError("lost")


async def try_again_and_again(event, *, depth, waits_inside):
    async def groups(depth):
        async with TaskGroup() as group:
            group.create_task(groups(depth - 1) if depth else fail_at(event))
            group.create_task(asyncio.sleep(99))
            if waits_inside:
                await asyncio.sleep(99)

    while True:
        try:
            await groups(depth)
        except* OSError:
            event.clear()


@pytest.mark.parametrize("waits_inside", [False, True])
@pytest.mark.parametrize("depth", [0, 1, 2])
@pytest.mark.parametrize("turns", range(14))
async def test_a_loop_that_tries_again_ends_when_it_is_cancelled(turns, depth, waits_inside):
    event = asyncio.Event()
    task = asyncio.ensure_future(try_again_and_again(event, depth=depth, waits_inside=waits_inside))
    await asyncio.sleep(0.001)
    event.set()
    for _ in range(turns):
        await asyncio.sleep(0)
    task.cancel()
    for _ in range(50):
        await asyncio.sleep(0)
    assert task.cancelled()


@pytest.mark.parametrize("turns", range(10))
async def test_a_loop_whose_tasks_fail_at_once_ends_when_it_is_cancelled(turns):
    failing = asyncio.Event()
    failing.set()
    rounds = iter(range(20))

    async def again_and_again():
        while True:
            try:
                async with TaskGroup() as group:
                    is_failing = next(rounds, None) is not None
                    group.create_task(fail_at(failing) if is_failing else asyncio.sleep(99))
            except* OSError:
                pass

    task = asyncio.ensure_future(again_and_again())
    for _ in range(turns):
        await asyncio.sleep(0)
    task.cancel()
    for _ in range(200):
        await asyncio.sleep(0)
    assert task.cancelled()


@pytest.mark.parametrize("waits_inside", [False, True])
async def test_a_failure_alone_cancels_nothing(waits_inside):
    event = asyncio.Event()
    event.set()
    with pytest.RaisesGroup(OSError):
        async with TaskGroup() as group:
            group.create_task(fail_at(event))
            if waits_inside:
                await asyncio.sleep(99)
    await asyncio.sleep(0.001)
    assert asyncio.current_task().cancelling() == 0


async def test_a_time_limit_that_meets_a_failure_cancels_nothing_afterwards():
    async def fail_when_cancelled():
        try:
            await asyncio.sleep(99)
        finally:
            raise OSError("lost")

    with pytest.RaisesGroup(OSError):
        async with asyncio.timeout(0.001), TaskGroup() as group:
            group.create_task(fail_when_cancelled())
    await asyncio.sleep(0.001)
    assert asyncio.current_task().cancelling() == 0


def test_no_other_module_uses_the_task_group_of_asyncio():
    pattern = re.compile(r"asyncio\.TaskGroup|from asyncio\S* import .*TaskGroup")
    files = [*ROOT.glob("cluster/**/*.py"), *ROOT.glob("stack/**/*.py")]
    assert [file.name for file in files if pattern.search(file.read_text())] == ["task_group.py"]


def test_no_module_suppresses_a_cancellation():
    """`asyncio.wait_for` does so before Python 3.12, if its result arrives at the same time."""
    pattern = re.compile(r"suppress\([^)]*(CancelledError|BaseException)|asyncio\.wait_for\(")
    files = ROOT.glob("cluster/**/*.py")
    assert [file.name for file in files if pattern.search(file.read_text())] == []
