"""Detects failures of a rolling update and applies its failure action.

A slot fails when a task of the current spec ends on its own or turns unhealthy before it has run
for the monitor period, or never runs, as when its image cannot be pulled. Unlike in Docker Swarm, a
task that completed has not failed if its restart policy does not replace it. A slot counts once in
an update, however often its task is restarted. When the failed slots exceed the maximum ratio of
the outdated ones, the failure action applies:

    pause       no further tasks are replaced until the spec changes
    rollback    the service gets its previous spec back, and its slots follow with the rollback
                policy. A rollback that fails is paused, and so is an update whose previous spec
                names a secret, config or network that was removed
    continue    the failure is ignored

An early health check is one that the agent runs before the engine's first is due. A task that has
passed such a check is monitored from when the engine's check passes. The update does not wait for
that, so it can still fail after it has completed.

A task may outlast the monitor period while it waits for the port of a domain, and then end, as when
its database is late. Its slot fails with the third such end, or if the task gets no successor.

Everything is read from the service and its tasks. States and messages are Docker Swarm's.
"""

from collections.abc import Collection, Iterable

from msgspec.structs import replace

from cluster.errors import ClusterError
from cluster.model.ids import ConfigId, NetworkId, SecretId
from cluster.model.services.service import (
    DEFAULT_MONITOR_NS,
    ONE_AT_A_TIME,
    FailedSlot,
    Service,
    ServiceSpec,
    UpdateConfig,
    UpdateStatus,
)
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS, DurationNs, Timestamp, after
from cluster.orchestrator.restart_policy import ended_by_itself, policy_of, restart_after_end
from cluster.orchestrator.slots import Slot
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.docker_phrases import (
    DUE_TO_TASK,
    ROLLBACK_PAUSED,
    UPDATE_PAUSED,
    UPDATE_ROLLED_BACK,
)
from stack.engine_api.rollout_rules import MOST_CRASHES
from stack.engine_api.well_known import PREDEFINED_NETWORKS

_REMOVED = "of the previous spec was removed"


def is_in_progress(status: UpdateStatus | None) -> bool:
    """Whether outdated tasks are being replaced."""
    return status is not None and status.state in {"updating", "rollback_started"}


def is_rollback(status: UpdateStatus | None) -> bool:
    """Whether the service was rolled back to its current spec."""
    return status is not None and status.state.startswith("rollback")


def is_paused(status: UpdateStatus | None) -> bool:
    """Whether outdated tasks stay until the spec changes."""
    return status is not None and status.state in {"paused", "rollback_paused"}


def policy_in_force(service: Service) -> UpdateConfig:
    """Return the policy for replacing the service's tasks now.

    The rollback policy applies from the start of a rollback until the spec changes.
    """
    spec = service.spec
    config = spec.rollback_config if is_rollback(service.update_status) else spec.update_config
    return config or ONE_AT_A_TIME


def monitor_ns(config: UpdateConfig) -> DurationNs:
    """Return how long a new task is monitored for failures."""
    return config.monitor or DEFAULT_MONITOR_NS


def last_monitor_ns(config: UpdateConfig) -> DurationNs:
    """Return how long the last new tasks are monitored before the update completes."""
    if config.delay < monitor_ns(config):
        return monitor_ns(config)
    return config.delay + SECOND_NS  # as Docker Swarm does


def with_failure_action(
    state: ClusterState, service: Service, slots: Collection[Slot], now: Timestamp
) -> Service:
    """Return the service after the failure action of its update, if it applies.

    `slots` are all its slots, as stored.
    """
    status = service.update_status
    tasks = (task for slot in slots for task in slot.tasks)
    if status is None or not (is_in_progress(status) or fails_completed_update(service, tasks)):
        return service
    failures = _new_failures(service, status, slots)
    config = policy_in_force(service)
    failed = status.failed_slots
    for task in failures:
        failed += (FailedSlot(place=str(task.place), at=failed_at(task)),)
        is_too_much = len(failed) / max(status.outdated_slots, 1) > config.max_failure_ratio
        if is_too_much and config.failure_action != "continue":
            status = replace(status, completed_at=Timestamp(0))
            return _paused_or_rolled_back(state, service, status, task, now)
    return replace(service, update_status=replace(status, failed_slots=failed))


def fails_completed_update(service: Service, tasks: Iterable[Task]) -> bool:
    """Whether one of the tasks of a completed update has failed while it was still monitored."""
    status = service.update_status
    if status is None or status.state != "completed":
        return False
    own = (task for task in tasks if status.since <= task.meta.created_at <= status.completed_at)
    return any(failed_after_early_check(service, task) for task in own)


def failed_after_early_check(service: Service, task: Task) -> bool:
    """Whether a task counted as running ahead of the engine's check, and then failed too soon."""
    was_early = task.status.is_unconfirmed or task.status.head_start_ns > 0
    return was_early and _failed_while_monitored(task, monitor_ns(policy_in_force(service)))


