"""Decides which `pre_start` steps the next task of a service runs before its container starts.

A step with `per_replica` runs before every container of the service.  The others run once for each
version of the service: by its first task, and again only if they have not succeeded.  All that is
read from stored tasks:

- A task lists the steps that it runs (`Task.steps`), and its status counts those that succeeded.
- If a task's list lacks a step, the step had succeeded before the task was created.

Only tasks of the present version count. These are the tasks that are not outdated and that are
active, have the current spec version, or are the last of their slot (overall, or of its newest
version). So restarts and more replicas do not repeat a step. A changed service, a forced update and
a start from 0 replicas do.

A rollback after a failure, or of a single service, does not repeat a step that has succeeded for
the version to which it returns, because an old migration might fail now. So in a rollback all tasks
of that version count.
"""

from collections.abc import Collection
from itertools import islice

from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.model.services.service import Service
from cluster.model.stack import stack_of
from cluster.model.tasks.hooks import extensions_of
from cluster.model.tasks.task import Task, creation_order
from cluster.model.tasks.task_state import TaskState
from cluster.orchestrator.outdated_tasks import OutdatedCheck, present_tasks
from cluster.orchestrator.update_failures import is_rollback
from cluster.store.state import ClusterState

_SAMPLE = 32
"""How many tasks `has_surely_begun` looks at, so that its cost does not grow with a service."""


def steps_of_next_task(state: ClusterState, service: Service) -> tuple[int, ...]:
    """Return the numbers of the steps that the next task of a service runs, in their order."""
    steps = extensions_of(service.spec.task_template).pre_start
    left = _steps_left(state, service)
    return tuple(n for n, step in enumerate(steps) if step.per_replica or n in left)


def has_steps_left(state: ClusterState, service: Service) -> bool:
    """Whether a step that runs once for the service has not succeeded yet."""
    return bool(_steps_left(state, service))


def has_surely_begun(state: ClusterState, service: Service) -> bool:
    """Whether a sample of its tasks shows that a service is past its dependencies and steps.

    This is a shortcut for large services: after False, callers look at all tasks.
    """
    is_outdated = OutdatedCheck(state, service)
    for task in islice(state.tasks.each("service", service.id), _SAMPLE):
        if task.status.state <= TaskState.NEW or is_first_task(task):
            continue
        if service.spec.is_job:
            is_current = task.job_iteration == service.job_iteration
        else:
            may_be_current = task.is_active or task.spec_version == service.spec_version
            is_current = may_be_current and not is_outdated(task)
        if is_current:
            return True
    return False


def may_run_steps(node: Node, begun: Collection[NodeId]) -> bool:
    """Whether a node can take the first task, or has it and will register with a new leader."""
    is_returning = node.status.state == "unknown" and node.spec.availability == "active"
    return node.accepts_tasks or (is_returning and node.id in begun)


def is_first_task(task: Task) -> bool:
    """Whether the task still has to run steps that run once for its version."""
    steps = extensions_of(task.spec).pre_start
    return any(not steps[n].per_replica for n in _steps_ahead(task))


def tasks_of_present_version(state: ClusterState, service: Service) -> list[Task]:
    """Return the tasks that show which steps of the service's version have succeeded."""
    present = present_tasks(state, service)
    if service.spec.is_job or _goes_back(state, service):
        return present
    tasks = sorted(state.tasks_of_service(service.id), key=creation_order)
    last = {task.place: task.id for task in tasks}
    # While a first task runs its steps, an old task of its slot may be restarted after it.
    by_version = sorted(tasks, key=lambda task: task.spec_version)
    last_of_newest_version = {task.place: task.id for task in by_version}
    return [
        task
        for task in present
        if task.is_active
        or task.spec_version == service.spec_version
        or task.id in (last[task.place], last_of_newest_version[task.place])
    ]


def _steps_left(state: ClusterState, service: Service) -> frozenset[int]:
    steps = extensions_of(service.spec.task_template).pre_start
    once = frozenset(number for number, step in enumerate(steps) if not step.per_replica)
    if not once or has_surely_begun(state, service):
        return frozenset()
    tasks = tasks_of_present_version(state, service)
    if not tasks and not service.spec.is_job and _goes_back(state, service):
        return frozenset()  # the version ran so long ago that its tasks have left the history
    return frozenset(n for n in once if all(n in _steps_ahead(task) for task in tasks))


def _steps_ahead(task: Task) -> tuple[int, ...]:
    return task.steps[task.status.hooks_done :]


def _goes_back(state: ClusterState, service: Service) -> bool:
    """Whether the service, or its stack after a failed deployment, is rolled back."""
    if is_rollback(service.update_status):
        return True
    stack = state.stack_by_name(stack_of(service.spec.labels))
    return stack is not None and stack.rollout is not None and stack.rollout.state == "going back"
