"""Decides whether a failed deployment without ``--atomic`` goes back, and what stays behind.

That return interrupts nothing that may be migrating data, and starts no old image on files that a
new one may have converted. `rollouts` carries it out.
"""

from collections.abc import Iterable
from typing import NamedTuple

from msgspec.structs import replace

from cluster.commands.stack_revisions import services_of_stack
from cluster.conditions import task_signs
from cluster.conditions.verdicts import Failure
from cluster.locality.storage import mounted_by
from cluster.model.services.service import RestartPolicy, Service, ServiceSpec, UpdateConfig
from cluster.model.stack import Rollout, ServiceLogin, StackRevision
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.tasks.volume_mounts import mounts_of
from cluster.model.units import Timestamp, after
from cluster.orchestrator.scheduled_services import schedule_to_follow
from cluster.orchestrator.slots import with_desired_state
from cluster.orchestrator.update_failures import (
    ended_for_good,
    is_rollback,
    monitor_ns,
    policy_in_force,
)
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.rollout_rules import COMPLETED_FOR_GOOD, awaited_services


class Return(NamedTuple):
    """The revision to restore, and services by name.

    Attributes:
        kept: those that have their present spec in it, because of their data.
        jobs: those that get their former spec, and do not run.
        awaited: those that must run again; () for all.
        not_before: until then, a task with data may yet show that its image does not work.
    """

    revision: StackRevision
    kept: tuple[str, ...] = ()
    jobs: tuple[str, ...] = ()
    awaited: tuple[str, ...] = ()
    not_before: Timestamp = Timestamp(0)


def is_due(state: ClusterState, name: str, rollout: Rollout, failure: Failure) -> bool:
    """Whether a deployment returns to its former revision after a failure."""
    if rollout.on_failure != "return" or not rollout.former or failure.kind == "timed out":
        return False
    culprits = set(failure.services)
    changed = changed_services(state, name, rollout)
    if not (changed | culprits).isdisjoint(rollout.failing):
        return False  # the former revision does not run either, and this one may be its cure
    if failure.kind == "unschedulable" and culprits.isdisjoint(changed):
        return False  # a node is missing, which is no fault of the release
    services = services_of_stack(state, name)
    failed = (service for service in services if service.spec.name in culprits)
    if any(_has_failure_action(service, rollout) for service in failed):
        return False
    # A user who has changed a service since then has taken over, and would lose that change.
    deployed = _specs_of(state, name, rollout.revision)
    own = (service for service in services if not is_rollback(service.update_status))
    return all(service.lasting_spec == deployed.get(service.spec.name) for service in own)


def changed_services(state: ClusterState, name: str, rollout: Rollout) -> set[str]:
    """Return the names of the services that a rollout has created or changed."""
    if rollout.revision == rollout.former:  # the update of a single service
        return set(rollout.services)
    former = _specs_of(state, name, rollout.former)
    deployed = _specs_of(state, name, rollout.revision)
    return {key for key, spec in deployed.items() if spec != former.get(key)}


def plan(state: ClusterState, former: StackRevision, rollout: Rollout, now: Timestamp) -> Return:
    """Return the way back to a revision."""
    specs = {spec.name: spec for spec in former.services}
    present = services_of_stack(state, former.stack)
    awaited = awaited_services(spec.labels for spec in former.services)
    jobs = {spec.name for spec in former.services if _is_job(state, spec, awaited)}
    served_at = {
        s.id: _served_at(state, s, former, now) for s in present if s.spec.name not in jobs
    }
    kept = [service for service in present if served_at.get(service.id)]
    for service in kept:
        if service.spec.name not in specs:  # it may be renamed, and must stay the only writer
            for spec in _predecessors(state, service, former):
                specs.pop(spec.name, None)
        specs[service.spec.name] = service.spec
    names = {service.spec.name for service in kept}
    logins = [login for login in former.logins if login.service not in names]
    logins += (
        ServiceLogin(service=service.spec.name, auth=service.registry_auth)
        for service in kept
        if service.registry_auth is not None
    )
    unchanged = {s.spec.name for s in present if s.spec == specs.get(s.spec.name)}
    return Return(
        replace(former, services=tuple(specs.values()), logins=tuple(logins)),
        kept=tuple(sorted(names)),
        jobs=tuple(sorted(jobs - unchanged)),
        awaited=tuple(sorted(specs.keys() - names - set(rollout.failing))),
        not_before=max(served_at.values(), default=Timestamp(0)),
    )


