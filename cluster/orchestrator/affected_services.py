"""Maps a change of the state to the services that must be reconciled, for all service modes."""

from __future__ import annotations

from collections.abc import Iterable

from cluster.model.ids import ServiceId
from cluster.model.node import Node
from cluster.model.service import ModeName, Service
from cluster.model.task import Task
from cluster.model.task_state import TaskState
from cluster.orchestrator.scheduled_services import is_scheduled
from cluster.store.change import Change, Deleted
from cluster.store.state import ClusterState

_TRANSIENT = frozenset(
    {
        TaskState.NEW,
        TaskState.ASSIGNED,
        TaskState.ACCEPTED,
        TaskState.PREPARING,
        TaskState.STARTING,
    }
)
"""Task states on which no decision about a service depends."""


class ServiceKeys:
    """The keys of a reconciler: the IDs of the services with its modes."""

    modes: frozenset[ModeName]

    def keys_of(self, change: Change, state: ClusterState) -> Iterable[str]:
        match change.item:
            case Service() as service:
                candidates = _dependents(state, service.spec.name)
                if not isinstance(change, Deleted):
                    candidates.add(service.id)
            case Task() as task if (
                isinstance(change, Deleted) or task.status.state not in _TRANSIENT
            ):
                candidates = {task.service_id, *_dependents(state, task.service_name)}
            case Node() as node:
                candidates = {task.service_id for task in state.tasks_of_node(node.id)}
                # the node may now need a task of any global service
                candidates.update(s.id for s in state.services if s.spec.is_global)
            case _:
                candidates = set()
        return sorted(c for c in candidates if self.find(state, c) is not None)

    def all_keys(self, state: ClusterState) -> Iterable[str]:
        return [s.id for s in state.services if s.spec.mode_name in self.modes]

    def find(self, state: ClusterState, key: str) -> Service | None:
        """Return the service of a key, None if it was removed, has another mode or a schedule."""
        service = state.service(ServiceId(key))
        if service is None or service.spec.mode_name not in self.modes:
            return None
        return None if is_scheduled(state, service) else service


def _dependents(state: ClusterState, name: str) -> set[ServiceId]:
    """Return the services that depend on the one with that name."""
    return {ServiceId(i) for i in state.services.ids("dependency", name.lower())}
