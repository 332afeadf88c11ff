"""Timeouts in tasks in which a TaskGroup has failed, which older Python releases confuse."""

from __future__ import annotations

import asyncio
from asyncio import timeouts

import pytest

from cluster.daemon.interpreter import old_python
from cluster.daemon.interpreter.old_python import ReliableTimeout, fix_timeouts


async def fail() -> None:
    await asyncio.sleep(0)
    raise ValueError


@pytest.mark.parametrize("is_old", [True, False])
async def test_a_timeout_after_a_failed_task_group_raises_timeout_error(
    monkeypatch: pytest.MonkeyPatch, is_old: bool
) -> None:
    monkeypatch.setattr(timeouts, "Timeout", timeouts.Timeout)
    if is_old:
        monkeypatch.setattr(old_python, "FIXED_IN", (99,))
        fix_timeouts()
        assert isinstance(asyncio.timeout(1), ReliableTimeout)
    with pytest.raises(ExceptionGroup):
        async with asyncio.TaskGroup() as group:
            group.create_task(fail())
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.01):
            await asyncio.sleep(60)
    async with asyncio.timeout(60):
        await asyncio.sleep(0)


async def test_a_cancelled_task_does_not_raise_timeout_error(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(timeouts, "Timeout", ReliableTimeout)

    async def wait() -> None:
        async with asyncio.timeout(60):
            await asyncio.sleep(60)

    async with asyncio.TaskGroup() as group:
        task = group.create_task(wait())
        await asyncio.sleep(0.01)
        task.cancel()
    assert task.cancelled()
