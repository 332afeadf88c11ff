"""Finds the next tasks to move so that each has the node that the scheduler would give it.

`rebalancer` carries the moves out, one at a time. A task moves only if another node has a better
rank (`ranking`) than its own would have without it. Before that, the scheduler chooses a branch at
each level of the spread preferences, and takes the first of equally full branches. The moves begin
at the fullest node, which keeps their number low.

No part of a site leaves the others. So a site without data moves as a whole, if that evens out the
nodes.
"""

import heapq
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final, NamedTuple

from cluster.errors import InvalidArgument
from cluster.locality.fronts.members import fronts_in
from cluster.locality.sites import RelationCache
from cluster.locality.storage import storage_map
from cluster.locality.task_places import TaskPlaces
from cluster.model.nodes.constraint import attribute
from cluster.model.services.service import Service
from cluster.model.tasks.anonymous_volumes import anonymous_mounts_of
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.tasks.volume_mounts import has_own_data, mounts_of
from cluster.model.units import Timestamp
from cluster.scheduler.criteria import Criteria
from cluster.scheduler.filters import Pipeline
from cluster.scheduler.node_load import NodeLoad
from cluster.scheduler.node_set import LoadCache, NodeSet
from cluster.scheduler.preferences import Path, Tree
from cluster.scheduler.ranking import RankingCriteria
from cluster.scheduler.requirements import requirements_of_replacement
from cluster.store.state import ClusterState

MAX_MOVES_OF_SLOT: Final = 2
"""In one rebalancing. Preferences may contradict each other, and the moves must come to an end."""


class Choice(NamedTuple):
    """A branch or a node that the scheduler may choose; it prefers the one that sorts first."""

    rank: tuple[Any, ...]  # the service's tasks in a branch, or the `Rank` of a node without its ID
    name: str  # the value of the branch's label, or the ID of the node


class Moves:
    """The moves that would improve one state."""

    def __init__(
        self, state: ClusterState, now: Timestamp, loads: LoadCache, relations: RelationCache
    ) -> None:
        self._state = state
        self._nodes = NodeSet(state, (), loads)
        self._criteria = Criteria(state, now, self._nodes, relations)
        self._data = TaskPlaces(state, now)

    def next_of(self, services: Sequence[Service]) -> Sequence[Task]:
        """Return the next task to move, or else all tasks of a site; none if all are well placed.

        Only tasks of `services` are returned, which must be such as `may_move` allows.
        """
        for service in services:
            task = self.task_of(service)
            if task is not None:
                return [task]
        return self._whole_site(services)

    def task_of(self, service: Service) -> Task | None:
        """Return a task of a service that the scheduler would place better."""
        tasks = self._movable_tasks(service)
        pipeline = self._pipeline_of(tasks)
        if pipeline is None:
            return None
        criteria = self._criteria.of(service, tasks[0].spec_version, self._data)
        return _Spread(pipeline, criteria, self._nodes).task_to_move(tasks)

    def _whole_site(self, services: Sequence[Service]) -> Sequence[Task]:
        """Return the tasks of a site that should leave its node, from the fullest such node."""
        allowed = {service.id for service in services}
        found = []
        for service in filter(self._criteria.is_of_stack, services):
            parts = self._criteria.sites.parts_of(service)
            is_first_part = bool(parts) and parts[0].id == service.id
            if not is_first_part or any(part.id not in allowed for part in parts):
                continue
            tasks = [task for part in parts for task in self._movable_tasks(part)]
            if len(tasks) == len(parts) and len({task.node_id for task in tasks}) == 1:
                found.append((service, tasks))
        loads = self._nodes.nodes
        found.sort(key=lambda site: -loads[site[1][0].node_id].fullness(counts_size=True))
        return next((tasks for first, tasks in found if self._should_leave(first, tasks)), ())

    def _should_leave(self, first: Service, tasks: Sequence[Task]) -> bool:
        """Whether the node that the scheduler would give a whole site is better than its own."""
        source = self._nodes.nodes[tasks[0].node_id]
        pipelines = list(filter(None, (self._pipeline_of([task]) for task in tasks)))
        has_preferences = any(one.requirements.spread_over for one in pipelines)
        if not source.is_ready or len(pipelines) < len(tasks) or has_preferences:
            return False
        criteria = self._criteria.of(first, tasks[0].spec_version, self._data)
        limits = sum(one.requirements.limit_bytes for one in pipelines[1:])
        criteria = criteria._replace(site={}, following_bytes=limits)
        others = (load for load in self._nodes.nodes.values() if load is not source)
        suitable = (load for load in others if all(one.accepts(load) for one in pipelines))
        target = min(suitable, key=criteria.rank, default=None)
        if target is None:
            return False
        vacated = source.without(tasks)
        if not criteria.rank(target).beats(criteria.rank(vacated)):
            return False
        # With the whole site, a small node may be fuller than the large one was.
        with_site = [
            criteria.rank(load)._replace(fullness=(load.tasks + len(tasks)) / load.size)
            for load in (target, vacated)
        ]
        return with_site[0].beats(with_site[1]) and _has_room_for_all(target, pipelines)

    def _movable_tasks(self, service: Service) -> list[Task]:
        tasks = self._state.tasks_of_service(service.id)
        moves = [task.slot for task in tasks if task.is_moving]
        return [
            task
            for task in tasks
            if _is_movable(task) and task.node_id in self._nodes.nodes
            if moves.count(task.slot) < MAX_MOVES_OF_SLOT and not self._would_leave_data(task)
        ]

    def _would_leave_data(self, task: Task) -> bool:
        """Whether a task has anonymous data, or is the last user of a volume of its node."""
        if anonymous_mounts_of(task):
            return True
        is_alone = self._nodes.nodes[task.node_id].tasks_of_service.get(task.service_id) == 1
        return is_alone and any(map(has_own_data, mounts_of(task.spec)))

    def _pipeline_of(self, tasks: Sequence[Task]) -> Pipeline | None:
        """Return the filters for replacements of a service's tasks; None if none can be placed."""
        if not tasks:
            return None
        try:
            return Pipeline(requirements_of_replacement(tasks[0], self._state))
        except InvalidArgument:
            return None


