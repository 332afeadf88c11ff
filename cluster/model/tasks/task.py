"""Tasks: attempts to run a service's container on one node, and their status.

A task is never restarted: the orchestrator replaces it. `task_state` has the transitions.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple, Self

import msgspec
from msgspec.structs import replace

from cluster.model.ids import NodeId, ServiceId, TaskId
from cluster.model.images.registry_login import RegistryAuth
from cluster.model.meta import Meta
from cluster.model.services.container import Driver
from cluster.model.services.endpoint import EndpointSpec, NetworkAttachment, PortConfig, VirtualIp
from cluster.model.services.resources import GenericResource
from cluster.model.services.service import ModeName, ServiceMode, ServiceSpec, TaskSpec
from cluster.model.spec_struct import Labels, ObjectStruct
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import Timestamp
from stack.engine_api.task_reasons import TaskReason

_ID_CHARACTERS_IN_NAME: Final = 12  # of a one-off task; as many as lists show of an ID

ONE_OFF: Final = "run"
"""What a node reports if it accepts one-off tasks."""


class ContainerStatus(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The engine's state of the task's container; `hostname` is the container's own."""

    container_id: str = ""
    pid: int = 0
    exit_code: int = 0
    hostname: str = ""


class UnsafeDatabase(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A mounted SQLite file whose log is not kept with it; `volume` is "" for a host's file."""

    volume: str = ""
    problem: str = ""
    remedy: str = ""

    def __str__(self) -> str:
        return f"{self.problem}: {self.remedy}"


class FailedCheck(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Says that a container is unhealthy, and that its node leaves it running."""

    lead_ns: int = 0  # from the start of the first failed check until this report
    has_data: bool = False  # the container writes to storage that outlives it
    is_slow: bool = False  # the check has run out of time
    is_broken: bool = False  # the check cannot run at all, so waiting for it does not help


class Checks(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Tells a node how to check a task of a compose file; see `cluster.dispatcher.task_checks`."""

    ports: tuple[int, ...] = ()  # to which the service's domains lead
    awaited_ports: tuple[int, ...] = ()  # the task is starting until these are open
    is_backend: bool = False  # it has no domain, and `ports` are those that it has had open
    may_recover: bool = False  # the leader decides whether it is replaced when it turns unhealthy

    @property
    def has_ports(self) -> bool:
        """Whether the node is to look at the task's ports."""
        return self.is_backend or bool(self.ports)


class TaskError(NamedTuple):
    """Why a task does not work; `TaskStatus` stores the members, and `explanations` words them."""

    reason: TaskReason = ""
    text: str = ""  # in Docker's words, where Docker has this error
    detail: str = ""  # the cause without those words, if the explanation is not the text itself
    remedy: str = ""  # replaces the usual advice for the reason
    failover_after_s: int = 0  # the remedy is applied automatically once a node is down so long


NO_ERROR: Final = TaskError()


class TaskStatus(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The last observed status of a task; `task_state.TRANSITIONS` names the writers."""

    state: TaskState = TaskState.NEW
    timestamp: Timestamp = Timestamp(0)
    message: str = ""
    error: str = ""  # only to be shown; this and the next four are a `TaskError`
    reason: TaskReason = ""
    detail: str = ""
    remedy: str = ""
    failover_after_s: int = 0
    container: ContainerStatus | None = None
    ports: tuple[PortConfig, ...] = ()  # host-mode ports as bound by the engine
    is_unhealthy: bool = False  # its health check failed; it is being stopped
    is_unconfirmed: bool = False  # an early health check has passed, but none of the engine's
    head_start_ns: int = 0  # from the early check until the engine's passed
    awaits_dump: bool = False  # it is starting, and its data is still to be read from a dump
    awaits_health: bool = False  # it is starting, and its container runs with all its data
    hooks_done: int = 0  # of `Task.steps` and then `post_start`, those that have succeeded
    warnings: tuple[str, ...] = ()  # of its node, such as an edited file that was not applied
    incomplete_data: Mapping[str, str] = {}  # by volume or path: a database's interrupted start
    unsafe_databases: tuple[UnsafeDatabase, ...] = ()  # while its container runs
    failed_check: FailedCheck | None = None  # `error` has the check's output
    open_ports: tuple[int, ...] = ()  # those of `Checks.ports` that accept connections
    closed_ports: tuple[int, ...] = ()  # those that do not; `error` says why
    busy_ports: tuple[
        int, ...
    ] = ()  # those of the closed ones that listen, and have no free worker
    runs_init_scripts: bool = False  # as a new database does that has no health check
    port_wait_ns: int = 0  # how long it had waited only for its ports, if it has ended meanwhile
    killed_after_ns: int = 0  # its grace period, if its container had to be killed after that

    @property
    def all_warnings(self) -> list[str]:
        """Its warnings, and one for each database that can lose rows."""
        return [*self.warnings, *map(str, self.unsafe_databases)]

    def with_error(self, error: TaskError) -> Self:
        """Return the status with another error, or with `NO_ERROR`."""
        return replace(
            self,
            error=error.text,
            reason=error.reason,
            detail=error.detail,
            remedy=error.remedy,
            failover_after_s=error.failover_after_s,
        )

    def has_closed(self, port: int) -> bool:
        """Whether the task runs, and nothing listens on a port that it should serve."""
        is_running = self.state is TaskState.RUNNING
        return is_running and port in self.closed_ports and port not in self.busy_ports

    @property
    def awaits_ports(self) -> bool:
        """Whether the task is starting only because one of `Checks.awaited_ports` is closed."""
        is_starting = self.state is TaskState.STARTING
        return is_starting and bool(self.closed_ports) and self.failed_check is None


class Stay(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Keeps the task of a removed service running while its removed `dependents` still stop.

    The service's names and virtual IPs stay with the task.
    """

    dependents: tuple[ServiceId, ...] = ()
    virtual_ips: tuple[VirtualIp, ...] = ()


class StopTimeout(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Replaces the stop grace period of a task that is told to stop before `until`."""

    grace_ns: int = 0
    until: Timestamp = Timestamp(0)


class OneOff(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Marks a task of ``stack run``. It has no stored service, so nothing replaces it."""

    mode: ServiceMode | None = None  # of the service whose storage it uses; else that of one task
    auth: RegistryAuth | None = None
    made: tuple[str, ...] = ()  # IDs of networks, secrets and configs that are removed with it
    is_detached: bool = False
    ends_with_stack: bool = False  # its stack had services when it was created
    is_sole_writer: bool = False  # it runs the server of a service whose data takes one writer
    shares_storage: bool = msgspec.field(default=False, name="shares_paths")  # of that service
    has_service: bool = False  # that service was deployed when the task was created
    name: str = ""  # of the task and its container, if the user has chosen one
    stands_in_for: ServiceId = ServiceId("")  # the stopped service whose published ports it serves


class Naming(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """What the leader knows about a replica's host name; see `cluster.locality.host_names`."""

    last_name: str = ""
    own_targets: tuple[str, ...] = ()  # of the mounts for data that no other service has
    is_only_replica: bool = False


class Task(ObjectStruct, frozen=True, kw_only=True, gc=False, tag="task", tag_field="kind"):
    """One attempt to run a service's container on one node.

    Writers: `desired_state`, `start_after` the orchestrator; `node_id` the scheduler (the
    orchestrator for global services); `assigned_generic_resources` the scheduler; `is_moving` the
    rebalancer; `is_restarted` the API and `unhealthy_tasks`; `stay` and `stop_timeout` the API;
    `status`, `running_since` and `health_changed_at` as in `task_state.TRANSITIONS`; `networks` the
    allocator, once, and `default_log_driver` with it; the rest is fixed when the task is made. The
    scheduler also shuts down former writers of storage, and `anonymous_targets` follow those of the
    service.
    """

    id: TaskId
    meta: Meta
    service_id: ServiceId
    service_name: str
    service_labels: Labels = {}
    slot: int = 0  # from 1, of a replicated job from 0; 0 for global services and jobs
    node_id: NodeId = NodeId("")
    spec: TaskSpec
    spec_version: int = 0  # Service.spec_version this task was made from
    endpoint_spec: EndpointSpec | None = None
    desired_state: TaskState = TaskState.RUNNING
    status: TaskStatus = TaskStatus()
    start_after: Timestamp = Timestamp(0)  # when READY may become RUNNING
    restarts: int = 0  # consecutive failures in this slot with this spec version
    running_since: Timestamp = Timestamp(0)  # when it was first reported as running; 0 if never
    mode: ModeName = "replicated"  # of its service; it never changes
    job_iteration: int = 0  # Service.job_iteration this task was made for
    is_moving: bool = False  # the rebalancer is replacing it
    is_restarted: bool = False  # a user wants a new task in its place, or it stays unhealthy
    assigned_generic_resources: tuple[GenericResource, ...] = ()  # of its node
    networks: tuple[NetworkAttachment, ...] = ()  # its addresses, released when it ends
    default_log_driver: Driver | None = None  # of the cluster, if its spec has none
    steps: tuple[int, ...] = ()  # the numbers, from 0, of the `pre_start` steps that it runs
    stay: Stay | None = None  # applies only while the task is wanted
    one_off: OneOff | None = None
    anonymous_targets: tuple[str, ...] = ()  # where its slot has data in anonymous volumes
    stop_timeout: StopTimeout | None = None
    naming: Naming | None = None  # only in a task that is sent to its node
    checks: Checks | None = None  # the same; without them, the node acts as in Docker Swarm
    is_proven: bool = False  # it follows a task of the same spec that has run: it is no new release
    health_changed_at: Timestamp = Timestamp(0)  # when `status.failed_check` came or went

    @property
    def is_of_job(self) -> bool:
        """Whether the task belongs to a job."""
        return self.mode in {"replicated-job", "global-job"}

    @property
    def place(self) -> int | NodeId:
        """The slot number, or the node for a global service: there is one running task for each."""
        if self.mode == "replicated-job":
            return self.slot
        return self.slot or self.node_id

    @property
    def name(self) -> str:
        """Name of the task, and of its container without the ID: ``web.1`` or ``web.<node id>``."""
        if self.one_off:
            generated = f"{self.service_name}-run-{self.id[:_ID_CHARACTERS_IN_NAME]}"
            return self.one_off.name or generated
        return f"{self.service_name}.{self.slot or self.node_id}"

    @property
    def service_spec(self) -> ServiceSpec:
        """What the task has of its service's spec; a one-off task has no other record of it."""
        return ServiceSpec(
            name=self.service_name,
            labels=self.service_labels or {},
            task_template=self.spec,
            endpoint_spec=self.endpoint_spec,
        )

    @property
    def container_name(self) -> str:
        """Name of the task's container, as Docker Swarm names it."""
        return self.name if self.one_off else f"{self.name}.{self.id}"

    @property
    def used_networks(self) -> tuple[NetworkAttachment, ...]:
        """Its attachments with the addresses that it uses now, which may be those of its steps."""
        if self.steps and self.status.state < TaskState.READY:
            return tuple(attachment.for_steps() for attachment in self.networks)
        return self.networks

    @property
    def is_wanted(self) -> bool:
        """Whether the desired state of the task is to run, now or soon."""
        return self.desired_state <= TaskState.COMPLETE

    @property
    def is_serving(self) -> bool:
        """Whether it may get connections: it is running, and not being stopped."""
        is_running = self.status.state is TaskState.RUNNING
        return is_running and self.is_wanted and not self.status.is_unhealthy

    @property
    def is_healthy(self) -> bool:
        """Whether it is serving, passes its health check, and answers on its domains' ports."""
        status = self.status
        return self.is_serving and status.failed_check is None and not status.closed_ports

    def answers_on(self, port: int) -> bool:
        """Whether it is serving, passes its health check, and that port is not known as closed."""
        status = self.status
        return self.is_serving and status.failed_check is None and port not in status.closed_ports

    @property
    def is_active(self) -> bool:
        """Whether the task should run and has not ended."""
        return self.is_wanted and not self.status.state.is_terminal

    @property
    def valid_stop_timeout(self) -> StopTimeout | None:
        """The task's `stop_timeout`, if the order to stop has come in time."""
        timeout = self.stop_timeout
        if timeout is None or self.is_wanted or self.meta.updated_at > timeout.until:
            return None
        return timeout

    @property
    def stop_grace_ns(self) -> int:
        """How long its container may take to stop."""
        timeout = self.valid_stop_timeout
        return self.spec.stop_grace_ns if timeout is None else timeout.grace_ns

    def observed(self, status: TaskStatus) -> Task:
        """Return the task with a new status from its node."""
        since = self.running_since
        if not since and status.state is TaskState.RUNNING:
            since = status.timestamp
        return replace(self, status=status, running_since=since)


def creation_order(task: Task) -> tuple[Timestamp, str]:
    """Return the key that sorts tasks from the oldest to the newest."""
    return task.meta.created_at, task.id
