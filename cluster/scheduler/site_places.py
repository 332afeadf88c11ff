"""Finds the nodes that have the site of a task; `cluster.locality.sites` defines site and part.

Data cannot follow a task, so it counts most. Next come the nodes that meet the constraints of all
parts, and then those where most other parts run. A site that would crowd a node is spread like
any other services.
"""

import math
from collections import Counter
from collections.abc import Collection, Sequence
from functools import cached_property
from typing import Final, NamedTuple

from cluster.locality.places import suits
from cluster.locality.sites import RelationCache, StackRelations, failing_over_of
from cluster.locality.task_places import TaskPlaces
from cluster.model.ids import NodeId, ServiceId
from cluster.model.services.service import Service
from cluster.model.stack import stack_of
from cluster.model.tasks.task import Task, creation_order
from cluster.model.tasks.task_state import TaskState
from cluster.scheduler.node_set import NodeSet
from cluster.scheduler.ranking import Closeness
from cluster.scheduler.requirements import memory_limit_of
from cluster.store.state import ClusterState

MAX_TASKS_ABOVE_SHARE: Final = 5
"""A site stays together if it has at most this many tasks more than the largest node's share.

So a site of eight services has one of three equal nodes, and one of twelve uses them all.
"""


class SitePull(NamedTuple):
    """The nodes that draw a task, and the limits of the parts that will follow it."""

    nodes: dict[NodeId, Closeness]
    following_bytes: int


class SitePlaces:
    """The places of all sites in one state, with the tasks that are being placed."""

    def __init__(self, state: ClusterState, nodes: NodeSet, cache: RelationCache) -> None:
        self._state = state
        self._nodes = nodes
        self._cache = cache
        self._relations: dict[str, StackRelations] = {}
        self._placed: dict[ServiceId, NodeId] = {}

    def note(self, task: Task) -> None:
        """Make a task that was just placed count for the following ones."""
        self._placed[task.service_id] = task.node_id

    def relations_of(self, service: Service) -> StackRelations:
        """Return the relations in the stack of a service."""
        stack = stack_of(service.spec.labels)
        if stack not in self._relations:
            self._relations[stack] = self._cache.of(self._state, stack)
        return self._relations[stack]

    def parts_of(self, service: Service) -> list[Service]:
        """Return all parts of the site that a service is part of; none if that is too large."""
        ids = self.relations_of(service).sites.get(service.id, ())
        if self._is_too_large(len(ids)):
            return []
        return list(filter(None, map(self._state.service, ids)))

    def pull_on(self, service: Service, parts: Sequence[Service], data: TaskPlaces) -> SitePull:
        """Return where the `parts` of a site draw a task of a service."""
        others = [part for part in parts if part.id != service.id]
        with_data = Counter(node for part in others for node in _nodes_with_data(part, data))
        suited = self._suited_for(parts)
        running: Counter[NodeId] = Counter()
        following_bytes = 0
        for part in others:
            if node_id := self._node_of(part):
                running[node_id] += 1
            else:
                following_bytes += part.spec.replicas * memory_limit_of(part.spec.task_template)
        nodes = {
            node_id: Closeness(with_data[node_id], node_id in suited, running[node_id])
            for node_id in (*with_data, *suited, *running)
        }
        return SitePull(nodes, following_bytes)

    def nodes_of_partners(self, service: Service, data: TaskPlaces) -> frozenset[NodeId]:
        """Return the nodes with data that should fail over together with that of a service."""
        if not stack_of(service.spec.labels) or not failing_over_of(service):
            return frozenset()
        ids = self.relations_of(service).partners.get(service.id, ())
        partners = filter(None, map(self._state.service, ids))
        storages = (storage for partner in partners for storage in failing_over_of(partner))
        return frozenset(node for storage in storages for node in data.nodes_bound_by(storage))

    def _node_of(self, part: Service) -> NodeId | None:
        """Return the node on which a part is to stay, if other parts can join it there."""
        if part.id in self._placed:
            return self._placed[part.id]
        tasks = self._state.tasks.each("service", part.id)
        staying = (task for task in tasks if task.is_active and task.node_id and not task.is_moving)
        newest = max(staying, key=creation_order, default=None)
        node = self._state.node(newest.node_id) if newest is not None else None
        return node.id if node is not None and node.accepts_tasks else None

    def _suited_for(self, parts: Sequence[Service]) -> set[NodeId]:
        """Return the nodes that have the paths of all parts, and meet their constraints."""
        choosy = [part for part in parts if part.nodes_with_paths or _has_constraints(part)]
        if not choosy:
            return set()
        nodes = list(self._state.nodes)
        for part in choosy:
            nodes = [node for node in nodes if suits(part.spec.task_template, node)]
            if part.nodes_with_paths:
                nodes = [node for node in nodes if node.id in part.nodes_with_paths]
        return {node.id for node in nodes}

    def _is_too_large(self, parts: int) -> bool:
        if parts <= MAX_TASKS_ABOVE_SHARE:
            return False
        share = math.ceil(max(parts, self._tasks) * self._share_of_largest_node)
        return parts > share + MAX_TASKS_ABOVE_SHARE

    @cached_property
    def _tasks(self) -> int:
        """The number of tasks that run or are on their way."""
        states = (one for one in TaskState if one <= TaskState.RUNNING)
        return sum(self._state.tasks.count("state", one.name) for one in states)

    @cached_property
    def _share_of_largest_node(self) -> float:
        sizes = [load.size for load in self._nodes.nodes.values() if load.is_ready]
        return max(sizes) / sum(sizes) if sizes else 1.0


def _nodes_with_data(part: Service, data: TaskPlaces) -> Collection[NodeId]:
    storages = data.storages.needs_of(part)
    return {node for storage in storages for node in data.nodes_bound_by(storage)}


def _has_constraints(service: Service) -> bool:
    placement = service.spec.task_template.placement
    return placement is not None and bool(placement.constraints) and not service.spec.is_stopped
