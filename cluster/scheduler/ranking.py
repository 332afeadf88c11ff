"""Ranks the suitable nodes for the next task of a service, and picks the best one quickly.

`RankingCriteria.rank` is the only ranking: the scheduler places tasks by it, and the rebalancer
moves a task only to a node of a better rank. `criteria` collects what it needs from the state.
"""

import heapq
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cached_property
from typing import Final, NamedTuple

from cluster.model.ids import NodeId, ServiceId
from cluster.scheduler.failures import NO_FAILURES, Failures
from cluster.scheduler.node_load import NodeLoad

MIN_ASIDE = 32
ASIDE_SHARE = 16
"""After skipping `MIN_ASIDE` nodes plus one in `ASIDE_SHARE`, it is cheaper to rank all nodes."""

Accepts = Callable[[NodeLoad], bool]
"""Whether one more task may run on a node."""


class Closeness(NamedTuple):
    """How much of a task's site a node has; more is better, and the first member counts most."""

    parts_with_data: int = 0
    suits_all_parts: bool = False  # only set if the constraints of a part exclude other nodes
    parts: int = 0


_AWAY: Final = Closeness()


class Rank(NamedTuple):
    """What speaks against a node; less is better, and the first member counts most."""

    blamed_failures: int
    replicas: int  # the service's tasks on the node
    twins: int  # the tasks of its twins
    suspected_failures: int
    is_too_small: bool  # the node has less memory than the task's limit
    distance: tuple[int, ...]  # from the task's site
    excess_bytes: int  # the part of the limit that exceeds the node's memory beside other limits
    fullness: float
    node_id: NodeId  # so that equal states give equal decisions

    def beats(self, other: Rank) -> bool:
        """Whether this rank is better for more than the node's ID."""
        return self[:-1] < other[:-1]


class RankingCriteria(NamedTuple):
    """What ranks nodes for tasks of one service and spec version; by default, Swarm's rule."""

    service_id: ServiceId
    failures: Failures = NO_FAILURES
    allowance_nodes: frozenset[NodeId] = frozenset()
    """Nodes that may accept one task of the group and refuse another."""
    counts_size: bool = False
    limit_bytes: int = 0  # of one task
    following_bytes: int = 0  # the limits of the parts of its site that have no node yet
    twins: Mapping[NodeId, int] = {}
    site: Mapping[NodeId, Closeness] = {}

    def rank(self, load: NodeLoad) -> Rank:
        """Return the rank of a node for one more task."""
        node_id = load.id
        return Rank(
            blamed_failures=self.failures.blamed.get(node_id, 0),
            replicas=load.tasks_of_service.get(self.service_id, 0),
            twins=self.twins.get(node_id, 0),
            suspected_failures=self.failures.suspected.get(node_id, 0),
            is_too_small=self.limit_bytes > load.total_bytes,
            distance=tuple(-count for count in self.site.get(node_id, _AWAY)),
            excess_bytes=load.excess_of(self.limit_bytes + self.following_bytes),
            fullness=load.fullness(counts_size=self.counts_size),
            node_id=node_id,
        )

    def has_no_objection(self, load: NodeLoad) -> bool:
        """Whether only an emptier node, or one of the task's site, can have a better rank."""
        node_id = load.id
        if load.tasks_of_service.get(self.service_id):
            return False
        if node_id in self.failures.suspected or node_id in self.twins:
            return False
        wanted_bytes = self.limit_bytes + self.following_bytes
        return not (wanted_bytes and load.excess_of(wanted_bytes))


class EmptiestFirst:
    """Nodes ordered by their fullness, for all groups of a pass.

    A lazy heap: an entry whose node has got tasks since is moved when it comes up. That is correct,
    as loads only grow during a pass.
    """

    def __init__(self, loads: Sequence[NodeLoad], *, counts_size: bool = False) -> None:
        self.loads = loads
        self._counts_size = counts_size
        self._heap = [self._entry(load) for load in loads]
        heapq.heapify(self._heap)

    @cached_property
    def by_id(self) -> Mapping[NodeId, NodeLoad]:
        """All of its nodes, also those that are removed."""
        return {load.id: load for load in self.loads}

    def pop(self) -> NodeLoad | None:
        """Remove and return the emptiest node, None if all are removed."""
        heap = self._heap
        while heap:
            _, _, tasks, load = heap[0]
            if load.tasks == tasks:
                heapq.heappop(heap)
                return load
            heapq.heapreplace(heap, self._entry(load))
        return None

    def put_back(self, loads: Iterable[NodeLoad]) -> None:
        """Add nodes again that were removed."""
        for load in loads:
            heapq.heappush(self._heap, self._entry(load))

    def _entry(self, load: NodeLoad) -> tuple[float, NodeId, int, NodeLoad]:
        return load.fullness(counts_size=self._counts_size), load.id, load.tasks, load


class NodePicker:
    """Picks nodes for the tasks of one group, one after the other.

    The emptiest node without an objection is best, unless the task's site is on another one. All
    groups share the order of the nodes: so a group with fewer tasks than nodes, the usual case,
    does not rank all nodes. When no such node is left, or many nodes had to be skipped, the nodes
    are ranked for this service, with the same result.
    """

    def __init__(self, group: RankingCriteria, order: EmptiestFirst) -> None:
        """Pick among the nodes of `order`, from which nothing else takes before `close`."""
        self._group = group
        self._order = order
        self._aside: list[NodeLoad] = []
        self._ranking: Ranking | None = None
        if group.allowance_nodes:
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
                if self._group.has_no_objection(load) and accepts(load):
                    return self._best_beside_site(load, accepts) if self._group.site else load
            self._ranking = Ranking(self._group, self._order.loads)
        return self._ranking.pick(accepts)

    def close(self) -> None:
        """Return the nodes to the shared order."""
        self._order.put_back(self._aside)

    def _best_beside_site(self, emptiest: NodeLoad, accepts: Accepts) -> NodeLoad:
        of_site = filter(None, map(self._order.by_id.get, self._group.site))
        best = min((emptiest, *filter(accepts, of_site)), key=self._group.rank)
        if best is not emptiest:  # the next task may take it
            self._order.put_back([self._aside.pop()])
        return best


class Ranking:
    """Nodes in the order in which they get tasks of one service.

    With a heap the distribution of n tasks over m nodes takes O(m + n log m). A node that refuses a
    task will refuse all others, as loads only grow during a pass, and is dropped, except for
    `allowance_nodes`.
    """

    def __init__(self, group: RankingCriteria, loads: Iterable[NodeLoad]) -> None:
        self._group = group
        self._heap = [(group.rank(load), load) for load in loads]
        heapq.heapify(self._heap)
        self._chosen: NodeLoad | None = None  # it is ranked again once it has the task

    @property
    def is_exhausted(self) -> bool:
        """Whether no node is left that might take a task."""
        return not self._heap and self._chosen is None

    def pick(self, accepts: Accepts) -> NodeLoad | None:
        """Return the best node that accepts the next task; the caller counts it there at once."""
        if self._chosen is not None:
            heapq.heappush(self._heap, (self._group.rank(self._chosen), self._chosen))
            self._chosen = None
        refused = []
        while self._heap and self._chosen is None:
            rank, load = heapq.heappop(self._heap)
            if accepts(load):
                self._chosen = load
            elif load.id in self._group.allowance_nodes:
                refused.append((rank, load))
        for entry in refused:
            heapq.heappush(self._heap, entry)
        return self._chosen
