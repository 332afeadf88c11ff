"""Decides for the leader whether a deployment with ``--atomic`` has succeeded.

The rules are in `stack.engine_api.rollout_rules`; `cluster.commands.deployments.rollouts` carries
out what follows. Only stored objects are read, so that a new leader decides the same.
"""

import math
from collections.abc import Iterable

from cluster.model.ids import TaskId
from cluster.model.services.service import RestartPolicy, Service, UpdateStatus
from cluster.model.spec_struct import ObjectStruct
from cluster.model.stack import Rollout, stack_of
from cluster.model.tasks.task import Task
from cluster.model.units import SECOND_NS, Timestamp, after
from cluster.orchestrator.dependencies import unmet_dependencies
from cluster.orchestrator.outdated_tasks import present_tasks
from cluster.orchestrator.scheduled_services import is_scheduled
from cluster.orchestrator.update_failures import (
    failed_after_early_check,
    failed_at,
    is_in_progress,
    is_paused,
    policy_in_force,
)
from cluster.store.service_domains import domains_of
from cluster.store.state import ClusterState
from stack.engine_api.rollout_rules import (
    BRIEF_RUN_S,
    NOT_COMPLETED,
    UNPLACED_S,
    CheckFacts,
    Failure,
    ServiceFacts,
    TaskFacts,
    awaited_services,
    ended_places,
)
from stack.engine_api.rollout_verdicts import (
    find_failure,
    find_restart_loop,
    find_unhealthy,
    recovery_deadlines,
    required_steady_s,
    time_out,
)


class Succeeded(ObjectStruct, frozen=True, gc=False):
    """All services have run as requested for long enough."""


