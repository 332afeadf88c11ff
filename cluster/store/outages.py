"""Finds the dependencies (``depends_on``) of a service that are down.

A service whose database is away fails its checks through no fault of its own. So the orchestrator
does not replace its tasks, and reports name the database.
"""

from typing import NamedTuple

from cluster.model.services.service import Service
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import Timestamp
from cluster.store.state import ClusterState
from stack.engine_api.extensions import Dependency, dependencies_of
from stack.engine_api.rollout_rules import COMPLETED_FOR_GOOD


class Outage(NamedTuple):
    """A service without a working task; `condition` follows its name, as "is stopped" does."""

    service: Service
    condition: str
    is_failure: bool = False  # no stop, update or move explains it


def needed_services(
    state: ClusterState, service: Service, *, with_optional: bool = True
) -> list[Service]:
    """Return the servers on which a service depends, directly or through others, nearest first.

    A job is no server, but its own dependencies count: a site often names only its migration.
    `with_optional` includes those with ``required: false``, unless they are stopped.
    """
    needed = {}
    visited = {service.id}
    queue = [service]
    for dependent in queue:
        for name, dependency in dependencies_of(dependent.spec.labels).items():
            other = state.service_by_name(name)
            if other is None or other.id == service.id:
                continue
            if not dependency.required and (other.spec.is_stopped or not with_optional):
                continue
            if not _runs_to_its_end(state, other, dependency):
                needed[other.id] = other
            if other.id not in visited:
                visited.add(other.id)
                queue.append(other)
    return list(needed.values())


def root_outages(state: ClusterState, service: Service, *, with_optional: bool) -> list[Outage]:
    """Return the dependencies that are down, except those that another one explains.

    Failures come first. `with_optional` is that of `needed_services`.
    """
    needed = needed_services(state, service, with_optional=with_optional)
    down = {one.spec.name: one for one in needed if up_since(state, one) is None}
    roots = [
        one
        for one in down.values()
        if one.spec.is_stopped or down.keys().isdisjoint(dependencies_of(one.spec.labels))
    ]
    outages = (_outage(state, one) for one in roots or down.values())  # a cycle has no root
    return sorted(outages, key=lambda outage: not outage.is_failure)


def live_tasks(state: ClusterState, service: Service) -> list[Task]:
    """Return the active tasks of a service, without those whose node is down."""
    tasks = state.tasks.each("service", service.id)
    return [task for task in tasks if task.is_active and not _is_lost(state, task)]


def working_tasks(state: ClusterState, service: Service) -> list[Task]:
    """Return the `live_tasks` that run and pass their health check."""
    tasks = live_tasks(state, service)
    return [task for task in tasks if task.is_serving and task.status.failed_check is None]


def up_since(state: ClusterState, service: Service) -> Timestamp | None:
    """Return since when a task of a service works and has set its data up; None if none does."""
    working = (task for task in working_tasks(state, service) if not task.status.runs_init_scripts)
    return min((max(task.running_since, task.health_changed_at) for task in working), default=None)


def _outage(state: ClusterState, service: Service) -> Outage:
    if service.spec.is_stopped:
        return Outage(service, "is stopped")
    live = live_tasks(state, service)
    if any(task.status.failed_check is not None for task in live):
        return Outage(service, "is unhealthy", is_failure=True)
    if any(task.status.runs_init_scripts for task in live):
        return Outage(service, "is still running its init scripts")
    if any(task.restarts for task in live):
        return Outage(service, "has failed", is_failure=True)
    if any(task.status.state >= TaskState.ASSIGNED for task in live):
        return Outage(service, "is starting")
    tasks = state.tasks_of_service(service.id)
    placed = (task for task in tasks if task.status.state >= TaskState.ASSIGNED)
    last = max(placed, key=lambda task: task.meta.created_at, default=None)
    if last is not None and _is_lost(state, last):
        return Outage(service, "is down with its node", is_failure=True)
    if last is not None and last.status.state is TaskState.FAILED:
        return Outage(service, "has failed", is_failure=True)
    return Outage(service, "does not run")


def _is_lost(state: ClusterState, task: Task) -> bool:
    node = state.node(task.node_id)
    return node is not None and node.status.state == "down"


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
