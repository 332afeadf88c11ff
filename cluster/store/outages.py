"""Finds the dependencies (``depends_on``) of a service that are down.

A service whose database is away fails its checks through no fault of its own. So the orchestrator
does not replace its tasks, and reports name the database.
"""

from cluster.model.service import Service
from cluster.model.task_state import TaskState
from cluster.model.units import Timestamp
from cluster.store.state import ClusterState
from stack.engine_api.extensions import Dependency, dependencies_of
from stack.engine_api.rollout_rules import COMPLETED_FOR_GOOD


def needed_services(state: ClusterState, service: Service) -> list[Service]:
    """Return the servers on which a service depends, directly or through others, nearest first.

    A job is no server, but its own dependencies count: a site often names only its migration.
    """
    needed = {}
    visited = {service.id}
    queue = [service]
    for dependent in queue:
        for name, dependency in dependencies_of(dependent.spec.labels).items():
            other = state.service_by_name(name)
            if other is None or other.id == service.id:
                continue
            if not dependency.required and other.spec.is_stopped:
                continue
            if not _runs_to_its_end(state, other, dependency):
                needed[other.id] = other
            if other.id not in visited:
                visited.add(other.id)
                queue.append(other)
    return list(needed.values())


def down_dependencies(state: ClusterState, service: Service) -> list[Service]:
    """Return those of `needed_services` that have no working task, stopped ones included."""
    return [other for other in needed_services(state, service) if up_since(state, other) is None]


def up_since(state: ClusterState, service: Service) -> Timestamp | None:
    """Return since when a task of a service runs and passes its health check; None if none does."""
    tasks = state.tasks.each("service", service.id)
    working = (task for task in tasks if task.is_serving and task.status.failed_check is None)
    return min((max(task.running_since, task.health_changed_at) for task in working), default=None)


def _runs_to_its_end(state: ClusterState, service: Service, dependency: Dependency) -> bool:
    """Whether a dependency is a job, or has done its work and is not started again."""
    is_awaited = dependency.condition == "service_completed_successfully"
    if is_awaited or service.spec.is_job or service.timetable is not None:
        return True
    tasks = state.tasks_of_service(service.id)
    latest = max(tasks, key=lambda task: task.meta.created_at, default=None)
    if latest is None or latest.status.state is not TaskState.COMPLETE:
        return False
    policy = latest.spec.restart_policy
    may_end = policy is not None and policy.condition in {"none", "on-failure"}
    return may_end or latest.status.message == COMPLETED_FOR_GOOD
