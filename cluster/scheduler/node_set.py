"""Keeps count of what runs on all nodes during a scheduling pass.

`node_load` has the counts of one node.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable
from typing import Any

from msgspec.structs import replace

from cluster.model.ids import NodeId, ServiceId
from cluster.model.nodes.node import Node
from cluster.model.services.generic_resources import GenericPool
from cluster.model.services.resources import GenericResource
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.scheduler.filters import Pipeline
from cluster.scheduler.node_load import NodeLoad
from cluster.scheduler.requirements import (
    NodeRequirements,
    Requirements,
    SlotId,
    memory_limit_of,
    slot_id_of,
)
from cluster.store.state import PREPARED, ClusterState, carried_key, place_key, wanted_key


class _KnownLoad:
    """A node's load, and what it was computed from."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.carried_key = carried_key(node.id)
        self.wanted_key = wanted_key(node.id)
        self.carried: Any = None
        self.wanted: Any = None
        self.load: NodeLoad | None = None


class LoadCache:
    """Node loads of earlier passes, and which nodes suit which requirements.

    A load is kept with what it was computed from, an immutable node and immutable sets of tasks,
    and is used while these are identical. So a new leader, whose cache is empty, makes the same
    decisions. A pass changes the loads in place, and must invalidate each such load with `spoil`.
    """

    def __init__(self) -> None:
        self._nodes: object = None  # the table
        self._known: dict[NodeId, _KnownLoad] = {}
        self._loads: dict[NodeId, NodeLoad] = {}
        self._eligible: dict[NodeRequirements, list[NodeId]] = {}

    def loads(self, state: ClusterState, only: Collection[NodeId] = ()) -> dict[NodeId, NodeLoad]:
        """Return the loads of all nodes or `only` of some, until the next call."""
        if only or state.nodes is not self._nodes:
            self._adopt(filter(None, map(state.node, only)) if only else state.nodes)
        index = state.tasks.index("load")
        tasks = state.tasks
        loads = self._loads
        for node_id, known in self._known.items():
            carried = index.get(known.carried_key)
            wanted = index.get(known.wanted_key)
            if known.load and known.carried is carried and known.wanted is wanted:
                continue
            load = loads[node_id] = known.load = NodeLoad(known.node)
            known.carried = carried
            known.wanted = wanted
            for task_id in carried or ():
                task = tasks.get(task_id)
                assert task is not None
                load.hold(task)
                if task.is_wanted:
                    load.count(task.service_id, 1, memory_limit_of(task.spec))
        return loads

    def spoil(self, load: NodeLoad) -> None:
        """Have a load computed again for the next pass; call it before a change."""
        self._known[load.id].load = None

    def eligible(self, pipeline: Pipeline) -> list[NodeLoad]:
        """Return the nodes that pass the static filters."""
        wanted = pipeline.requirements.node
        if wanted not in self._eligible:
            self._eligible[wanted] = [n.id for n in self._loads.values() if pipeline.is_eligible(n)]
        return [self._loads[node_id] for node_id in self._eligible[wanted]]

    def _adopt(self, nodes: Iterable[Node]) -> None:
        """Switch the cache to these nodes, and keep the loads of those that are unchanged."""
        before = self._known
        self._known = {}
        for node in nodes:
            known = before.get(node.id)
            self._known[node.id] = known if known and known.node is node else _KnownLoad(node)
        self._loads = {n: known.load for n, known in self._known.items() if known.load}
        self._eligible.clear()
        self._nodes = nodes


class NodeSet:
    """The loads of all nodes, and the running tasks that pending ones will replace."""

    def __init__(
        self, state: ClusterState, pending: Collection[Task], cache: LoadCache | None = None
    ) -> None:
        """Count what runs on every node; `pending` are the wanted tasks without a node."""
        # tasks of global services come with their nodes, so no others matter to them
        only = {t.node_id for t in pending} if all(t.node_id for t in pending) else set()
        self._cache = cache if cache and not only else LoadCache()
        self._state = state
        self.nodes = self._cache.loads(state, only)
        self._placed: defaultdict[ServiceId, set[NodeId]] = defaultdict(set)
        waiting = Counter(map(slot_id_of, pending))
        self._contested = {slot for slot, number in waiting.items() if number > 1}
        self._placed_replaced: defaultdict[SlotId, list[Task]] = defaultdict(list)
        prepared = map(slot_id_of, () if only else state.tasks.find("load", PREPARED))
        slots = {*waiting, *prepared}
        leaving = {task.id: task for slot in slots for task in self._running_in(slot)}
        # The parts of a site move together, and the first one chooses the node for all.
        leaving.update((task.id, task) for task in state.tasks.find("move", "") if task.is_active)
        for task in leaving.values():
            load = self.nodes.get(task.node_id)
            if load is not None and task.is_wanted:
                self._cache.spoil(load)
                load.count(task.service_id, -1, memory_limit_of(task.spec))

    def assign(
        self, task: Task, load: NodeLoad, requirements: Requirements, allowed: GenericPool | None
    ) -> tuple[GenericResource, ...]:
        """Count a task on a node, and return the generic resources it gets.

        `allowed` has the generic resources of the tasks that it replaces. The task does not count
        for ranking if another task of its slot is about to replace it.
        """
        slot = slot_id_of(task)
        self._cache.spoil(load)
        given = load.take(requirements, slot, allowed)
        if slot in self._contested and task.desired_state is not TaskState.READY:
            placed = replace(task, node_id=load.id, assigned_generic_resources=given)
            self._placed_replaced[slot].append(placed)
        else:
            load.count(task.service_id, 1, requirements.limit_bytes)
            self._placed[task.service_id].add(load.id)
        return given

    def replaced_tasks(self, task: Task) -> list[Task]:
        """Return the unfinished tasks that must end before `task` may start.

        Only a task that is desired READY waits for others of its slot.
        """
        if task.desired_state is not TaskState.READY:
            return []
        slot = slot_id_of(task)
        return [*self._running_in(slot), *self._placed_replaced.get(slot, ())]

    def nodes_with(self, service_id: ServiceId) -> list[NodeLoad]:
        """Return the nodes that run tasks of a service, in any order."""
        tasks = self._state.tasks_of_service(service_id)
        ids = {task.node_id for task in tasks if task.node_id}
        ids |= self._placed.get(service_id, set())
        found = (self.nodes.get(node_id) for node_id in ids)
        return [load for load in found if load and load.tasks_of_service.get(service_id)]

    def _running_in(self, slot: SlotId) -> list[Task]:
        """Return the tasks of a slot that have a node and may run."""
        live = self._state.tasks.find("load", place_key(*slot))
        return [task for task in live if task.desired_state is not TaskState.READY]
