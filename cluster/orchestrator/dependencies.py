"""Holds a service back until its dependencies (``depends_on``) are ready.

The conditions are those of the Compose Specification, which defines neither updates nor several
tasks:

    service_started                 a task of the dependency's current spec runs, or has run; if it
                                    may need the dependent, it need not be healthy yet
    service_healthy                 all its tasks run (with a health check: are healthy) with its
                                    current spec, and no update of it is in progress
    service_completed_successfully  all its tasks of the current spec have completed; for a job,
                                    those of its current iteration

A task without a health check must first have run for `SETTLING_NS` to count as healthy.

They are checked once for each spec, until its first task is created. Until then the service keeps
running with its previous spec. Later failures of a dependency have no effect. A rollback does not
wait. Services that are removed together stop in the reverse order.

Only stored objects are read, so a new leader decides alike.
"""

from collections.abc import Callable, Collection
from contextlib import suppress
from graphlib import CycleError, TopologicalSorter
from typing import Final

from msgspec.structs import replace

from cluster.locality.service_needs import needs_in
from cluster.model.ids import NewId, ServiceId, TaskId
from cluster.model.services.service import ReplicatedMode, Service, ServiceMode
from cluster.model.stack import stack_of
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS, Timestamp
from cluster.orchestrator.outdated_tasks import present_tasks
from cluster.orchestrator.pre_start import has_surely_begun, is_first_task
from cluster.orchestrator.update_failures import is_in_progress, is_paused, is_rollback
from cluster.store.change import NOTHING, ChangePlan
from cluster.store.state import ClusterState
from stack.engine_api.extensions import Condition, Dependency, dependencies_of
from stack.engine_api.well_known import EXTENSION_LABEL

PlanService = Callable[[ClusterState, Service, Timestamp, NewId, Collection[TaskId]], ChangePlan]
"""Plans a service as its reconciler does, but without some of its tasks."""

SETTLING_NS: Final = 2 * SECOND_NS
"""A program that exits at once is reported as running for a moment, and as ended within this."""

_PHRASES: dict[Condition, str] = {
    "service_started": "to start",
    "service_healthy": "to be healthy",
    "service_completed_successfully": "to complete",
}


def unmet_dependencies(state: ClusterState, service: Service) -> list[str]:
    """Return what the service waits for, as "shop_db to be healthy"; [] once it has started."""
    dependencies = {} if service.spec.is_stopped else dependencies_of(service.spec.labels)
    if not dependencies or is_rollback(service.update_status) or _has_started(state, service):
        return []
    return [
        f"{name} {_PHRASES[dependency.condition]}"
        for name, dependency in dependencies.items()
        if not _is_satisfied(state, service, name, dependency)
    ]


def settling_until(state: ClusterState, service: Service, now: Timestamp) -> Timestamp | None:
    """Return until when a service waits for new tasks without a check to prove healthy, if it does.

    A check in the image is unknown here, so its tasks wait too.
    """
    dependencies = {} if service.spec.is_stopped else dependencies_of(service.spec.labels)
    names = [name for name, one in dependencies.items() if one.condition == "service_healthy"]
    if not names or is_rollback(service.update_status) or _has_started(state, service):
        return None
    ends: list[Timestamp] = []
    for needed in filter(None, map(state.service_by_name, names)):
        has_check = needed.spec.task_template.container.has_own_check
        if not has_check and needed.timetable is None:
            serving = (task for task in present_tasks(state, needed) if task.is_serving)
            ends += (Timestamp(task.running_since + SETTLING_NS) for task in serving)
    return max((end for end in ends if end > now), default=None)


def plan_running_spec(
    state: ClusterState,
    service: Service,
    plan: PlanService,
    now: Timestamp,
    new_id: NewId,
    without: Collection[TaskId] = (),
) -> ChangePlan:
    """Plan the tasks of a service as if it still had the spec of its newest wanted ones.

    Changes of the service itself are dropped. Tasks in `without`, and those that still run the
    `pre_start` steps of their version, do not count. If the plan would leave no wanted task of that
    spec, the spec before it applies at once, as it would in the next plan.
    """
    tasks = (t for t in state.tasks_of_service(service.id) if t.desired_state < TaskState.REMOVE)
    kept = [task for task in tasks if task.id not in without and not is_first_task(task)]
    wanted = [task for task in kept if task.is_wanted]
    places = {task.place for task in kept}  # given-up slots too, or one would be surplus
    planned = NOTHING
    for version in sorted({task.spec_version for task in wanted}, reverse=True):
        of_version = [task for task in wanted if task.spec_version == version]
        newest = max(of_version, key=lambda task: task.id)
        planned = plan(state, _with_spec_of(newest, service, len(places)), now, new_id, without)
        if not _ends_version(planned, of_version):
            break
    wakes = filter(None, (planned.wake_at, settling_until(state, service, now)))
    updated = tuple(task for task in planned.update if isinstance(task, Task))
    return replace(planned, update=updated, wake_at=min(wakes, default=None))