def failed_at(task: Task) -> Timestamp:
    """Return when a task turned unhealthy, or else when it ended."""
    return task.health_changed_at if task.status.failed_check else task.status.timestamp


def _new_failures(service: Service, status: UpdateStatus, slots: Iterable[Slot]) -> list[Task]:
    """Return the first failed task of each slot without earlier failures."""
    known = {slot.place for slot in status.failed_slots}
    longest_ns = monitor_ns(policy_in_force(service))
    found = []
    for slot in slots:
        if str(slot.key) in known:
            continue
        tasks = [task for task in slot.tasks if _is_of_update(task, service, status)]
        failed = [task for task in tasks if _failed_while_monitored(task, longest_ns)]
        found += failed[:1] or _failed_to_listen(tasks)
    return found


def _failed_to_listen(tasks: list[Task]) -> list[Task]:
    """Return a slot's last task that ended before it listened, if no other is to be waited for."""
    ended = [task for task in tasks if task.status.port_wait_ns and ended_by_itself(task)]
    if not ended:
        return []
    last = ended[-1]
    has_successor = restart_after_end(last, tasks, last.status.timestamp) is not None
    return [] if has_successor and len(ended) < MOST_CRASHES else [last]


def _is_of_update(task: Task, service: Service, status: UpdateStatus) -> bool:
    """Whether a task has the current spec, and was created while the update was in progress."""
    created_at = task.meta.created_at
    is_after_completion = 0 < status.completed_at < created_at
    is_during_update = created_at >= status.since and not is_after_completion
    return task.spec_version == service.spec_version and is_during_update


def ended_for_good(task: Task) -> bool:
    """Whether the task completed and its restart policy does not replace it."""
    is_complete = task.status.state is TaskState.COMPLETE
    return is_complete and policy_of(task).condition in {"none", "on-failure"}


def _failed_while_monitored(task: Task, longest_ns: DurationNs) -> bool:
    status = task.status
    has_crashed = ended_by_itself(task) and not ended_for_good(task)
    if not has_crashed and status.failed_check is None:
        return False
    if status.is_unconfirmed:
        return True
    if not task.running_since:
        return status.port_wait_ns <= status.head_start_ns + longest_ns
    return failed_at(task) <= after(task.running_since, status.head_start_ns + longest_ns)


def _paused_or_rolled_back(
    state: ClusterState, service: Service, status: UpdateStatus, failed_task: Task, now: Timestamp
) -> Service:
    because = f"{DUE_TO_TASK} {failed_task.id}"
    rolls_back = status.state == "rollback_started"
    may_roll_back = policy_in_force(service).failure_action == "rollback"
    before = service.previous_spec if may_roll_back and not rolls_back else None
    obstacle = _rollback_obstacle(state, before, now) if before is not None else ""
    if before is None or obstacle:
        what = ROLLBACK_PAUSED if rolls_back and may_roll_back else UPDATE_PAUSED
        reason = f", not rolled back as {obstacle}," if obstacle else ""
        paused = replace(
            status,
            state="rollback_paused" if rolls_back else "paused",
            message=f"{what}{reason} {because}",
            failed_slots=(),
            failed_task_id=failed_task.id,
            obstacle=obstacle,
        )
        return replace(service, update_status=paused)
    back = replace(
        status,
        state="rollback_started",
        message=f"{UPDATE_ROLLED_BACK} {because}",
        since=now,
        outdated_slots=0,
        failed_slots=(),
        failed_task_id=failed_task.id,
        unreported_error=failed_task.status.error or "a task has ended",
    )
    return replace(
        service,
        spec=before,
        previous_spec=None,
        registry_auth=service.login_for(before, service.previous_registry_auth),
        previous_registry_auth=None,
        spec_version=state.revision + 1,  # of the step that stores it
        update_status=back,
    )


def _rollback_obstacle(state: ClusterState, spec: ServiceSpec, now: Timestamp) -> str:
    """Return why a service cannot return to its previous spec, "" if it can."""
    template = spec.task_template
    container = template.container_spec
    for secret in container.secrets if container else ():
        if state.secret(SecretId(secret.secret_id)) is None:
            return f"secret {secret.secret_name} {_REMOVED}"
    for config in container.configs if container else ():
        if state.config(ConfigId(config.config_id)) is None:
            return f"config {config.config_name} {_REMOVED}"
    for network in template.networks:
        is_predefined = network.target in PREDEFINED_NETWORKS
        if not is_predefined and state.network(NetworkId(network.target)) is None:
            return f"network {network.target} {_REMOVED}"
    try:
        Transaction(state, now).admit(spec, None)
    except ClusterError as error:
        return f"its previous spec is refused ({error})"
    return ""
