"""Gives a container its time to stop, between the two signals that `container` sends."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable

from cluster.engine.freezes import engine_time_s, freezes
from cluster.executor.payloads.create_payload import stop_grace_s
from cluster.model.tasks.task import StopTimeout, Task
from cluster.model.units import SECOND_NS
from cluster.runtime.task_group import wait_at_most


class GracePeriod:
    """The time to stop of one task's container."""

    def __init__(
        self, task: Task, runs: Callable[[], bool], wait_end: Callable[[], Awaitable[None]]
    ) -> None:
        """Ask `runs` whether the container runs; `wait_end` returns once it does not."""
        self._task = task
        self._runs = runs
        self._wait_end = wait_end
        self._stop_timeout = task.stop_timeout
        self._grace_limit: asyncio.Timeout | None = None  # while the container has time to stop

    def follow(self, timeout: StopTimeout) -> None:
        """Take another time to stop; for a container that is stopping, it begins now."""
        former_s = self._grace_s()
        self._stop_timeout = timeout
        limit = self._grace_limit
        if limit is not None and not limit.expired() and self._grace_s() != former_s:
            limit.reschedule(asyncio.get_running_loop().time() + self._grace_s())

    async def wait(self) -> None:
        """Wait until the container ends or its time is over; `follow` may give it another time."""
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self._grace_s()) as self._grace_limit:
                    await self._wait_end()
        finally:
            self._grace_limit = None

    async def make_up_for_freezes(self, container_id: str, since_s: float) -> None:
        """Give a container that is stopping the time again for which backups have frozen it."""
        while self._runs():
            now_s = engine_time_s()
            lost_s = freezes.frozen_s(container_id, since_s, now_s)
            if not lost_s:
                return
            await wait_at_most(lost_s, self._wait_end())
            since_s = now_s

    def _grace_s(self) -> float:
        if self._stop_timeout is None:
            return stop_grace_s(self._task)
        return self._stop_timeout.grace_ns / SECOND_NS
