"""Spreads tasks evenly over the values of node labels, level by level.

The nodes form a tree with one level for each spread preference. At every level a task goes to the
branch with the fewest tasks of its service, and `ranking` picks a node in the leaf. The share of a
branch without a suitable node goes to the others.

All services with equal preferences and equal node requirements share a tree. The counts of a
service's tasks are computed for each group, as it reaches a branch.
"""

import heapq
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence

from cluster.model.ids import ServiceId
from cluster.model.nodes.constraint import attribute
from cluster.scheduler.node_load import NodeLoad
from cluster.scheduler.ranking import Accepts, EmptiestFirst, NodePicker, RankingCriteria

Path = tuple[str, ...]
"""Label values from the root down; '' for a node without the label."""


class Tree:
    """Nodes divided by the values of labels; a single leaf without labels."""

    def __init__(
        self, loads: Sequence[NodeLoad], spread_over: Sequence[str], *, counts_size: bool = False
    ) -> None:
        self.spread_over = tuple(spread_over)
        self.branches: dict[str, Tree] = {}
        self.order: EmptiestFirst | None = None
        if not spread_over:
            self.order = EmptiestFirst(loads, counts_size=counts_size)
            return
        by_value: defaultdict[str, list[NodeLoad]] = defaultdict(list)
        for load in loads:
            by_value[attribute(load.node, spread_over[0])].append(load)
        for value, inside in by_value.items():
            self.branches[value] = Tree(inside, spread_over[1:], counts_size=counts_size)

    def counts(self, service_id: ServiceId, loads: Iterable[NodeLoad]) -> Mapping[Path, int]:
        """Count the tasks of a service in each branch; `loads` are the nodes that run any."""
        counts: Counter[Path] = Counter()
        for load in loads:
            number = load.tasks_of_service.get(service_id, 0)
            path: Path = ()
            for label in self.spread_over:
                path += (attribute(load.node, label),)
                counts[path] += number
        return counts


class GroupPicker:
    """Picks nodes for one group of tasks; a context manager, as it borrows the tree."""

    def __init__(self, group: RankingCriteria, tree: Tree, counts: Mapping[Path, int]) -> None:
        """Pick among the nodes of `tree`, where the service has `counts` tasks in each branch."""
        self.counts = counts
        self._group = group
        self._choices: list[NodePicker] = []
        self.pick = self.enter(tree, ()).pick

    def __enter__(self) -> GroupPicker:
        return self

    def __exit__(self, *_: object) -> None:
        for choice in self._choices:
            choice.close()

    def enter(self, tree: Tree, path: Path) -> BranchPicker | NodePicker:
        """Return the picker for a part of the tree."""
        if tree.order is None:
            return BranchPicker(self, tree, path)
        choice = NodePicker(self._group, tree.order)
        self._choices.append(choice)
        return choice


class BranchPicker:
    """Picks among the branches below one point of the tree for one group."""

    def __init__(self, group: GroupPicker, tree: Tree, path: Path) -> None:
        self._group = group
        self._tree = tree
        self._path = path
        self._entered: dict[str, BranchPicker | NodePicker] = {}
        self._heap = [(group.counts.get((*path, value), 0), value) for value in tree.branches]
        heapq.heapify(self._heap)

    @property
    def is_exhausted(self) -> bool:
        """Whether no node is left that might accept a task."""
        return not self._heap

    def pick(self, accepts: Accepts) -> NodeLoad | None:
        """Return a node from the branch with the fewest tasks that has a suitable one."""
        refused = []
        chosen: NodeLoad | None = None
        while self._heap:
            tasks, value = self._heap[0]
            if value not in self._entered:
                path = (*self._path, value)
                self._entered[value] = self._group.enter(self._tree.branches[value], path)
            child = self._entered[value]
            chosen = child.pick(accepts)
            if chosen is not None:
                heapq.heapreplace(self._heap, (tasks + 1, value))
                break
            entry = heapq.heappop(self._heap)
            if not child.is_exhausted:
                refused.append(entry)
        for entry in refused:
            heapq.heappush(self._heap, entry)
        return chosen
