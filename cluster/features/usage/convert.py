"""Converts the counters of a host and its containers to metrics, with the names of cAdvisor."""

from collections.abc import Mapping
from typing import Final

from cluster.metrics import of_containers
from cluster.metrics.page import MetricsPage
from cluster.model.ids import TaskId
from cluster.model.messages.usage import HostCounters, TaskCounters, UsageCounters
from cluster.model.stack import stack_of
from cluster.model.tasks.task import Task

_HOST: Final = ("/", *[""] * 8)
_OF_HOST: Final = ("cpu_s", "memory_bytes", "received_bytes", "sent_bytes")


def add_usage(page: MetricsPage, counters: UsageCounters, tasks: Mapping[TaskId, Task]) -> None:
    """Add the host and all running containers of `tasks`."""
    _add_host(page, counters.host)
    for one in counters.tasks:
        task = tasks.get(one.task_id)
        if task is None:
            continue
        labels = _labels(task, one.container_id)
        page.add(of_containers.LAST_SEEN, counters.at, *labels)
        for member in of_containers.COUNTERS:
            _add_counter(page, one, member, labels)
        page.add(of_containers.TASKS_STATE, one.processes, *labels, "all")


def _add_host(page: MetricsPage, host: HostCounters) -> None:
    page.add(of_containers.MACHINE_CORES, host.cores)
    page.add(of_containers.MACHINE_MEMORY, host.memory_total_bytes)
    page.add(of_containers.HOST_LOAD, host.load1)
    for member in _OF_HOST:
        _add_counter(page, host, member, _HOST)
    if host.disk_total_bytes:
        page.add(of_containers.DISK_USED, host.disk_bytes, *_HOST, host.disk_device)
        page.add(of_containers.DISK_SIZE, host.disk_total_bytes, *_HOST, host.disk_device)


def _add_counter(
    page: MetricsPage, counters: HostCounters | TaskCounters, member: str, labels: tuple[str, ...]
) -> None:
    """Add a counter, by device if it has a label for that; the label is empty without any."""
    metric = of_containers.COUNTERS[member]
    total = getattr(counters, member)
    if len(metric.labels) == len(labels):
        page.add(metric, total, *labels)
        return
    parts = counters.by_device.get(member) or {"total" if member == "cpu_s" else "": total}
    for device, value in parts.items():
        page.add(metric, value, *labels, device)


def _labels(task: Task, container_id: str) -> tuple[str, ...]:
    """Return the labels of a container.

    Dashboards select containers by ``id=~"/docker/.*"`` and the host by ``id="/"``, so IDs have
    this form, whatever the kernel calls the control groups here.
    """
    return (
        f"/docker/{container_id}",
        task.container_name,
        task.spec.container.image,
        task.node_id,
        task.service_id,
        task.service_name,
        task.id,
        task.container_name,
        stack_of(task.service_labels),
    )