class Undecided(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The outcome is still open.

    Attributes:
        steady_since: since when all tasks run, 0 if they do not.
        wake_at: when to decide again if nothing changes before.
    """

    steady_since: Timestamp
    wake_at: Timestamp


Outcome = Succeeded | Failure | Undecided


def evaluate_rollout(state: ClusterState, stack: str, rollout: Rollout, now: Timestamp) -> Outcome:
    """Return the outcome of a deployment so far."""
    mine = [
        service
        for service in state.services
        if stack_of(service.spec.labels) == stack and service.id not in rollout.surplus_services
    ]
    awaited = awaited_services(service.spec.labels for service in mine)
    services = [
        _judged_facts(state, service, rollout, now)._replace(
            is_awaited=service.spec.name in awaited
        )
        for service in sorted(mine, key=lambda service: service.spec.name)
    ]
    began_s = rollout.began_at / SECOND_NS
    is_undone = rollout.state != "going back"  # a way back that fails is left as it is
    for service in services:
        if (failure := find_failure(service, is_atomic=is_undone)) is not None:
            return failure
        if (failure := find_unhealthy(service, began_s, now / SECOND_NS)) is not None:
            return failure
    if loop := find_restart_loop(services):
        _, failure = loop
        return failure
    left = [service for service in services if not service.is_done]
    since = _steady_since(state, services, rollout, now)
    if not left:
        required_s = required_steady_s(rollout.stable_ns / SECOND_NS, services)
        steady_at = after(since, round(required_s * SECOND_NS))
        return Succeeded() if now >= steady_at else Undecided(steady_since=since, wake_at=steady_at)
    deadline = after(rollout.began_at, rollout.timeout_ns)
    if now >= deadline:
        lines = map(_progress_line, left)
        return time_out(left, rollout.timeout_ns / SECOND_NS, lines, is_atomic=is_undone)
    unplaced = [
        after(_unplaced_since(state, service, rollout), round(UNPLACED_S * SECOND_NS))
        for service in left
        if service.is_unplaced
    ]
    recoveries = [
        Timestamp(math.ceil(deadline_s) * SECOND_NS)
        for service in left
        for deadline_s in recovery_deadlines(service, began_s).values()
    ]
    wake_at = min(at for at in (deadline, *unplaced, *recoveries) if at > now)
    return Undecided(steady_since=since, wake_at=wake_at)


def late_failure(
    state: ClusterState, service: Service, rollout: Rollout, now: Timestamp
) -> Failure | None:
    """Return why a deployment fails after all, None if it does not.

    That concerns tasks that had passed only an early health check, which the agent runs before the
    engine's first one is due.
    """
    failed = [
        task
        for task in state.tasks_of_service(service.id)
        if rollout.began_at <= task.meta.created_at <= rollout.steady_since < failed_at(task)
        and now < after(failed_at(task), rollout.timeout_ns)
        and failed_after_early_check(service, task)
    ]
    if not failed:
        return None
    facts = service_facts(state, service, rollout, now).without_new_domains()
    if (failure := find_failure(facts, is_atomic=True)) is not None:
        return failure
    # A new service has no update that could fail, and its unhealthy tasks do not crash.
    unhealthy = [task for task in failed if task.status.failed_check is not None]
    if len(unhealthy) <= policy_in_force(service).max_failure_ratio * (facts.wanted or 0):
        return None
    reason = f"{facts.name}: a new task has turned unhealthy: {unhealthy[-1].status.error}"
    return Failure(kind="failed", reason=reason, task_id=unhealthy[-1].id)


def has_failed(state: ClusterState, services: Iterable[Service]) -> bool:
    """Whether a stack's services do not run as requested because of their specs.

    The result is False while a task waits after losing its node, as other tasks may fail only
    because that one is missing. A paused update always counts as failed.
    """
    ever = Rollout(revision=0, former=0, began_at=Timestamp(0), timeout_ns=0, stable_ns=0)
    is_failing = False
    has_lost_node = False
    for service in services:
        if is_paused(service.update_status):
            return True
        facts = service_facts(state, service, ever, Timestamp(0))._replace(update="")
        facts = facts.without_new_domains()
        placed = {
            task.place for task in present_tasks(state, service) if task.node_id and task.slot
        }
        has_lost_node |= any(task.place in placed for task in facts.unplaced)
        has_trouble = facts.failed or facts.hopeless or facts.unplaced or facts.faulty
        is_failing |= bool(has_trouble) and not facts.is_done
    return is_failing and not has_lost_node


def service_facts(
    state: ClusterState, service: Service, rollout: Rollout, now: Timestamp
) -> ServiceFacts:
    """Describe a service for the rules; the runs of a schedule are no part of a deployment."""
    if is_scheduled(state, service):
        return ServiceFacts(name=service.spec.name, tasks=(), wanted=0)
    present = sorted(present_tasks(state, service), key=lambda task: task.meta.created_at)
    present_ids = {task.id for task in present}
    known = sorted(state.tasks_of_service(service.id), key=lambda task: task.meta.created_at)
    policy = service.spec.task_template.restart_policy or RestartPolicy()
    update, message = _update(service.update_status, rollout)
    facts = ServiceFacts(
        name=service.spec.name,
        tasks=tuple(
            TaskFacts(
                id=task.id,
                place=task.place,
                state=task.status.state.spelled,
                error=task.status.error,
                message=task.status.message,
                is_wanted=task.is_wanted,
                is_present=task.id in present_ids,
                is_new=task.status.timestamp >= rollout.began_at,
                since_s=task.status.timestamp / SECOND_NS,
                is_brief=_is_brief(task),
                failed_check=_failed_check(task),
                open_ports=task.status.open_ports,
                closed_ports=task.status.closed_ports,
                never_listened=task.status.port_wait_ns > 0,
            )
            for task in known
        ),
        wanted=_wanted(state, service, present),
        is_job=service.spec.is_job,
        restart=policy.condition or "any",
        has_restart_policy=service.spec.task_template.restart_policy is not None,
        max_attempts=policy.max_attempts or 0,
        update=update,
        update_message=message,
        waits=bool(unmet_dependencies(state, service)),
        domains=domains_of(state, service),
    )
    if service.spec.mode_name == "global":
        ended = ended_places(facts.tasks, facts.restart)
        if ended:
            wanted = {task.place for task in known if task.is_wanted}
            facts = facts._replace(wanted=len(ended | wanted))
    if not facts.is_unplaced:
        return facts
    since = _unplaced_since(state, facts, rollout)
    return facts._replace(unplaced_s=(now - since) / SECOND_NS)


def _judged_facts(
    state: ClusterState, service: Service, rollout: Rollout, now: Timestamp
) -> ServiceFacts:
    """Describe a service; a domain that has never answered counts only if the service is released.

    Otherwise such a domain would fail the release of every other service, and every way back.
    """
    facts = service_facts(state, service, rollout, now)
    is_released = rollout.state == "under way" and service.meta.updated_at >= rollout.began_at
    return facts if is_released else facts.without_new_domains()


def _failed_check(task: Task) -> CheckFacts | None:
    check = task.status.failed_check
    if check is None:
        return None
    return CheckFacts(
        since_s=task.health_changed_at / SECOND_NS,
        lead_s=check.lead_ns / SECOND_NS,
        has_data=check.has_data,
    )


def _is_brief(task: Task) -> bool:
    could_start_at = max(task.meta.created_at, task.start_after)
    return task.status.timestamp - could_start_at < BRIEF_RUN_S * SECOND_NS


def _update(status: UpdateStatus | None, rollout: Rollout) -> tuple[str, str]:
    """Return an update's state and message. One from before `rollout` shows only if it runs.

    A service may begin its own rollback in the very step in which the stack goes back. That
    rollback belongs to the failed deployment, and is no failure of the way back.
    """
    if status is None:
        return "", ""
    began_at = status.started_at if rollout.state == "going back" else status.since
    if began_at >= rollout.began_at:
        return status.state, status.message
    return ("updating", "") if is_in_progress(status) else ("", "")


def _unplaced_since(state: ClusterState, service: ServiceFacts, rollout: Rollout) -> Timestamp:
    """Return since when a task has found no node, at the earliest since the deployment began."""
    tasks = [state.task(TaskId(task.id)) for task in service.unplaced]
    created = [task.meta.created_at for task in tasks if task is not None]
    return max(rollout.began_at, min(created, default=Timestamp(0)))


def _steady_since(
    state: ClusterState, services: list[ServiceFacts], rollout: Rollout, now: Timestamp
) -> Timestamp:
    if not all(service.is_filled for service in services):
        return Timestamp(0)
    failed = [state.task(TaskId(task.id)) for service in services for task in service.failed]
    return max([rollout.steady_since or now, *(t.status.timestamp for t in failed if t)])


def _progress_line(service: ServiceFacts) -> str:
    wanted = "?" if service.wanted is None else service.wanted
    counts = f"{service.name}: {service.filled}/{wanted} running"
    if service.is_up:
        return f"{counts}: {NOT_COMPLETED}"
    starting = [task for task in service.tasks if task.state == "starting" and task.error]
    culprits = (*starting, *service.faulty, *service.failed, *service.unplaced)
    errors = [service.error_of(task) for task in culprits]
    return f"{counts}: {errors[-1]}" if any(errors) else counts


def _wanted(state: ClusterState, service: Service, present: list[Task]) -> int | None:
    """Return how many slots or nodes are to have a task; None if a global service has none yet."""
    spec = service.spec
    if not spec.is_global:
        return spec.total_completions if spec.is_job else spec.replicas
    every = present if spec.is_job else state.tasks_of_service(service.id)
    places = {task.place for task in every if task.is_wanted}
    if places or spec.is_stopped:
        return len(places)
    return None
