"""Usage of the tasks and hosts of a simulated cluster: smooth curves that differ by ID."""

import math
import time
import zlib
from collections.abc import Iterable, Sequence

from cluster.model.ids import NodeId, TaskId
from cluster.model.messages.usage import (
    NodeUsage,
    TaskUsage,
    UsageOrder,
    UsageReport,
    UsageSample,
    UsageSeries,
    UsageTimes,
)
from cluster.model.tasks.task import Task

CORES = 8
MEMORY_BYTES = 32 << 30
DISK_BYTES = 400 << 30
MIB = 1 << 20
DAY_S = 24 * 3600


def answer(order: UsageOrder, node_id: NodeId, tasks: Iterable[Task]) -> UsageReport:
    """Respond to the leader's order as this node with these tasks."""
    if order.times is not None:
        return UsageReport(history=_series(order.series, order.times))
    now = time.time()  # noqa: TID251 this is no decision
    used = tuple(_task(task, now) for task in tasks)
    node = NodeUsage(
        cores=CORES,
        cpu_cores=round(CORES * _level(f"{node_id} cpu", now), 3),
        memory_bytes=int(MEMORY_BYTES * _level(f"{node_id} memory", now)),
        memory_total_bytes=MEMORY_BYTES,
        disk_bytes=int(DISK_BYTES * _level(f"{node_id} disk", 0)),
        disk_total_bytes=DISK_BYTES,
        received_bytes_per_s=round(9e5 * _level(f"{node_id} in", now)),
        sent_bytes_per_s=round(4e5 * _level(f"{node_id} out", now)),
        load1=round(CORES * _level(f"{node_id} cpu", now), 2),
    )
    return UsageReport(sample=UsageSample(at=now, node=node, tasks=used))


def _task(task: Task, now: float) -> TaskUsage:
    level = _level(task.id, now)
    return TaskUsage(
        task_id=TaskId(task.id),
        service_id=task.service_id,
        container_id=task.id,
        name=task.name,
        cpu_cores=round(0.15 * level, 4),
        memory_bytes=int(300 * MIB * _level(f"{task.id} memory", 0)),
        received_bytes_per_s=round(2e4 * level),
        sent_bytes_per_s=round(1e4 * level),
        processes=4,
    )


def _series(series_id: str, times: UsageTimes) -> UsageSeries:
    def curve(what: str, most: float) -> Sequence[float]:
        steps = (times.start + step * times.step_s for step in range(times.count))
        return tuple(most * _level(f"{series_id} {what}", at) for at in steps)

    return UsageSeries(
        id=series_id,
        cpu_cores=tuple(curve("cpu", CORES)),
        memory_bytes=tuple(curve("memory", MEMORY_BYTES)),
        received_bytes_per_s=tuple(curve("in", 9e5)),
        sent_bytes_per_s=tuple(curve("out", 4e5)),
    )


def _level(key: str, at: float) -> float:
    """Return a share from 0.05 to 0.95 that changes slowly, with the time of day and by the minute."""
    seed = zlib.crc32(key.encode())
    middle = 0.2 + 0.45 * (seed % 997) / 997
    day = math.sin(2 * math.pi * at / DAY_S + seed % 7)
    ripple = math.sin(at / 1130 + seed % 11) + math.sin(at / 417 + seed % 5) * math.sin(at / 173)
    noise = zlib.crc32(f"{seed} {at // 15}".encode()) / 2**32
    return min(0.95, max(0.05, middle * (1 + 0.3 * day + 0.12 * ripple + 0.1 * noise)))
