"""Keeps count of the resources, ports and tasks of one node."""

from cluster.model.generic_resources import GenericPool
from cluster.model.ids import ServiceId
from cluster.model.node import Node
from cluster.model.resources import GenericResource
from cluster.model.task import Task
from cluster.scheduler.requirements import (
    NO_RESOURCES,
    Port,
    Requirements,
    SlotId,
    host_ports,
    reservations_of,
    slot_id_of,
)


class NodeLoad:
    """One node during a scheduling pass; tasks are added as they are assigned.

    `tasks` and `tasks_of_service` rank nodes. They count wanted tasks, without those that another
    task of the same slot is about to replace. Resources and ports are held by every task that has
    not ended.
    """

    def __init__(self, node: Node) -> None:
        resources = node.description.resources if node.description else NO_RESOURCES
        self.node = node
        self.id = node.id
        self.is_ready = node.accepts_tasks
        self.cpu_nano = resources.nano_cpus  # this and the next two count what is still free
        self.memory_bytes = resources.memory_bytes
        self.generic = GenericPool(resources.generic_resources)
        self.ports: dict[Port, set[SlotId]] = {}  # the slots that use each port
        self.tasks = 0
        self.tasks_of_service: dict[ServiceId, int] = {}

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

    def count(self, service_id: ServiceId, change: int = 1) -> None:
        """Count more or fewer tasks for ranking."""
        self.tasks += change
        self.tasks_of_service[service_id] = self.tasks_of_service.get(service_id, 0) + change
