"""The CPU, memory, network and disk that tasks and hosts use, as a node reads them from the kernel.

`UsageSample` is what a node sends to the leader, with rates since its previous reading.
`UsageCounters` are the counters of the same reading; they stay in the node, for ``/metrics``.
Nothing here is stored in the cluster's state.
"""

from collections.abc import Mapping
from typing import Final

from cluster.model.ids import ServiceId, TaskId
from cluster.model.spec_struct import ObjectStruct

STEP_S: Final = 15
LONG_STEP_S: Final = 120
"""Nodes keep the mean of each short step for an hour, and of each long step for a day."""

SHORT_HISTORY_S: Final = 3600
LONG_HISTORY_S: Final = 24 * 3600

SERIES_MEMBERS: Final = ("cpu_cores", "memory_bytes", "received_bytes_per_s", "sent_bytes_per_s")

ByDevice = Mapping[str, Mapping[str, int]]
"""The parts of a sum by the member that has it, then by network interface or disk."""


_LITTLE_MEMORY_SHARE: Final = 0.1
_ENOUGH_MEMORY_BYTES: Final = 2 * 1024**3


def little_memory_bytes(total_bytes: int) -> int:
    """Return the free memory below which a node is short of it, and its page cache suffers."""
    return min(round(total_bytes * _LITTLE_MEMORY_SHARE), _ENOUGH_MEMORY_BYTES)


class NodeUsage(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """What is in use on a host, by tasks and all else.

    `cpu_cores` is the number of cores in use, at most `cores`. `memory_bytes` is what is not
    available to new processes. The disk is the one where the engine keeps its data. Traffic is that
    of the host's own network devices.
    """

    cores: int = 0
    cpu_cores: float = 0.0
    memory_bytes: int = 0
    memory_total_bytes: int = 0
    disk_bytes: int = 0
    disk_total_bytes: int = 0
    received_bytes_per_s: float = 0.0
    sent_bytes_per_s: float = 0.0
    load1: float = 0.0


class TaskUsage(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """What the container of a running task uses.

    `memory_bytes` is without inactive file cache, as ``docker stats`` shows it.
    `memory_limit_bytes` is 0 without a limit. `name` is the task's: ``shop_web.2``.
    """

    task_id: TaskId
    service_id: ServiceId
    container_id: str
    name: str
    cpu_cores: float = 0.0
    memory_bytes: int = 0
    memory_limit_bytes: int = 0
    received_bytes_per_s: float = 0.0
    sent_bytes_per_s: float = 0.0
    read_bytes_per_s: float = 0.0
    written_bytes_per_s: float = 0.0
    processes: int = 0


class UsageSample(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """What a node and its running tasks used at a time, in seconds since 1970."""

    at: float
    node: NodeUsage
    tasks: tuple[TaskUsage, ...] = ()


class HostCounters(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The host's counters since it started, and what it has in use at present.

    `cpu_s` is the time that its cores were busy, in seconds of one core. The rest is as in
    `NodeUsage`.
    """

    cores: int = 0
    cpu_s: float = 0.0
    memory_bytes: int = 0
    memory_total_bytes: int = 0
    disk_bytes: int = 0
    disk_total_bytes: int = 0
    received_bytes: int = 0
    sent_bytes: int = 0
    load1: float = 0.0
    disk_device: str = ""
    by_device: ByDevice = {}


class TaskCounters(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The counters of a task's container since it started, and what it has in use at present.

    `started_at` is in seconds since 1970. `memory_usage_bytes` is with all file cache,
    `memory_bytes` without the inactive part. `reads` and `writes` are operations on disks. What the
    kernel does not count is 0, as is the traffic of a container in the host's own network.
    """

    task_id: TaskId
    container_id: str
    started_at: float = 0.0
    cpu_s: float = 0.0
    cpu_user_s: float = 0.0
    cpu_system_s: float = 0.0
    memory_usage_bytes: int = 0
    memory_bytes: int = 0
    memory_rss_bytes: int = 0
    memory_cache_bytes: int = 0
    memory_limit_bytes: int = 0
    received_bytes: int = 0
    received_packets: int = 0
    sent_bytes: int = 0
    sent_packets: int = 0
    read_bytes: int = 0
    written_bytes: int = 0
    reads: int = 0
    writes: int = 0
    processes: int = 0
    by_device: ByDevice = {}


class UsageCounters(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """All counters of one reading, `at` in seconds since 1970."""

    at: float
    host: HostCounters
    tasks: tuple[TaskCounters, ...] = ()


class UsageTimes(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The times of a history: `count` steps from `start`, in seconds since 1970.

    `start` is a multiple of `step_s`, which is a multiple of `STEP_S`.
    """

    start: int
    step_s: int
    count: int


class UsageSeries(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The history of a node, a service or a task; None where there is no value.

    A value is the mean of its step.
    """

    id: str
    cpu_cores: tuple[float | None, ...]
    memory_bytes: tuple[float | None, ...]
    received_bytes_per_s: tuple[float | None, ...]
    sent_bytes_per_s: tuple[float | None, ...]


class UsageOrder(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A request to a node for its newest sample, or with `times` for the history of one ID."""

    id: str
    times: UsageTimes | None = None
    series: str = ""


class UsageReport(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A node's newest sample or its history; with an `error` if it could not read its kernel."""

    sample: UsageSample | None = None
    history: UsageSeries | None = None
    error: str = ""
