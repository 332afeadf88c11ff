"""Sends logs of this node's tasks to the manager while a client reads them there."""

import asyncio
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from dataclasses import dataclass, field

from cluster.errors import ClusterError
from cluster.model.ids import TaskId
from cluster.model.messages.logs import LogLine, LogOptions
from cluster.model.tasks.task import Task
from cluster.rpc import methods
from cluster.rpc.channel import NodeChannel
from cluster.rpc.messages import LogOrder, PublishLogsRequest
from cluster.runtime.log import log
from cluster.runtime.task_group import TaskGroup

PUBLISH_TIMEOUT_S = 30.0


ReadLog = Callable[[Task, LogOptions], AsyncGenerator[list[LogLine]]]
"""Reads a task's log, as `cluster.agent.executor.Executor.log` does."""


@dataclass(eq=False, repr=False)
class LogPublisher:
    """The logs that one session sends."""

    _find: Callable[[TaskId], Task | None]
    _read: ReadLog
    _link: NodeChannel  # to the manager
    _running: dict[tuple[str, TaskId], asyncio.Task[None]] = field(default_factory=dict)

    def handle(self, order: LogOrder, group: TaskGroup) -> None:
        """Start or stop sending a log, as a manager ordered; `group` runs it."""
        if order.is_closed:
            for key, running in self._running.items():
                if key[0] == order.log_id:
                    running.cancel()
            return
        key = order.log_id, order.task_id
        if key in self._running:
            return
        running = group.create_task(self._send(order), name=f"log of {order.task_id}")
        self._running[key] = running
        running.add_done_callback(lambda _: self._running.pop(key, None))

    async def _send(self, order: LogOrder) -> None:
        error = ""
        try:
            task = self._find(order.task_id)
            if task is None:
                error = "the task is no longer on its node"
            else:
                async with aclosing(self._read(task, order.options)) as chunks:
                    async for lines in chunks:
                        if not await self._send_lines(order, tuple(lines)):
                            return
        except ClusterError as failure:
            error = str(failure)
        end = PublishLogsRequest(
            log_id=order.log_id, task_id=order.task_id, is_end=True, error=error
        )
        try:
            await self._link.call(methods.PUBLISH_LOGS, end, timeout_s=PUBLISH_TIMEOUT_S)
        except ClusterError as failure:
            log.debug("cannot report the end of a log", task=order.task_id, error=str(failure))

    async def _send_lines(self, order: LogOrder, lines: tuple[LogLine, ...]) -> bool:
        """Send lines, wait while the reader's buffer is full, and return whether it wants more.

        Raises:
            ClusterError: the manager cannot be reached.
        """
        request = PublishLogsRequest(log_id=order.log_id, task_id=order.task_id, lines=lines)
        while True:
            response = await self._link.call(
                methods.PUBLISH_LOGS, request, timeout_s=PUBLISH_TIMEOUT_S
            )
            if not (response.is_wanted and response.is_full):
                return response.is_wanted
            request = PublishLogsRequest(log_id=order.log_id, task_id=order.task_id)