def may_move(state: ClusterState, service: Service) -> bool:
    """Whether a service is replicated, has no schedule, and neither data nor a front binds it."""
    if service.spec.mode_name != "replicated" or service.timetable is not None:
        return False
    if fronts_in(state).has(service.id):
        return False
    policy = service.spec.task_template.restart_policy
    if policy is not None and policy.condition == "none":
        return False  # its task would get no replacement, so the move would never end
    return not service.nodes_with_paths and not _is_bound_by_storage(state, service)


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


class _Spread:
    """The distribution of one service's tasks."""

    def __init__(self, pipeline: Pipeline, criteria: RankingCriteria, nodes: NodeSet) -> None:
        self._criteria = criteria
        self._spread_over = pipeline.requirements.spread_over
        self._nodes = nodes
        self._counts = Tree((), self._spread_over).counts(
            criteria.service_id, nodes.nodes_with(criteria.service_id)
        )
        choices: defaultdict[Path, set[Choice]] = defaultdict(set)
        for load in nodes.nodes.values():
            if pipeline.accepts(load):
                for prefix, choice in self._choices_to(load):
                    choices[prefix].add(choice)
        # one task leaves one branch, so the two best are enough
        self._best = {prefix: heapq.nsmallest(2, found) for prefix, found in choices.items()}

    def task_to_move(self, tasks: Sequence[Task]) -> Task | None:
        """Return a task of the worst node that the scheduler would place better."""
        by_node = {t.node_id: t for t in sorted(tasks, key=lambda t: t.slot)}  # the highest slot
        sources = [self._nodes.nodes[node_id] for node_id in sorted(by_node)]
        for source in sorted(sources, key=self._ranks_on_the_way, reverse=True):
            if source.is_ready and self._has_better_node(source, by_node[source.id]):
                return by_node[source.id]
        return None

    def _ranks_on_the_way(self, load: NodeLoad) -> list[tuple[Any, ...]]:
        return [choice.rank for _, choice in self._choices_to(load)]

    def _has_better_node(self, source: NodeLoad, task: Task) -> bool:
        """Whether a task that leaves the node would get a better place, and not just another."""
        for prefix, vacated in self._choices_to(source.without([task]), leaving=1):
            others = (one for one in self._best.get(prefix, ()) if one.name != vacated.name)
            best = min(others, default=None)
            if best is not None and best < vacated:
                return best.rank < vacated.rank
        return False

    def _choices_to(self, load: NodeLoad, leaving: int = 0) -> Iterator[tuple[Path, Choice]]:
        """Yield what the scheduler chooses on the way to a node, each with where it does so.

        The branches on the way are counted without the tasks that are `leaving`.
        """
        path: Path = ()
        for label in self._spread_over:
            value = attribute(load.node, label)
            tasks_in_branch = self._counts.get((*path, value), 0) - leaving
            yield path, Choice((tasks_in_branch,), value)
            path += (value,)
        yield path, Choice(self._criteria.rank(load)[:-1], load.id)


def _has_room_for_all(load: NodeLoad, pipelines: Iterable[Pipeline]) -> bool:
    """Whether the reservations of a task of each service fit on a node together."""
    requirements = [pipeline.requirements for pipeline in pipelines]
    has_cpu = sum(one.cpu_nano for one in requirements) <= max(0, load.cpu_nano)
    return has_cpu and sum(one.memory_bytes for one in requirements) <= max(0, load.memory_bytes)


def _is_bound_by_storage(state: ClusterState, service: Service) -> bool:
    """Whether storage binds all tasks of a service to nodes; anonymous volumes bind one slot."""
    anonymous = state.cluster.anonymous_volumes if state.cluster is not None else {}
    return any(one.name not in anonymous for one in storage_map(state).needs_of(service))


def _is_movable(task: Task) -> bool:
    return (
        task.desired_state is TaskState.RUNNING
        and task.status.state is TaskState.RUNNING
        and not task.is_moving
    )
