"""Finds the nodes on which the tasks of a service keep failing, and whether a node is to blame.

A node is to blame only for failures that happened while the service worked on another node. Other
failures may have a cause that all replicas share, so they must not drive the replicas together.
They only make a task try another node that is otherwise as good. A crash does not count at all
while something that the service needs is away. `ranking` uses the result.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from cluster.locality.service_needs import EXCUSING, needed_services
from cluster.model.ids import NodeId, ServiceId
from cluster.model.services.service import Service
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS, Timestamp, after
from cluster.store.outages import up_since, working_tasks
from cluster.store.state import ClusterState

RECENT_NS: Final = 5 * 60 * SECOND_NS
"""Older failures do not count."""

MANY_FAILURES: Final = 3
"""A node with this many is avoided; low, as the history keeps only a few tasks of a slot."""

WARM_UP_NS: Final = 30 * SECOND_NS
"""A database without a health check may take this long from its start until it answers."""


class Failures(NamedTuple):
    """The nodes with many recent failures of one service and spec version, and how many."""

    blamed: Mapping[NodeId, int] = {}
    suspected: Mapping[NodeId, int] = {}  # with the blamed ones


NO_FAILURES: Final = Failures()


class RecentFailures:
    """Recent failures by service and spec version, collected once a pass."""

    def __init__(self, state: ClusterState, now: Timestamp) -> None:
        self._state = state
        self._failed: defaultdict[tuple[ServiceId, int], list[Task]] = defaultdict(list)
        self._judged: dict[tuple[ServiceId, int], Failures] = {}
        for name in (TaskState.FAILED.name, TaskState.REJECTED.name):
            for task in state.tasks.find("state", name):
                if task.node_id and now - task.status.timestamp < RECENT_NS:
                    self._failed[task.service_id, task.spec_version].append(task)

    def of(self, service_id: ServiceId, spec_version: int) -> Failures:
        """Return the nodes to avoid for a service's tasks."""
        key = (service_id, spec_version)
        if key not in self._failed:
            return NO_FAILURES
        if key not in self._judged:
            self._judged[key] = self._judge(self._state.service(service_id), self._failed[key])
        return self._judged[key]

    def _judge(self, service: Service | None, failed: list[Task]) -> Failures:
        if service is None or not _many(failed):
            return NO_FAILURES
        failed = self._without_excused(service, failed)
        working = self._working_since(service)
        beside_working = (
            task
            for task in failed
            if any(
                node != task.node_id and since < task.status.timestamp for node, since in working
            )
        )
        return Failures(blamed=_many(beside_working), suspected=_many(failed))

    def _without_excused(self, service: Service, failed: list[Task]) -> list[Task]:
        """Leave out the crashes from before all that the service needs was ready."""
        needed = needed_services(self._state, service, EXCUSING)
        times = [up_since(self._state, other) for other in needed]
        if not times:
            return failed
        rejected = [task for task in failed if task.status.state is TaskState.REJECTED]
        if None in times:
            return rejected
        ready_at = after(max(since for since in times if since is not None), WARM_UP_NS)
        crashed = (task for task in failed if task.status.state is TaskState.FAILED)
        return [*rejected, *(task for task in crashed if task.status.timestamp > ready_at)]

    def _working_since(self, service: Service) -> list[tuple[NodeId, Timestamp]]:
        """Return the two nodes on which a task has worked longest; one is not the failing node."""
        oldest: dict[NodeId, Timestamp] = {}
        for task in working_tasks(self._state, service):
            since = max(task.running_since, task.health_changed_at)
            oldest[task.node_id] = min(since, oldest.get(task.node_id, since))
        return sorted(oldest.items(), key=lambda item: item[1])[:2]


def _many(failed: Iterable[Task]) -> dict[NodeId, int]:
    counts = Counter(task.node_id for task in failed)
    return {node_id: count for node_id, count in counts.items() if count >= MANY_FAILURES}
