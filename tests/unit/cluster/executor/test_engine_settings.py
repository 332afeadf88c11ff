"""A node updates its description when its engine's settings have changed."""

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import cast

import pytest

from cluster.engine.engine import Engine
from cluster.errors import Unavailable
from cluster.executor import executor
from cluster.executor.executor import follow_settings


class RestartedEngine:
    """Ends its first stream after one event, and is unavailable for a moment."""

    def __init__(self) -> None:
        self.streams = 0

    @asynccontextmanager
    async def events(
        self, filters: Mapping[str, Sequence[str]]
    ) -> AsyncIterator[AsyncIterator[object]]:
        assert filters["type"] == ["daemon", "plugin"]
        self.streams += 1
        if self.streams == 2:
            raise Unavailable("it is away")
        yield self._events()

    async def _events(self) -> AsyncIterator[object]:
        yield {"Type": "daemon", "Action": "reload"}
        if self.streams == 1:
            raise Unavailable("it ends")
        await asyncio.Event().wait()


async def test_changed_settings_are_noticed_after_a_restart_of_the_engine(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(executor, "RETRY_PAUSE_S", 0.0)
    changes: asyncio.Queue[None] = asyncio.Queue()
    engine = cast("Engine", RestartedEngine())
    async with asyncio.TaskGroup() as group:
        following = group.create_task(follow_settings(engine, lambda: changes.put_nowait(None)))
        for _ in range(2):
            await asyncio.wait_for(changes.get(), 60)
        following.cancel()
