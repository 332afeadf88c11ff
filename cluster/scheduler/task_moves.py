"""Finds the next task to move so that the tasks of a service are spread evenly.

`rebalancer` carries the moves out, one at a time. A task moves only if the scheduler would give it
a better place. The scheduler chooses a branch at each level of the spread preferences, and takes
the first of equally full branches. So the moves come to an end. They begin at the fullest node,
which keeps their number low.
"""

import heapq
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from cluster.errors import InvalidArgument
from cluster.model.anonymous_volumes import anonymous_mounts_of
from cluster.model.constraint import attribute
from cluster.model.service import Service
from cluster.model.task import Task
from cluster.model.task_state import TaskState
from cluster.scheduler.filters import Pipeline
from cluster.scheduler.node_load import NodeLoad
from cluster.scheduler.node_set import LoadCache, NodeSet
from cluster.scheduler.preferences import Path, Tree
from cluster.scheduler.requirements import Requirements, requirements_of_replacement
from cluster.store.state import ClusterState


class Choice(NamedTuple):
    """A branch or a node that the scheduler may choose; it prefers the one that sorts first."""

    fullness: tuple[int, ...]  # the service's tasks there, and for a node also all its tasks
    name: str  # the value of the branch's label, or the ID of the node


def task_to_move(state: ClusterState, services: Iterable[Service], cache: LoadCache) -> Task | None:
    """Return the next task to move, from the first service with one; None if all are spread."""
    nodes = NodeSet(state, (), cache)
    for service in services:
        tasks = [task for task in state.tasks_of_service(service.id) if _is_movable(task)]
        tasks = [task for task in tasks if not anonymous_mounts_of(task)]
        if not tasks:
            continue
        try:
            requirements = requirements_of_replacement(tasks[0], state)
        except InvalidArgument:
            continue
        task = _Spread(requirements, nodes).task_to_move(tasks)
        if task is not None:
            return task
    return None


class _Spread:
    """The distribution of one service's tasks."""

    def __init__(self, requirements: Requirements, nodes: NodeSet) -> None:
        self._service_id = requirements.service_id
        self._spread_over = requirements.spread_over
        self._nodes = nodes
        self._counts = Tree((), requirements.spread_over).counts(
            requirements.service_id, nodes.nodes_with(requirements.service_id)
        )
        choices: defaultdict[Path, set[Choice]] = defaultdict(set)
        pipeline = Pipeline(requirements)
        for load in nodes.nodes.values():
            if pipeline.accepts(load):
                for prefix, choice in self._choices_to(load):
                    choices[prefix].add(choice)
        # one task leaves one branch, so the two emptiest are enough
        self._emptiest = {prefix: heapq.nsmallest(2, found) for prefix, found in choices.items()}

    def task_to_move(self, tasks: Sequence[Task]) -> Task | None:
        """Return a task of the fullest node that the scheduler would place better."""
        by_node = {t.node_id: t for t in sorted(tasks, key=lambda t: t.slot)}  # the highest slot
        loads = self._nodes.nodes
        sources = [loads[node_id] for node_id in by_node if node_id in loads]
        for source in sorted(sources, key=self._fullest_first):
            if source.is_ready and self._has_better_node(source):
                return by_node[source.id]
        return None

    def _fullest_first(self, load: NodeLoad) -> tuple[list[list[int]], str]:
        """Return a key that sorts nodes by the fullness of each level, descending, then by ID."""
        levels = [[-count for count in choice.fullness] for _, choice in self._choices_to(load)]
        return levels, load.id

    def _has_better_node(self, source: NodeLoad) -> bool:
        """Whether a task that leaves the node would get a better place, and not just another."""
        for prefix, choice in self._choices_to(source):
            vacated = Choice(tuple(count - 1 for count in choice.fullness), choice.name)
            emptiest = self._emptiest.get(prefix, ())
            best = min((other for other in emptiest if other.name != choice.name), default=None)
            if best is not None and best < vacated:
                return best.fullness < vacated.fullness
        return False

    def _choices_to(self, load: NodeLoad) -> Iterator[tuple[Path, Choice]]:
        """Yield what the scheduler chooses on the way to a node, each with where it does so."""
        path: Path = ()
        for label in self._spread_over:
            value = attribute(load.node, label)
            tasks_in_branch = self._counts.get((*path, value), 0)
            yield path, Choice((tasks_in_branch,), value)
            path += (value,)
        tasks_on_node = load.tasks_of_service.get(self._service_id, 0)
        yield path, Choice((tasks_on_node, load.tasks), load.id)


def is_settled(state: ClusterState, service: Service) -> bool:
    """Whether every slot of a replicated service has exactly one task, which runs."""
    status = service.update_status
    if status is not None and status.state in {"updating", "rollback_started"}:
        return False
    wanted = [task for task in state.tasks_of_service(service.id) if task.is_wanted]
    return (
        all(_is_movable(task) for task in wanted)
        and len(wanted) == len({task.slot for task in wanted}) == service.spec.replicas
    )


def _is_movable(task: Task) -> bool:
    return (
        task.desired_state is TaskState.RUNNING
        and task.status.state is TaskState.RUNNING
        and not task.is_moving
    )
