"""Decides which services the cluster runs on a schedule, and describes such a service as a job.

The reconcilers of the four modes leave these services to `cluster.features.cron`.
"""

from msgspec.structs import replace

from cluster.model.services.service import (
    GlobalJobMode,
    ReplicatedJobMode,
    Service,
    ServiceMode,
    ServiceSpec,
)
from cluster.model.services.timetable import Run, Schedule, schedule_of
from cluster.model.stack import stack_of
from cluster.model.units import Timestamp
from cluster.rules.schedules import label_problem
from cluster.store.state import ClusterState


def is_scheduled(state: ClusterState, service: Service) -> bool:
    """Whether a service has a timetable, or is about to get one."""
    return service.timetable is not None or schedule_to_follow(state, service.spec) is not None


def schedule_to_follow(state: ClusterState, spec: ServiceSpec) -> Schedule | None:
    """Return the schedule of a service, unless it is unusable or left to swarm-cronjob."""
    schedule = schedule_of(spec.labels)
    if schedule is None or schedule.is_own:
        return schedule
    return None if label_problem(spec) or has_swarm_cronjob(state, spec) else schedule


def has_swarm_cronjob(state: ClusterState, spec: ServiceSpec) -> bool:
    """Whether the real swarm-cronjob is there to start a service.

    The holder of a deploy token must not stop the jobs of other stacks by giving an image that
    name. So a swarm-cronjob in a token's stack counts for other stacks only if it has a bind mount,
    such as that of the engine's socket.
    """
    for other in state.services.find("swarm-cronjob", ""):
        if not other.spec.replicas:
            continue
        stack = stack_of(other.spec.labels)
        container = other.spec.task_template.container_spec
        has_bind = container is not None and any(mount.type == "bind" for mount in container.mounts)
        if stack == stack_of(spec.labels) or has_bind:
            return True
        is_of_token = any(not token.is_read_only and token.covers(stack) for token in state.tokens)
        if not is_of_token:
            return True
    return False


def tasks_of_run(spec: ServiceSpec) -> int:
    """Return how many tasks a run has, 1 for a global service; 0 pauses the schedule."""
    schedule = schedule_of(spec.labels)
    if spec.mode_name == "replicated" and schedule is not None and schedule.replicas:
        return schedule.replicas
    return spec.total_completions if spec.is_job else spec.replicas


def as_job(service: Service) -> Service:
    """Return the job whose present iteration is the service's last run; it is never stored."""
    if service.spec.is_job:
        return service
    count = max(1, tasks_of_run(service.spec))
    mode = (
        ServiceMode(global_job=GlobalJobMode())
        if service.spec.is_global
        else ServiceMode(replicated_job=ReplicatedJobMode(max_concurrent=count))
    )
    return replace(service, spec=replace(service.spec, mode=mode))


def with_new_run(service: Service, due_at: Timestamp, now: Timestamp, *, by_hand: bool) -> Service:
    """Return a scheduled service with a run that has begun; `schedules` makes its tasks."""
    assert service.timetable is not None
    number = service.job_iteration + 1
    run = Run(due_at=due_at, outcome="running", number=number, began_at=now, is_manual=by_hand)
    timetable = service.timetable.with_run(run)
    return replace(service, timetable=timetable, job_iteration=number, job_began_at=now)
