"""Reports task statuses to the manager: the newest of each task, until it is accepted.

`worker` adds the statuses, and `session` sends them while it is open. A status is sent at
once, and those that arrive during a request share the next one. States that a task only passes
through wait a moment: each request is a write to the managers' log, and the next state comes soon.
"""

import asyncio
import contextlib
import math
from collections.abc import Awaitable, Callable

from cluster.model.ids import TaskId
from cluster.model.tasks.task import TaskStatus
from cluster.model.tasks.task_state import TaskState
from cluster.rpc.messages import TaskStatusUpdate

BATCH = 500  # statuses per request
PASSING_S = 1.0
_PASSING = frozenset({TaskState.ACCEPTED, TaskState.PREPARING, TaskState.STARTING})

Send = Callable[[tuple[TaskStatusUpdate, ...]], Awaitable[None]]
"""Delivers statuses; returns once the manager has accepted them, or fails with the session."""


class Reporter:
    """The newest status of each task, and which of them the manager has not accepted."""

    def __init__(self) -> None:
        self.newest: dict[TaskId, TaskStatus] = {}  # others only read it
        self._unsent: dict[TaskId, None] = {}  # in the order in which they changed
        self._wake = asyncio.Event()

    def report(self, task_id: TaskId, status: TaskStatus) -> None:
        """Add a new status."""
        self.newest[task_id] = status
        self._unsent[task_id] = None
        self._wake.set()

    def forget(self, task_id: TaskId) -> None:
        """Drop a task that left the node."""
        self.newest.pop(task_id, None)
        self._unsent.pop(task_id, None)

    async def run(self, send: Send) -> None:
        """Serve one session: report everything, then what changes.

        Raises:
            ClusterError: from `send`; the statuses are reported again in the next session.
        """
        self._unsent = dict.fromkeys(self.newest)
        await self._send_all(send)
        while True:
            while not self._unsent:
                self._wake.clear()
                await self._wake.wait()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(PASSING_S):
                    while all(_is_passing(self.newest[task_id]) for task_id in self._unsent):
                        self._wake.clear()
                        await self._wake.wait()
            await self._send_all(send)

    async def _send_all(self, send: Send) -> None:
        for _ in range(math.ceil(len(self._unsent) / BATCH)):
            batch = {task_id: self.newest[task_id] for task_id in list(self._unsent)[:BATCH]}
            await send(tuple(TaskStatusUpdate(task_id=t, status=s) for t, s in batch.items()))
            for task_id, status in batch.items():
                if self.newest.get(task_id) is status:
                    self._unsent.pop(task_id, None)


def _is_passing(status: TaskStatus) -> bool:
    return status.state in _PASSING and not status.error and not status.hooks_done
