"""Picks the best of the suitable nodes for the next task of a service.

In this order: the fewest recent failures of the same service and spec version, once there are many;
the fewest tasks of the service; the fewest tasks at all; the lower node ID, so that equal states
give equal decisions.
"""

import heapq
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import NamedTuple

from cluster.model.ids import NodeId, ServiceId
from cluster.model.task_state import TaskState
from cluster.model.units import SECOND_NS, Timestamp
from cluster.scheduler.node_load import NodeLoad
from cluster.store.state import ClusterState

RECENT_NS = 5 * 60 * SECOND_NS
"""Older failures do not count."""

MANY_FAILURES = 3
"""A node with this many is avoided; low, as the history keeps only a few tasks of a slot."""

MIN_ASIDE = 32
ASIDE_SHARE = 16
"""After skipping `MIN_ASIDE` nodes plus one in `ASIDE_SHARE`, it is cheaper to rank all nodes."""

Accepts = Callable[[NodeLoad], bool]
"""Whether one more task may run on a node."""

Failures = Mapping[NodeId, int]
"""Nodes with many recent failures, and how many."""


class RankingCriteria(NamedTuple):
    """What ranks nodes for tasks of one service and spec version."""

    service_id: ServiceId
    failures: Failures
    allowance_nodes: frozenset[NodeId]
    """Nodes that may accept one task of the group and refuse another."""


class EmptiestFirst:
    """Nodes ordered by their number of tasks, for all groups of a pass.

    A lazy heap: an entry whose node has got tasks since is moved when it comes up. That is correct,
    as loads only grow during a pass.
    """

    def __init__(self, loads: Sequence[NodeLoad]) -> None:
        self.loads = loads
        self._heap = [(load.tasks, load.id, load) for load in loads]
        heapq.heapify(self._heap)

    def pop(self) -> NodeLoad | None:
        """Remove and return the node with the fewest tasks, None if all are removed."""
        heap = self._heap
        while heap:
            tasks, _, load = heap[0]
            if load.tasks == tasks:
                heapq.heappop(heap)
                return load
            heapq.heapreplace(heap, (load.tasks, load.id, load))
        return None

    def put_back(self, loads: Iterable[NodeLoad]) -> None:
        """Add nodes again that were removed."""
        for load in loads:
            heapq.heappush(self._heap, (load.tasks, load.id, load))


class NodePicker:
    """Picks nodes for the tasks of one group, one after the other.

    Nodes without a task of the service are best, and among these the emptiest, whose order all
    groups share: so a group with fewer tasks than nodes, the usual case, does not rank all nodes.
    When no such node is left, or many nodes had to be skipped, the nodes are ranked for this
    service, with the same result.
    """

    def __init__(self, group: RankingCriteria, order: EmptiestFirst) -> None:
        """Pick among the nodes of `order`, from which nothing else takes before `close`."""
        self._group = group
        self._order = order
        self._aside: list[NodeLoad] = []
        self._ranking: Ranking | None = None
        if group.failures or group.allowance_nodes:
            self._ranking = Ranking(group, order.loads)

    @property
    def is_exhausted(self) -> bool:
        """Whether no node is left that might accept a task."""
        return self._ranking is not None and self._ranking.is_exhausted

    def pick(self, accepts: Accepts) -> NodeLoad | None:
        """Return the best node that accepts the next task; the caller counts it there at once."""
        if self._ranking is None:
            limit = MIN_ASIDE + len(self._order.loads) // ASIDE_SHARE
            while len(self._aside) < limit:
                load = self._order.pop()
                if load is None:
                    break
                self._aside.append(load)
                if not load.tasks_of_service.get(self._group.service_id) and accepts(load):
                    return load
            self._ranking = Ranking(self._group, self._order.loads)
        return self._ranking.pick(accepts)

    def close(self) -> None:
        """Return the nodes to the shared order."""
        self._order.put_back(self._aside)


class Ranking:
    """Nodes in the order in which they get tasks of one service.

    With a heap the distribution of n tasks over m nodes takes O(m + n log m). A node that refuses a
    task will refuse all others, as loads only grow during a pass, and is dropped, except for
    `allowance_nodes`.
    """

    def __init__(self, group: RankingCriteria, loads: Iterable[NodeLoad]) -> None:
        self._allowance_nodes = group.allowance_nodes
        self._heap = [
            (
                group.failures.get(load.id, 0),
                load.tasks_of_service.get(group.service_id, 0),
                load.tasks,
                load.id,
                load,
            )
            for load in loads
        ]
        heapq.heapify(self._heap)

    @property
    def is_exhausted(self) -> bool:
        """Whether no node is left that might take a task."""
        return not self._heap

    def pick(self, accepts: Accepts) -> NodeLoad | None:
        """Choose the best node that accepts and rank it again with the task."""
        refused = []
        chosen: NodeLoad | None = None
        while self._heap:
            failures, of_service, tasks, node_id, load = self._heap[0]
            if accepts(load):
                heapq.heapreplace(self._heap, (failures, of_service + 1, tasks + 1, node_id, load))
                chosen = load
                break
            entry = heapq.heappop(self._heap)
            if node_id in self._allowance_nodes:
                refused.append(entry)
        for entry in refused:
            heapq.heappush(self._heap, entry)
        return chosen


class RecentFailures:
    """Recent failures by service, spec version and node, counted once a pass."""

    def __init__(self, state: ClusterState, now: Timestamp) -> None:
        self._counts: defaultdict[tuple[ServiceId, int], Counter[NodeId]] = defaultdict(Counter)
        for name in (TaskState.FAILED.name, TaskState.REJECTED.name):
            for task in state.tasks.find("state", name):
                if task.node_id and now - task.status.timestamp < RECENT_NS:
                    self._counts[task.service_id, task.spec_version][task.node_id] += 1

    def of(self, service_id: ServiceId, spec_version: int) -> Failures:
        """Return the nodes to avoid for a service's tasks."""
        counts = self._counts[service_id, spec_version]
        return {node_id: n for node_id, n in counts.items() if n >= MANY_FAILURES}
