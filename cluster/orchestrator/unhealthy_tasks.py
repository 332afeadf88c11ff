"""Replaces the tasks of compose files that stay unhealthy.

Their nodes leave them running (`cluster.agent.task_health`), as a check also fails for causes that
a new container does not cure, such as a peak of traffic or a database that is away. So:

- A task has `RECOVERY_NS` to pass again, from its first failed check and from the return of its
  dependencies. None is replaced while a dependency is down.
- One task of a service is replaced at a time. If its replacement does not pass either, the other
  tasks stay, and the replacement is tried again only after `RETRY_NS`.
- A task with data stays until it has passed once, and so does a task that nothing would replace.

`slot_reconciler` makes the replacement as for a restart by a user: in the service's update order,
and without using up a restart attempt.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from msgspec.structs import replace

from cluster.locality.service_needs import DECLARED, EXCUSING, needed_services
from cluster.locality.sites import StackRelations
from cluster.model.ids import NewId, ServiceId
from cluster.model.services.service import Service
from cluster.model.stack import stack_of
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS, Timestamp, after
from cluster.orchestrator.dependencies import unmet_dependencies
from cluster.orchestrator.outdated_tasks import OutdatedCheck
from cluster.orchestrator.pre_start import has_steps_left
from cluster.orchestrator.restart_policy import policy_of
from cluster.store.change import NOTHING, Change, ChangePlan
from cluster.store.outages import up_since
from cluster.store.state import ClusterState

RECOVERY_NS: Final = 90 * SECOND_NS
"""This outlasts a disturbance of a minute, and still replaces a hanging task within two."""

MIN_RECOVERY_NS: Final = 15 * SECOND_NS
"""A task has this long after it turned unhealthy, however slow its checks are."""

RETRY_NS: Final = 300 * SECOND_NS
"""The pause after a replacement that has not helped, as each one interrupts what still works."""

LOOK_AGAIN_NS: Final = 5 * SECOND_NS
"""A replacement that waits for other tasks or services is considered again so often."""


class UnhealthyTasks:
    """Replaces tasks that stay unhealthy; the keys are the IDs of services."""

    name = "unhealthy tasks"
    writes = frozenset({"Task.desired_state", "Task.is_restarted"})

    def keys_of(self, change: Change, state: ClusterState) -> Iterable[str]:
        task = change.item
        if isinstance(task, Task) and task.status.failed_check is not None:
            return (task.service_id,)
        return ()

    def all_keys(self, state: ClusterState) -> Iterable[str]:
        failing = (task for task in state.tasks if task.status.failed_check is not None)
        return sorted({task.service_id for task in failing})

    def reconcile(self, state: ClusterState, key: str, now: Timestamp, new_id: NewId) -> ChangePlan:
        service = state.service(ServiceId(key))
        if service is None:
            return NOTHING
        tasks = state.tasks_of_service(service.id)
        failing = [task for task in tasks if _is_replaceable(task)]
        if not failing:
            return NOTHING
        look_again_at = after(now, LOOK_AGAIN_NS)
        if not _have_dependencies_been_up(state, service, now):
            return ChangePlan(wake_at=look_again_at)
        due_at = {task.id: _due_at(state, task) for task in failing}
        changing = _changing_tasks(state, tasks)
        is_served = any(task.is_serving and task.status.failed_check is None for task in tasks)
        for task in sorted(failing, key=lambda task: (due_at[task.id], task.id)):
            if due_at[task.id] > now:
                return ChangePlan(wake_at=min(due_at[task.id], look_again_at))
            if not any(_holds_up(other, task, now, is_served=is_served) for other in changing):
                return ChangePlan(update=(_marked(state, service, task),), wake_at=look_again_at)
        return ChangePlan(wake_at=look_again_at)


def _is_replaceable(task: Task) -> bool:
    """Whether a task is unhealthy, and may be replaced for that."""
    failed = task.status.failed_check
    if failed is None or not task.is_active or task.is_restarted:
        return False
    if failed.has_data and task.status.state is not TaskState.RUNNING:
        return False
    return policy_of(task).condition != "none"


def _have_dependencies_been_up(state: ClusterState, service: Service, now: Timestamp) -> bool:
    """Whether all dependencies have worked for so long that the service could have recovered."""

    def has_been_up(needed: Service) -> bool:
        since = up_since(state, needed)
        return since is not None and after(since, RECOVERY_NS) <= now

    if not all(map(has_been_up, needed_services(state, service, DECLARED))):
        return False
    needed = needed_services(state, service, EXCUSING)
    up = {other.id for other in needed if has_been_up(other)}
    # A client of a group has the addresses of all members, and one may be away for a long time.
    relations = StackRelations(state, stack_of(service.spec.labels))
    away = (other.id for other in needed if other.id not in up)
    return not any(up.isdisjoint(relations.twins.get(other, ())) for other in away)


def _due_at(state: ClusterState, task: Task) -> Timestamp:
    """Return when an unhealthy task's time to recover is over."""
    assert task.status.failed_check is not None
    if task.status.state is not TaskState.RUNNING:
        slot = state.tasks_of_service(task.service_id, task.place)
        others = (other for other in slot if other.id != task.id)
        former = max(others, key=lambda other: other.meta.created_at, default=None)
        if former is not None and former.is_restarted:
            return after(task.health_changed_at, RETRY_NS)
    left_ns = RECOVERY_NS - task.status.failed_check.lead_ns
    return after(task.health_changed_at, max(left_ns, MIN_RECOVERY_NS))


def _changing_tasks(state: ClusterState, tasks: Sequence[Task]) -> list[Task]:
    """Return the tasks that are coming or going, except those without a working node."""
    changing = []
    for task in tasks:
        status = task.status
        node = state.node(task.node_id)
        is_lost = node is not None and node.status.state == "down"
        finds_no_node = status.state is TaskState.PENDING and bool(status.error)
        is_steady = task.is_serving and not task.is_restarted
        if not (is_lost or finds_no_node or is_steady or status.state.is_terminal):
            changing.append(task)
    return changing


def _holds_up(other: Task, task: Task, now: Timestamp, *, is_served: bool) -> bool:
    """Whether the replacement of `task` waits for another task that is coming or going.

    `is_served` says that the service has a healthy task. Then the cause is not one that all share,
    and a slot that never comes to run must not hold up the others for ever.
    """
    if other.place == task.place:
        return False
    if other.running_since:  # it is going
        return not other.is_wanted or bool(task.running_since)
    if _is_replaceable(other) and not task.running_since:
        return False  # two starts that hang would wait for each other
    is_hopeless = other.restarts > 0 or after(other.meta.created_at, RETRY_NS) <= now
    return not (is_served and is_hopeless and not other.is_restarted)


def _marked(state: ClusterState, service: Service, task: Task) -> Task:
    """Return the task as one to replace.

    An update that is paused or stuck would keep an outdated task running, so that is shut down.
    Before the update has begun, a task is replaced with its own spec.
    """
    has_begun = not unmet_dependencies(state, service) and not has_steps_left(state, service)
    if has_begun and OutdatedCheck(state, service)(task):
        return replace(task, is_restarted=True, desired_state=TaskState.SHUTDOWN)
    return replace(task, is_restarted=True)
