"""Finds the tasks of a service that work, and so tells whether the service is down."""

from cluster.model.services.service import Service
from cluster.model.tasks.task import Task
from cluster.model.units import Timestamp
from cluster.store.state import ClusterState


def live_tasks(state: ClusterState, service: Service) -> list[Task]:
    """Return the active tasks of a service, without those whose node is down."""
    tasks = state.tasks.each("service", service.id)
    return [task for task in tasks if task.is_active and not is_lost(state, task)]


def working_tasks(state: ClusterState, service: Service) -> list[Task]:
    """Return the `live_tasks` that run and pass their health check."""
    tasks = live_tasks(state, service)
    return [task for task in tasks if task.is_serving and task.status.failed_check is None]


def up_since(state: ClusterState, service: Service) -> Timestamp | None:
    """Return since when a task of a service works and has set its data up; None if none does."""
    working = (task for task in working_tasks(state, service) if not task.status.runs_init_scripts)
    return min((max(task.running_since, task.health_changed_at) for task in working), default=None)


def is_lost(state: ClusterState, task: Task) -> bool:
    """Whether the node of a task is down."""
    node = state.node(task.node_id)
    return node is not None and node.status.state == "down"