def skip_jobs(tx: Transaction, names: Iterable[str]) -> None:
    """Keep jobs from running with the spec that they have just got; a task that has begun ends."""
    for service in filter(None, map(tx.state.service_by_name, names)):
        tx.update(replace(service, skipped_version=service.spec_version))
        for task in tx.state.tasks_of_service(service.id):
            if task.is_active and task.status.state < TaskState.STARTING:
                tx.update(with_desired_state(task, TaskState.SHUTDOWN, tx.now))


def _has_failure_action(service: Service, rollout: Rollout) -> bool:
    """Whether the files say what follows a failure; a stored spec has "pause" by default too."""
    action = (service.spec.update_config or UpdateConfig()).failure_action
    is_undone = is_rollback(service.update_status)  # the spec with that action is gone
    return is_undone or action in {"rollback", "continue"} or service.spec.name in rollout.pausing


def _specs_of(state: ClusterState, name: str, number: int) -> dict[str, ServiceSpec]:
    revisions = (revision for revision in state.revisions_of(name) if revision.number == number)
    return {spec.name: spec for revision in revisions for spec in revision.services}


def _is_job(state: ClusterState, spec: ServiceSpec, awaited: set[str]) -> bool:
    """Whether a service of the former revision runs once: by its spec, or as it has done so."""
    if spec.is_stopped or schedule_to_follow(state, spec) is not None:
        return False
    service = state.service_by_name(spec.name)
    stored = state.tasks.each("service", service.id) if service is not None else ()
    tasks = [task for task in stored if task.spec == spec.task_template]
    if spec.is_job or (not tasks and service is not None and service.skipped_version):
        return True
    policy = spec.task_template.restart_policy or RestartPolicy()
    if spec.name in awaited and policy.condition in {"none", "on-failure"}:
        return True
    # A server with ``restart: "no"`` ends as "shutdown" when it is replaced.
    last = max(tasks, key=lambda task: task.meta.created_at, default=None)
    return last is not None and (ended_for_good(last) or last.status.message == COMPLETED_FOR_GOOD)


def _served_at(
    state: ClusterState, service: Service, former: StackRevision, now: Timestamp
) -> Timestamp:
    """Return when another image than the former one counts as having used a service's data, or 0.

    It does once a task has passed a health check, or has outlasted the monitor period: a server
    that refuses its files runs only for a moment. A task that is still starting may be converting
    them, unless its check cannot run, or the image has failed already.
    """
    images = {spec.image for spec in _predecessors(state, service, former)}
    tasks = [
        task
        for task in state.tasks.each("service", service.id)
        if task.meta.created_at >= former.meta.created_at
        and task.spec.container.image not in images
        and any(not mount.read_only for _, mount in mounted_by(task))
    ]
    if not images or service.timetable is not None:
        return Timestamp(0)
    has_failed = any(map(task_signs.has_failed, tasks))
    times = []
    for task in tasks:
        status = task.status
        began_at = task.running_since or status.timestamp
        until = after(began_at, monitor_ns(policy_in_force(service)))
        is_alive = status.state in {TaskState.STARTING, TaskState.RUNNING}
        has_lasted = (now if is_alive else status.timestamp) >= until
        if task.running_since and (_has_check(task) or has_lasted):
            times.append(began_at)
        elif is_alive and not (has_failed or task_signs.has_broken_check(task)):
            times.append(until)
    return min(times, default=Timestamp(0))


def _predecessors(
    state: ClusterState, service: Service, former: StackRevision
) -> list[ServiceSpec]:
    """Return the former spec of a service, or else those of removed services with its storage."""
    own = [spec for spec in former.services if spec.name == service.spec.name]
    sources = {mount.source for mount in mounts_of(service.spec.task_template) if mount.source}
    removed = (spec for spec in former.services if state.service_by_name(spec.name) is None)
    return own or [
        spec
        for spec in removed
        if any(mount.source in sources for mount in mounts_of(spec.task_template))
    ]


def _has_check(task: Task) -> bool:
    """Whether a task has a health check; only an early pass shows one of its image."""
    has_own = task.spec.container.has_own_check
    return has_own or task.status.is_unconfirmed or task.status.head_start_ns > 0
