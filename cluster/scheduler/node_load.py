"""Keeps count of the resources, ports and tasks of one node."""

import copy
from collections.abc import Iterable
from typing import Final, Self

from cluster.model.ids import ServiceId
from cluster.model.nodes.node import Node
from cluster.model.services.generic_resources import GenericPool
from cluster.model.services.resources import GenericResource
from cluster.model.tasks.task import Task
from cluster.scheduler.requirements import (
    NO_RESOURCES,
    Port,
    Requirements,
    SlotId,
    host_ports,
    memory_limit_of,
    reservations_of,
    slot_id_of,
)

SIZE_STEP_BYTES: Final = 512 * 1024 * 1024
"""Servers of one type report slightly different memory, and must still have the same size."""


class NodeLoad:
    """One node during a scheduling pass; tasks are added as they are assigned.

    `tasks`, `tasks_of_service` and `limits_bytes` rank nodes. They count wanted tasks, without
    those that another task of the same slot is about to replace. Resources and ports are held by
    every task that has not ended.
    """

    def __init__(self, node: Node) -> None:
        resources = node.description.resources if node.description else NO_RESOURCES
        self.node = node
        self.id = node.id
        self.is_ready = node.accepts_tasks
        self.total_bytes = resources.memory_bytes
        self.size = max(1, round(resources.memory_bytes / SIZE_STEP_BYTES))
        self.cpu_nano = resources.nano_cpus  # this and the next two count what is still free
        self.memory_bytes = resources.memory_bytes
        self.generic = GenericPool(resources.generic_resources)
        self.ports: dict[Port, set[SlotId]] = {}  # the slots that use each port
        self.tasks = 0
        self.tasks_of_service: dict[ServiceId, int] = {}
        self.limits_bytes = 0

    def hold(self, task: Task) -> None:
        """Count the reservations and host-mode ports of a task that runs here."""
        reserved = reservations_of(task)
        self.cpu_nano -= reserved.nano_cpus
        self.memory_bytes -= reserved.memory_bytes
        if held := task.assigned_generic_resources or reserved.generic_resources:
            self.generic.hold(held)
        for port in host_ports(task):
            self.ports.setdefault(port, set()).add(slot_id_of(task))

    def take(
        self, requirements: Requirements, slot: SlotId, allowed: GenericPool | None
    ) -> tuple[GenericResource, ...]:
        """Count a newly assigned task, and return the generic resources it gets.

        `allowed` has the generic resources of the tasks that it replaces, which it may reuse.
        """
        self.cpu_nano -= requirements.cpu_nano
        self.memory_bytes -= requirements.memory_bytes
        for port in requirements.ports:
            self.ports.setdefault(port, set()).add(slot)
        return self.generic.take(requirements.generic, allowed) if requirements.generic else ()

    def count(self, service_id: ServiceId, change: int = 1, limit_bytes: int = 0) -> None:
        """Count more or fewer tasks for ranking, each with a limit of memory."""
        self.tasks += change
        self.limits_bytes += change * limit_bytes
        self.tasks_of_service[service_id] = self.tasks_of_service.get(service_id, 0) + change

    def without(self, tasks: Iterable[Task]) -> Self:
        """Return a copy that ranks as if some of the node's tasks had left."""
        vacated = copy.copy(self)
        vacated.tasks_of_service = dict(self.tasks_of_service)
        for task in tasks:
            vacated.count(task.service_id, -1, memory_limit_of(task.spec))
        return vacated

    def fullness(self, *, counts_size: bool) -> float:
        """Return the number of tasks with one more; with `counts_size`, for each step of memory."""
        return (self.tasks + 1) / self.size if counts_size else self.tasks + 1

    def excess_of(self, limit_bytes: int) -> int:
        """Return how much of a further limit would not fit beside the limits of the tasks."""
        return max(0, limit_bytes - max(0, self.total_bytes - self.limits_bytes))