def dependents_among(
    state: ClusterState, services: Collection[Service]
) -> dict[ServiceId, tuple[ServiceId, ...]]:
    """Return, for each of the services removed together, those that must stop before it.

    If a service has no serving task, as with a completed job, its dependencies wait for its
    dependents too. If dependencies form a cycle, which only the API allows, there is no order.
    """
    by_name = {service.spec.name: service.id for service in services}
    direct: dict[ServiceId, list[ServiceId]] = {}
    for service in services:
        for name in dependencies_of(service.spec.labels).keys() & by_name.keys():
            direct.setdefault(by_name[name], []).append(service.id)
    found: dict[ServiceId, tuple[ServiceId, ...]] = {}
    passed_on: dict[ServiceId, set[ServiceId]] = {}  # what the dependencies of each must wait for
    with suppress(CycleError):
        for service_id in TopologicalSorter(direct).static_order():
            before: set[ServiceId] = set()
            for dependent in direct.get(service_id, ()):
                before |= passed_on[dependent]
            found[service_id] = tuple(sorted(before))
            tasks = state.tasks_of_service(service_id)
            passed_on[service_id] = set()
            if any(not task.status.state.is_terminal for task in tasks):
                passed_on[service_id].add(service_id)
            if not any(task.is_serving for task in tasks):
                passed_on[service_id] |= before
    return found


def _with_spec_of(task: Task, service: Service, replicas: int) -> Service:
    """Return the service with the spec of one of its tasks; a replicated one with `replicas`."""
    mode = service.spec.mode
    if service.spec.mode_name == "replicated":
        mode = ServiceMode(replicated=ReplicatedMode(replicas=replicas))
    # The extension label holds the settings that Docker's spec lacks, such as `depends_on`.
    labels = {name: text for name, text in service.spec.labels.items() if name != EXTENSION_LABEL}
    spec = replace(
        service.spec,
        labels=labels,  # without dependencies, whose updates would already restart the tasks
        task_template=task.spec,
        endpoint_spec=task.endpoint_spec,
        mode=mode,
    )
    return replace(service, spec=spec, spec_version=task.spec_version, update_status=None)


def _ends_version(planned: ChangePlan, wanted: Collection[Task]) -> bool:
    """Whether a plan shuts down all `wanted` tasks of a spec version, and creates no other."""
    stopped = {task.id for task in planned.update if isinstance(task, Task) and not task.is_wanted}
    return not planned.create and all(task.id in stopped for task in wanted)


def _has_started(state: ClusterState, service: Service) -> bool:
    """Whether a service is past its dependencies, as a task of its current spec shows.

    An ended task of an equal, earlier version counts only during an update, which does not begin
    before the dependencies are met. Otherwise it may be from before the service was stopped.
    """
    if has_surely_begun(state, service):
        return True
    present = present_tasks(state, service)
    is_updating = is_in_progress(service.update_status) or is_paused(service.update_status)
    if service.spec.is_job or is_updating:
        return bool(present)
    return any(task.is_active or task.spec_version == service.spec_version for task in present)


def _is_satisfied(
    state: ClusterState, dependent: Service, name: str, dependency: Dependency
) -> bool:
    service = state.service_by_name(name)
    if service is None:
        return not dependency.required
    if service.timetable is not None or service.is_skipped:  # nobody waits for the night
        return True
    tasks = present_tasks(state, service)
    if _is_met(service, tasks, dependency.condition):
        return True
    if dependency.condition == "service_started" and _may_need(state, service, tasks, dependent):
        return True
    return not dependency.required and bool(tasks) and not any(t.is_active for t in tasks)


def _may_need(state: ClusterState, service: Service, tasks: list[Task], dependent: Service) -> bool:
    """Whether a service has started, and may not become healthy without one that depends on it.

    That is so for the members of a replicated database. They name each other, or run the same
    command of the same image.
    """
    if not any(task.is_wanted and task.status.awaits_health for task in tasks):
        return False
    own = service.spec.task_template.container
    other = dependent.spec.task_template.container
    if (own.image, own.command, own.args) == (other.image, other.command, other.args) and own.args:
        return True
    calls = needs_in(state, stack_of(service.spec.labels)).calls
    return dependent.spec.name in calls.of(service.spec.name)


def _is_met(service: Service, tasks: list[Task], condition: Condition) -> bool:
    running = {t.place for t in tasks if t.is_wanted and t.status.state is TaskState.RUNNING}
    complete = {t.place for t in tasks if t.status.state is TaskState.COMPLETE}
    wanted = _wanted(service, tasks)
    if service.spec.is_stopped or (wanted == 0 and not service.spec.is_global):
        return True
    match condition:
        case "service_started":
            has_started = any(t.running_since or t.status.awaits_ports for t in tasks)
            return bool(running or complete) or has_started
        case "service_healthy":
            healthy = {t.place for t in tasks if t.is_serving and t.status.failed_check is None}
            return 0 < wanted <= len(healthy) and not is_in_progress(service.update_status)
        case "service_completed_successfully":
            return 0 < wanted <= len(complete)


def _wanted(service: Service, tasks: list[Task]) -> int:
    """Return how many slots must be filled; for a global service, how many have tasks already."""
    spec = service.spec
    if spec.is_global:
        return len(
            {task.place for task in tasks if task.is_wanted or task.status.state.is_terminal}
        )
    return spec.total_completions if spec.is_job else spec.replicas
