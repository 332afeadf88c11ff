"""Finds the nodes that have room for all services of a storage group.

The first task of a group decides the node of the others, some of which may have no task yet, as
they wait for it. So its node should have their platforms, devices and reservations too.
"""

from collections.abc import Iterable

from cluster.errors import InvalidArgument
from cluster.locality.storage import StorageGroup, has_storage_of_slots
from cluster.model.ids import NodeId, TaskId
from cluster.model.meta import Meta
from cluster.model.service import Service
from cluster.model.task import Task
from cluster.scheduler.filters import Pipeline
from cluster.scheduler.node_load import NodeLoad
from cluster.scheduler.requirements import Requirements, requirements_of
from cluster.store.state import ClusterState


def nodes_with_room(
    state: ClusterState, group: StorageGroup, loads: Iterable[NodeLoad]
) -> frozenset[NodeId]:
    """Return those nodes that would accept the tasks of a group that they do not have yet."""
    try:
        members = [_member(state, one) for one in group.services]
    except InvalidArgument:  # the tasks of that service say so
        return frozenset()
    return frozenset(load.id for load in loads if _has_room(load, members))


def _has_room(load: NodeLoad, members: Iterable[tuple[Requirements, int]]) -> bool:
    cpu_nano = memory_bytes = 0
    for requirements, count in members:
        missing = count - load.tasks_of_service.get(requirements.service_id, 0)
        if missing > 0:
            if not Pipeline(requirements).accepts(load):
                return False
            cpu_nano += missing * requirements.cpu_nano
            memory_bytes += missing * requirements.memory_bytes
    return cpu_nano <= max(0, load.cpu_nano) and memory_bytes <= max(0, load.memory_bytes)


def _member(state: ClusterState, service: Service) -> tuple[Requirements, int]:
    task = Task(
        id=TaskId(""),
        meta=Meta(),
        service_id=service.id,
        service_name=service.spec.name,
        slot=1,
        spec=service.spec.task_template,
        endpoint_spec=service.spec.endpoint_spec,
    )
    count = 1 if has_storage_of_slots(service) else max(1, service.spec.replicas)
    return requirements_of(task, state), count
