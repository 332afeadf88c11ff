"""Measures what this node and its tasks use of CPU, memory, disk and network, for the leader.

Usage is the difference between two readings of `reader`. Every 15 s a sample goes into `history`.
Everything else is read on request, so without viewers a node reads its kernel's counters four times
a minute. Requests within a second share the newest counters.
"""

import asyncio
from collections.abc import Callable, Iterable, Mapping
from typing import Final, NamedTuple

from cluster.features.usage.node.history import UsageHistory
from cluster.features.usage.node.history_file import HistoryFile
from cluster.features.usage.node.reader import UsageReader
from cluster.model.ids import NodeId, TaskId
from cluster.model.messages.usage import (
    STEP_S,
    HostCounters,
    NodeUsage,
    TaskCounters,
    TaskUsage,
    UsageCounters,
    UsageOrder,
    UsageReport,
    UsageSample,
)
from cluster.model.tasks.observed_container import RunningContainer
from cluster.model.tasks.task import Task
from cluster.model.units import SECOND_NS
from cluster.runtime.clock import Clock
from cluster.runtime.log import log

SHARED_S: Final = 1.0
"""Counters of this age are returned again: rates over shorter times are inexact."""

SHORTEST_S: Final = 0.01
"""The kernel counts a host's CPU time in steps of 0.01 s."""

SAVE_EVERY_S: Final = 3600.0
"""A crash costs at most so much of the history; a stackd that is stopped saves all of it."""


class _Reading(NamedTuple):
    read_s: float  # monotonic
    counters: UsageCounters


class UsageSampler:
    """The usage of a node, which it reads in a thread; `run` keeps the history.

    `engine_directory` returns where the engine keeps its data, or "" while that is unknown.
    """

    def __init__(
        self,
        reader: UsageReader,
        clock: Clock,
        node_id: NodeId,
        tasks: Callable[[], Mapping[TaskId, Task]],
        containers: Callable[[], Iterable[RunningContainer]],
        engine_directory: Callable[[], str],
    ) -> None:
        self._reader = reader
        self._clock = clock
        self._node_id = node_id
        self._tasks = tasks
        self._containers = containers
        self._engine_directory = engine_directory
        self._history = UsageHistory()
        self._reading = asyncio.Lock()
        self._newest: _Reading | None = None
        self._previous: _Reading | None = None

    async def run(self, file: HistoryFile) -> None:
        """Continue the history in a file until cancelled."""
        self._history = await asyncio.to_thread(file.load)
        try:
            await self._record(file)
        finally:
            file.save(self._history.stored())

    async def counters(self) -> UsageCounters:
        """Return the kernel's counters, at most a second old.

        Raises:
            OSError: they cannot be read.
        """
        return (await self._read()).counters

    async def sample(self) -> UsageSample:
        """Return what was used since the previous reading, at most a second old.

        Raises:
            OSError: the counters cannot be read.
        """
        newest = await self._read()
        return self._usage(self._previous, newest)

    async def respond(self, order: UsageOrder) -> UsageReport:
        """Carry out an order of the leader."""
        if order.times is not None:
            return UsageReport(history=self._history.select(order.series, order.times))
        try:
            return UsageReport(sample=await self.sample())
        except OSError as error:
            return UsageReport(error=f"it cannot read its kernel's counters: {error}")

    async def _record(self, file: HistoryFile) -> None:
        saved_s = self._clock.monotonic_s()
        before: _Reading | None = None
        problem = ""
        while True:
            try:
                newest = await self._read()
            except OSError as error:
                if str(error) != problem:
                    problem = str(error)
                    log.warning("cannot read the usage of this node", error=problem)
            else:
                if before is not None and newest is not before:
                    self._history.record(self._node_id, self._usage(before, newest))
                before = newest
                problem = ""
            if self._clock.monotonic_s() - saved_s >= SAVE_EVERY_S:
                saved_s = self._clock.monotonic_s()
                await asyncio.to_thread(file.save, self._history.stored())
            await asyncio.sleep(STEP_S - self._clock.now() / SECOND_NS % STEP_S)

    async def _read(self) -> _Reading:
        async with self._reading:
            newest = self._newest
            if newest is not None and self._clock.monotonic_s() - newest.read_s < SHARED_S:
                return newest
            counters = await asyncio.to_thread(
                self._reader.read,
                tuple(self._containers()),
                self._engine_directory(),
                self._clock.now() / SECOND_NS,
            )
            self._previous = newest
            self._newest = _Reading(self._clock.monotonic_s(), counters)
            return self._newest

    def _usage(self, before: _Reading | None, after: _Reading) -> UsageSample:
        if before is None:
            return usage(None, after.counters, 0.0, self._tasks())
        return usage(before.counters, after.counters, after.read_s - before.read_s, self._tasks())


def usage(
    before: UsageCounters | None, after: UsageCounters, seconds: float, tasks: Mapping[TaskId, Task]
) -> UsageSample:
    """Return what was used between two readings.

    Without an earlier reading the host has no rates. `seconds` are by a clock that never jumps.
    Counters of tasks that are not in `tasks` are left out.
    """
    earlier = {(old.task_id, old.container_id): old for old in (before.tasks if before else ())}
    used = []
    for counters in after.tasks:
        task = tasks.get(counters.task_id)
        if task is not None:
            previous = earlier.get((task.id, counters.container_id))
            used.append(_task_usage(previous, counters, seconds, after.at, task))
    node = _node_usage((before or after).host, after.host, seconds)
    return UsageSample(at=after.at, node=node, tasks=tuple(used))


def _node_usage(before: HostCounters, after: HostCounters, seconds: float) -> NodeUsage:
    return NodeUsage(
        cores=after.cores,
        cpu_cores=min(_rate(before.cpu_s, after.cpu_s, seconds), float(after.cores)),
        memory_bytes=after.memory_bytes,
        memory_total_bytes=after.memory_total_bytes,
        disk_bytes=after.disk_bytes,
        disk_total_bytes=after.disk_total_bytes,
        received_bytes_per_s=_rate(before.received_bytes, after.received_bytes, seconds),
        sent_bytes_per_s=_rate(before.sent_bytes, after.sent_bytes, seconds),
        load1=after.load1,
    )


def _task_usage(
    before: TaskCounters | None, after: TaskCounters, seconds: float, at: float, task: Task
) -> TaskUsage:
    """Return the usage of a task, since its start if it was not in the earlier reading."""
    if before is None:
        before = TaskCounters(task_id=after.task_id, container_id=after.container_id)
        seconds = at - after.started_at
    return TaskUsage(
        task_id=task.id,
        service_id=task.service_id,
        container_id=after.container_id,
        name=task.name,
        cpu_cores=_rate(before.cpu_s, after.cpu_s, seconds),
        memory_bytes=after.memory_bytes,
        memory_limit_bytes=after.memory_limit_bytes,
        received_bytes_per_s=_rate(before.received_bytes, after.received_bytes, seconds),
        sent_bytes_per_s=_rate(before.sent_bytes, after.sent_bytes, seconds),
        read_bytes_per_s=_rate(before.read_bytes, after.read_bytes, seconds),
        written_bytes_per_s=_rate(before.written_bytes, after.written_bytes, seconds),
        processes=after.processes,
    )


def _rate(before: float, after: float, seconds: float) -> float:
    """Return the increase per second; 0 if the counter began anew."""
    return max(after - before, 0) / max(seconds, SHORTEST_S)
