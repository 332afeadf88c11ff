"""Stores the task statuses that nodes report, in batches."""

import asyncio
import functools
from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from cluster.dispatcher.size_limits import truncated_status
from cluster.errors import ClusterError, NotLeader, Unavailable
from cluster.locality.claims import observe
from cluster.model.tasks.task import Task, TaskStatus
from cluster.model.tasks.task_state import Writer, may_move
from cluster.model.units import SECOND_NS, Timestamp
from cluster.rpc.messages import TaskStatusUpdate
from cluster.store.transaction import ClusterStore, Transaction

_LARGEST_BATCH: Final = 1000

_PAUSE_A_NODE_S: Final = 0.000_05
_SHORTEST_PAUSE_S: Final = 0.001

_Report = tuple[Sequence[TaskStatusUpdate], asyncio.Future[None]]
"""What one node reported at once, and a future that is done when it is durable."""


def in_leaders_time(
    updates: Sequence[TaskStatusUpdate], ahead_ns: int
) -> Sequence[TaskStatusUpdate]:
    """Return reports with the leader's times; `ahead_ns` is how far the node's clock is ahead.

    Updates and restarts compare them with the leader's time: a clock that is behind would make a
    new task look as if it had run for a while. A difference below a second is ignored, as it may be
    the time in transit.
    """
    if abs(ahead_ns) < SECOND_NS:
        return updates
    return [
        replace(
            one,
            status=replace(
                one.status, timestamp=Timestamp(max(0, one.status.timestamp - ahead_ns))
            ),
        )
        for one in updates
    ]


class StatusWriter:
    """Groups reports into store updates; without load a report is written at once.

    All that arrive during one write go into the next. That alone makes no batches when calls reach
    their handlers one at a time. So each write is followed by a pause that grows with the cluster:
    none below 20 nodes, 0.1 s with 2,000.
    """

    def __init__(self, store: ClusterStore) -> None:
        """Write to `store` while `run` runs."""
        self._store = store
        self._waiting: list[_Report] = []
        self._wake = asyncio.Event()
        self._has_ended = False

    async def write(self, updates: Sequence[TaskStatusUpdate]) -> None:
        """Return once the reports are durable; those that are not allowed are left out.

        Raises:
            NotLeader: they may or may not have been written; report to the leader again.
        """
        if self._has_ended:
            raise NotLeader("this manager is no longer leader")
        if not updates:
            return
        done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting.append((updates, done))
        self._wake.set()
        await done

    async def run(self) -> None:
        """Write reports until cancelled.

        Raises:
            NotLeader: this manager is no longer leader.
        """
        batch: list[_Report] = []
        try:
            while True:
                await self._wake.wait()
                batch = self._take()
                if not await self._try_write(batch):
                    for report in batch:  # an invalid one must not block the others
                        await self._try_write([report])
                pause_s = len(self._store.view().nodes) * _PAUSE_A_NODE_S
                if pause_s >= _SHORTEST_PAUSE_S:
                    await asyncio.sleep(pause_s)
        finally:
            self._has_ended = True
            _notify_senders(batch + self._waiting, NotLeader("this manager is no longer leader"))

    async def _try_write(self, batch: Sequence[_Report]) -> bool:
        """Write reports and notify their senders; return False to retry them one by one."""
        try:
            await self._store.update(functools.partial(_apply, batch))
        except NotLeader:
            raise
        except ClusterError as error:
            if len(batch) > 1 and not isinstance(error, Unavailable):
                return False
            _notify_senders(batch, error)
        else:
            _notify_senders(batch, None)
        return True

    def _take(self) -> list[_Report]:
        size = 0
        count = 0
        for updates, _ in self._waiting:
            if count and size + len(updates) > _LARGEST_BATCH:
                break
            size += len(updates)
            count += 1
        batch = self._waiting[:count]
        self._waiting = self._waiting[count:]
        if not self._waiting:
            self._wake.clear()
        return batch


def _apply(batch: Sequence[_Report], tx: Transaction) -> None:
    for updates, _ in batch:
        for update in updates:
            task = tx.state.task(update.task_id)
            if task is not None and _is_allowed(task, update):
                observe(tx, task, _sanitized_status(update.status, task, tx.now))


def _sanitized_status(status: TaskStatus, task: Task, now: Timestamp) -> TaskStatus:
    """Return a reported status with limited size, and a time between the task's last one and now.

    A status from the future would delay updates and restarts until then. A repeated status keeps
    its time, though the node's clock may have been set since.
    """
    status = truncated_status(status, task)
    again = replace(status, timestamp=task.status.timestamp)
    if again == task.status:
        return again
    return replace(status, timestamp=min(max(status.timestamp, again.timestamp), now))


def _is_allowed(task: Task, update: TaskStatusUpdate) -> bool:
    """Whether the report is a valid transition, or has more details on the same state.

    Reports that arrive late, or after the task was orphaned, are left out.
    """
    old = task.status.state
    new = update.status.state
    return old == new or may_move(Writer.AGENT, old, new)


def _notify_senders(
    batch: Sequence[_Report],
    error: ClusterError | None,
) -> None:
    for _, done in batch:
        if done.done():
            continue
        if error is None:
            done.set_result(None)
        else:
            done.set_exception(error)
