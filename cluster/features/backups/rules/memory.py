"""Judges whether nodes have the memory to take services over.

`keepers` and `lost_volumes` prefer such nodes, and `node_loss` names those that would run short.
Nothing is refused for it, as most containers use far less than their limit.
"""

import math
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from cluster.locality.homes import homes_of
from cluster.locality.storage import Storage, storage_map
from cluster.model.ids import NodeId
from cluster.model.messages.usage import UsageSample, little_memory_bytes
from cluster.model.nodes.node import Node
from cluster.model.services.service import TaskSpec
from cluster.model.stack import stack_of
from cluster.model.tasks.task import Task
from cluster.model.tasks.volume_mounts import volumes_of_service
from cluster.store.state import ClusterState


class Move(NamedTuple):
    """A task of a lost node, and the node on which it would go on."""

    task: Task
    node_id: NodeId


class Shortage(NamedTuple):
    """A node that would be short of memory with the tasks of the `arriving` services."""

    node: Node
    needed_bytes: int
    total_bytes: int
    arriving: list[str]
    is_measured: bool  # else limits stand in for some of the use


def size_class(node: Node) -> int:
    """Return the nearest power of two of a node's memory, as equal servers differ by some MB."""
    return round(math.log2(max(1, _total_bytes(node))))


def is_too_small(node: Node, needed_bytes: int) -> bool:
    """Whether a node has less memory in all than is needed."""
    return 0 < _total_bytes(node) < needed_bytes


def limits_with(state: ClusterState, volume: str) -> int:
    """Return the memory limits of the services that would fail over together with a volume."""
    services = {
        one.id: one for one in storage_map(state).group_of(Storage("volume", volume)).services
    }
    homes = homes_of(state)
    node_id = homes[volume].node_id if volume in homes else None
    for stack in {stack_of(one.spec.labels) for one in services.values()} - {""}:
        for service in state.services.find("stack", stack):
            places = {homes[name].node_id for name in volumes_of_service(service) if name in homes}
            if node_id in places:
                services[service.id] = service
    return sum(_declared_bytes(one.spec.task_template) for one in services.values())


def shortages(
    state: ClusterState, moves: Iterable[Move], samples: Mapping[NodeId, UsageSample]
) -> Iterator[Shortage]:
    """Yield the nodes that would be short of memory if tasks of `state` moved to them.

    A task or a node without a sample counts with its limits and reservations.
    """
    measured = {
        one.task_id: one.memory_bytes for sample in samples.values() for one in sample.tasks
    }
    arrivals: dict[NodeId, list[Task]] = {}
    for task, node_id in moves:
        arrivals.setdefault(node_id, []).append(task)
    for node in sorted(filter(None, map(state.node, arrivals)), key=lambda one: one.shown_name):
        tasks = arrivals[node.id]
        sizes = Counter[str]()
        for task in tasks:
            sizes[task.service_name] += measured.get(task.id, _declared_bytes(task.spec))
        sample = samples.get(node.id)
        if sample is not None:
            used_bytes = sample.node.memory_bytes
            total_bytes = sample.node.memory_total_bytes
        else:
            own = (task for task in state.tasks_of_node(node.id) if task.is_active)
            used_bytes = sum(_declared_bytes(task.spec) for task in own)
            total_bytes = _total_bytes(node)
        needed_bytes = used_bytes + sizes.total()
        if sizes.total() and needed_bytes > total_bytes - little_memory_bytes(total_bytes) > 0:
            is_measured = sample is not None and all(task.id in measured for task in tasks)
            arriving = [name for name, _ in sizes.most_common()]
            yield Shortage(node, needed_bytes, total_bytes, arriving, is_measured)


def _total_bytes(node: Node) -> int:
    return node.description.resources.memory_bytes if node.description else 0


def _declared_bytes(spec: TaskSpec) -> int:
    """Return the memory limit of a task, or else its reservation; 0 if it has neither."""
    resources = spec.resources
    declared = (resources.limits, resources.reservations) if resources else ()
    return max((one.memory_bytes for one in declared if one is not None), default=0)
