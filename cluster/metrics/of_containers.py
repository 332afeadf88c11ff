"""Declares the metrics that every node serves of its running tasks, and of its host as a whole.

They have the names and labels of cAdvisor, for which the host is the container with the ID ``/``.
"""

from collections.abc import Mapping
from typing import Final

from cluster.metrics.page import Metric, counter, gauge

_LABELS: Final = (
    "id",
    "name",
    "image",
    "container_label_com_docker_swarm_node_id",
    "container_label_com_docker_swarm_service_id",
    "container_label_com_docker_swarm_service_name",
    "container_label_com_docker_swarm_task_id",
    "container_label_com_docker_swarm_task_name",
    "container_label_com_docker_stack_namespace",
)

LAST_SEEN: Final = gauge("container_last_seen", "When the container was last seen.", *_LABELS)
COUNTERS: Final[Mapping[str, Metric]] = {
    member: metric._replace(name=f"container_{metric.name}", labels=(*_LABELS, *metric.labels))
    for member, metric in {
        "started_at": gauge("start_time_seconds", "When the container started."),
        "cpu_s": counter(
            "cpu_usage_seconds_total", 'CPU time used; the cpu label is always "total".', "cpu"
        ),
        "cpu_user_s": counter("cpu_user_seconds_total", "CPU time in user mode."),
        "cpu_system_s": counter("cpu_system_seconds_total", "CPU time in kernel mode."),
        "memory_usage_bytes": gauge("memory_usage_bytes", "Memory, including file cache."),
        "memory_bytes": gauge(
            "memory_working_set_bytes",
            "Memory without inactive file cache, as in docker stats.",
        ),
        "memory_rss_bytes": gauge("memory_rss", "Memory of processes, without files."),
        "memory_cache_bytes": gauge("memory_cache", "File cache."),
        "memory_limit_bytes": gauge(
            "spec_memory_limit_bytes", "The memory limit, or 0 if there is none."
        ),
        "received_bytes": counter("network_receive_bytes_total", "Bytes received.", "interface"),
        "received_packets": counter(
            "network_receive_packets_total", "Packets received.", "interface"
        ),
        "sent_bytes": counter("network_transmit_bytes_total", "Bytes sent.", "interface"),
        "sent_packets": counter("network_transmit_packets_total", "Packets sent.", "interface"),
        "reads": counter("fs_reads_total", "Reads from disks.", "device"),
        "writes": counter("fs_writes_total", "Writes to disks.", "device"),
        "read_bytes": counter("fs_reads_bytes_total", "Bytes read from disks.", "device"),
        "written_bytes": counter("fs_writes_bytes_total", "Bytes written to disks.", "device"),
    }.items()
}
"""By the member of `TaskCounters`; `HostCounters` has some of them too."""

DISK_USED: Final = gauge(
    "container_fs_usage_bytes",
    "Bytes used on the host disk that holds Docker's data.",
    *_LABELS,
    "device",
)
DISK_SIZE: Final = gauge(
    "container_fs_limit_bytes", "The size of Docker's data disk.", *_LABELS, "device"
)
TASKS_STATE: Final = gauge(
    "container_tasks_state",
    'The number of threads; the state label is always "all".',
    *_LABELS,
    "state",
)
MACHINE_CORES: Final = gauge("machine_cpu_cores", "CPU cores of the host.")
MACHINE_MEMORY: Final = gauge("machine_memory_bytes", "Memory of the host.")
HOST_LOAD: Final = gauge("stackyard_host_load1", "The host's one-minute load average.")
