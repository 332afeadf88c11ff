"""Services: the specs of users, and the state of updates.

Specs have the members of the Docker Engine API. The orchestrator makes tasks from them
(`cluster.model.tasks.task`).
"""

from collections.abc import Iterable, Mapping
from typing import Final, Literal

import msgspec

from cluster.model.ids import NodeId, ServiceId, TaskId
from cluster.model.images.image_origin import registry_host
from cluster.model.images.registry_login import RegistryAuth
from cluster.model.meta import Meta
from cluster.model.placement import Placement
from cluster.model.services.container import ContainerSpec, Driver
from cluster.model.services.endpoint import EndpointSpec, PortConfig, ServiceEndpoint
from cluster.model.services.resources import ResourceRequirements
from cluster.model.services.timetable import Timetable
from cluster.model.spec_struct import Labels, ObjectStruct, SpecStruct, always
from cluster.model.units import SECOND_NS, DurationNs, Timestamp, Uint64
from stack.engine_api.extensions import (
    ContainerExtensions,
    Extensions,
    ExtensionStruct,
    Hook,
    PortExtensions,
    PreStartStep,
    PullPolicy,
)
from stack.engine_api.well_known import INTERIM_STOP_LABEL, STOPPED_CONSTRAINT, STOPPED_LABEL


class TaskExtensions(ExtensionStruct, frozen=True, kw_only=True, gc=False):
    """The settings of a task that the Engine API has no member for.

    They come from the service's extension label, which holds such settings as JSON
    (`stack.engine_api.extensions.Extensions`). The task has them as typed members, so that agents
    do not parse the label, and a changed setting replaces tasks. `addresses` are the task's fixed
    addresses by network name, for the allocator; the agent applies all others.
    """

    container: ContainerExtensions = ContainerExtensions()
    ports: tuple[PortExtensions, ...] = ()
    pull_policy: PullPolicy = ""
    addresses: Mapping[str, str] = {}
    post_start: tuple[Hook, ...] = ()
    pre_start: tuple[PreStartStep, ...] = ()
    pre_stop: tuple[Hook, ...] = ()
    has_http: bool = False  # the reverse proxy reaches it, in the ingress network


RestartCondition = Literal["none", "on-failure", "any"]
UpdateOrder = Literal["stop-first", "start-first"]
FailureAction = Literal["pause", "continue", "rollback"]

DEFAULT_RESTART_DELAY_NS = 5 * SECOND_NS
DEFAULT_MONITOR_NS = 5 * SECOND_NS
DEFAULT_STOP_GRACE_PERIOD_NS = 10 * SECOND_NS
_STOPPED_DIGITS: Final = 3  # the label is unchecked, and each slot costs work


class RestartPolicy(SpecStruct, frozen=True, kw_only=True, gc=False):
    """The policy for replacing tasks that have ended.

    Defaults: any condition, 5 s delay, no limit of attempts, no window.
    """

    condition: RestartCondition | Literal[""] = ""
    delay: DurationNs | None = None
    max_attempts: Uint64 | None = None
    window: DurationNs | None = None


class UpdateConfig(SpecStruct, frozen=True, kw_only=True, gc=False):
    """The policy for updates and rollbacks; `parallelism` 0 replaces all tasks at once."""

    parallelism: Uint64 = always(0)
    delay: DurationNs = 0
    failure_action: FailureAction | Literal[""] = ""
    monitor: DurationNs = 0
    max_failure_ratio: float = always(0.0)
    order: UpdateOrder | Literal[""] = ""


ONE_AT_A_TIME = UpdateConfig(parallelism=1)
"""The default for services without an update config."""


EXTENSIONS_MEMBER: Final = "StackyardExtensions"


class NetworkAttachmentConfig(SpecStruct, frozen=True, kw_only=True, gc=False):
    """A network that tasks join; in a stored spec `target` is the network's ID."""

    target: str = ""
    aliases: tuple[str, ...] = ()
    driver_opts: Mapping[str, str] | None = None


class TaskSpec(SpecStruct, frozen=True, kw_only=True, gc=False):
    """The template of a service's tasks; a change of the counter `force_update` replaces them.

    `extensions` is not a member of the Engine API. The API's commands always set it from the
    service's extension label, and the API never shows it.
    """

    container_spec: ContainerSpec | None = None
    resources: ResourceRequirements | None = None
    restart_policy: RestartPolicy | None = None
    placement: Placement | None = None
    networks: tuple[NetworkAttachmentConfig, ...] = ()
    log_driver: Driver | None = None
    force_update: Uint64 = always(0)
    runtime: str = ""
    extensions: TaskExtensions | None = msgspec.field(default=None, name=EXTENSIONS_MEMBER)

    @property
    def container(self) -> ContainerSpec:
        """The spec of its container, an empty one if it has none."""
        return self.container_spec or ContainerSpec()

    @property
    def stop_grace_ns(self) -> int:
        """How long its container may take to stop."""
        grace_ns = self.container.stop_grace_period
        return DEFAULT_STOP_GRACE_PERIOD_NS if grace_ns is None else grace_ns


class ReplicatedMode(SpecStruct, frozen=True, kw_only=True, gc=False):
    """A number of equal tasks; absent means 1."""

    replicas: Uint64 | None = None


class GlobalMode(SpecStruct, frozen=True, kw_only=True, gc=False):
    """One task on every suitable node."""


class ReplicatedJobMode(SpecStruct, frozen=True, kw_only=True, gc=False):
    """A number of tasks that each run to completion; the defaults are 1 and `max_concurrent`."""

    max_concurrent: int | None = None
    total_completions: int | None = None


class GlobalJobMode(SpecStruct, frozen=True, kw_only=True, gc=False):
    """One task on every suitable node, each of which runs to completion once."""


ModeName = Literal["replicated", "global", "replicated-job", "global-job"]
"""The modes as they are named in filters of the API."""


class ServiceMode(SpecStruct, frozen=True, kw_only=True, gc=False):
    """Exactly one member is set in a stored spec."""

    replicated: ReplicatedMode | None = None
    global_: GlobalMode | None = msgspec.field(default=None, name="Global")
    replicated_job: ReplicatedJobMode | None = None
    global_job: GlobalJobMode | None = None

    @property
    def name(self) -> ModeName:
        """The name of the member that is set; replicated if none is."""
        if self.global_ is not None:
            return "global"
        if self.replicated_job is not None:
            return "replicated-job"
        return "replicated" if self.global_job is None else "global-job"


class ServiceSpec(SpecStruct, frozen=True, kw_only=True, gc=False):
    """The spec of a service, with the members of the Docker Engine API.

    `networks` repeats the networks of the task template for old clients, which set them here and
    expect them back. Nothing else reads them.
    """

    name: str = ""
    labels: Labels = always({})
    task_template: TaskSpec = always(TaskSpec())
    mode: ServiceMode | None = None
    networks: tuple[NetworkAttachmentConfig, ...] = ()
    update_config: UpdateConfig | None = None
    rollback_config: UpdateConfig | None = None
    endpoint_spec: EndpointSpec | None = None

    @property
    def replicas(self) -> int:
        """The desired number of tasks of a replicated service."""
        mode = self.mode
        if mode is None or mode.replicated is None or mode.replicated.replicas is None:
            return 1
        return mode.replicated.replicas

    @property
    def replicas_when_started(self) -> int:
        """The number of replicas, or the one from before ``stack stop``."""
        former = self.labels.get(STOPPED_LABEL, "")
        if self.replicas or not former.isdecimal() or len(former) > _STOPPED_DIGITS:
            return self.replicas
        return int(former)

    @property
    def has_one_replica(self) -> bool:
        """Whether it is a replicated service with at most one replica, also once it is started."""
        return self.mode_name == "replicated" and self.replicas_when_started <= 1

    @property
    def is_stopped(self) -> bool:
        """Whether it has no replicas, or ``stack stop`` keeps it away from all nodes."""
        placement = self.task_template.placement or Placement()
        return not self.replicas or STOPPED_CONSTRAINT in placement.constraints

    @property
    def ports(self) -> tuple[PortConfig, ...]:
        """The ports that it asks for."""
        return self.endpoint_spec.ports if self.endpoint_spec else ()

    @property
    def mode_name(self) -> ModeName:
        """The service's mode."""
        return "replicated" if self.mode is None else self.mode.name

    @property
    def is_global(self) -> bool:
        """Whether every suitable node runs one task."""
        return self.mode_name in {"global", "global-job"}

    @property
    def image(self) -> str:
        """The image of its containers, "" if it has none."""
        return (self.task_template.container_spec or ContainerSpec()).image

    @property
    def is_job(self) -> bool:
        """Whether its tasks run to completion and are not replaced then."""
        return self.mode_name in {"replicated-job", "global-job"}

    @property
    def max_concurrent(self) -> int:
        """How many tasks of a replicated job may run at once."""
        job = self.mode.replicated_job if self.mode else None
        return 1 if job is None or job.max_concurrent is None else job.max_concurrent

    @property
    def total_completions(self) -> int:
        """How many tasks of a replicated job must complete."""
        job = self.mode.replicated_job if self.mode else None
        if job is None or job.total_completions is None:
            return self.max_concurrent
        return job.total_completions


UpdateState = Literal[
    "updating", "paused", "completed", "rollback_started", "rollback_paused", "rollback_completed"
]


class FailedSlot(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A slot whose new task failed within the monitor period; it counts once per update."""

    place: str  # a slot number, or the ID of a node
    at: Timestamp


class UpdateStatus(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The progress of a rolling update or rollback.

    The API shows the first four members. A new leader needs the others to continue: when the update
    or rollback began, how many slots were outdated then, and which failures were tolerated.

    `unreported_error` is that of the task that has caused an automatic rollback. It is kept until a
    command has reported the rollback, or the service or its stack is deployed again.
    """

    state: UpdateState
    started_at: Timestamp = Timestamp(0)
    completed_at: Timestamp = Timestamp(0)
    message: str = ""
    since: Timestamp = Timestamp(0)
    outdated_slots: int = 0  # 0 until they have been counted
    failed_slots: tuple[FailedSlot, ...] = ()
    unreported_error: str = ""
    failed_task_id: TaskId = TaskId("")  # the task for which it was paused or rolled back
    obstacle: str = ""  # why it was paused, although it was to be rolled back

    @property
    def is_automatic_rollback(self) -> bool:
        """Whether a failure has turned an update into a rollback; a requested one begins anew."""
        is_later = self.since > self.started_at or bool(self.unreported_error)
        return self.state.startswith("rollback") and is_later

    @property
    def has_failed_unreported(self) -> bool:
        """Whether an automatic rollback has completed, and no command has reported that."""
        return bool(self.unreported_error) and self.state == "rollback_completed"


class FailingRoutes(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The domains, with their paths, whose requests mostly fail under one spec of a service."""

    addresses: tuple[str, ...]
    spec_version: int


class RedirectLoops(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The domains, with their paths, that redirect to themselves while certain tasks serve."""

    addresses: tuple[str, ...]
    served_by: str  # see `cluster.store.service_domains.served_by`


class Service(ObjectStruct, frozen=True, kw_only=True, gc=False, tag="service", tag_field="kind"):
    """A service in the cluster.

    Writers: `spec`, `previous_spec`, `spec_version` the API's commands, and the rolling update
    when it rolls back; `update_status` the rolling update, and the commands that begin or
    acknowledge a rollback;
    `job_iteration` and `job_began_at` the commands; the credentials the writer of the
    spec they belong to; `endpoint` the commands for ports, the allocator for addresses; `timetable`
    the commands and the reconciler of schedules, which also counts the iterations of such a
    service; `follows_storage` the transaction that stores a spec; `shares_storage` that transaction
    and `cluster.locality.replicas`;
    `anonymous_targets` that transaction and `cluster.locality.anonymous`; `nodes_with_paths` a
    deployment; `host_names` that transaction and `cluster.locality.host_names`; `failing_routes`
    and `redirect_loops` the reverse proxy; `has_default_backups` the commands; `skipped_version`
    the rollouts.
    """

    id: ServiceId
    meta: Meta
    spec: ServiceSpec
    spec_version: int  # store revision of the last change of the spec
    previous_spec: ServiceSpec | None = None
    update_status: UpdateStatus | None = None
    job_iteration: int = 0  # how many times a job was changed and restarted
    job_began_at: Timestamp = Timestamp(0)  # when a job was last started; 0 for other services
    registry_auth: RegistryAuth | None = None  # as last sent by a client
    previous_registry_auth: RegistryAuth | None = None  # those of `previous_spec`
    endpoint: ServiceEndpoint = ServiceEndpoint()
    timetable: Timetable | None = None  # while the cluster follows its schedule
    follows_storage: bool = False  # False for a spec of a release that knew only named volumes
    # Its replicas use one copy of each volume and path; see `cluster.locality.replicas`.
    shares_storage: bool = msgspec.field(default=False, name="shares_paths")
    anonymous_targets: Mapping[int, tuple[str, ...]] = {}  # of the volumes with data, by slot
    nodes_with_paths: tuple[NodeId, ...] = ()  # that had its absolute paths, if not all nodes did
    host_names: Mapping[str, str] = {}  # that replicas have inherited, by `Task.place`
    failing_routes: FailingRoutes | None = None
    redirect_loops: RedirectLoops | None = None
    # False while its files may say ``backups: 0``, of which releases before 0.8.0 stored nothing.
    has_default_backups: bool = False
    skipped_version: int = 0  # the `spec_version` of a job that a rollback has not run again

    @property
    def ends_by_itself(self) -> bool:
        """Whether it is a job or has a schedule, so that its tasks are not meant to last."""
        return self.spec.is_job or self.timetable is not None

    @property
    def is_skipped(self) -> bool:
        """Whether it is a job that counts as completed without a task, until its spec changes."""
        return 0 < self.skipped_version == self.spec_version

    @property
    def failing_addresses(self) -> tuple[str, ...]:
        """The addresses in `failing_routes`, unless the spec has changed since."""
        failing = self.failing_routes
        return failing.addresses if failing and failing.spec_version == self.spec_version else ()

    @property
    def lasting_spec(self) -> ServiceSpec:
        """The spec for later rollbacks: the present one, or the one from before an interim stop."""
        spec = self.spec
        is_interim = INTERIM_STOP_LABEL in spec.labels and (spec.is_stopped or spec.is_job)
        return self.previous_spec if is_interim and self.previous_spec is not None else spec

    def login_for(self, spec: ServiceSpec, former: RegistryAuth | None) -> RegistryAuth | None:
        """Return the registry login for a rollback to `spec`.

        The current login is preferred if the registry is the same, as the `former` login may have
        expired.
        """
        is_same = registry_host(spec.image) == registry_host(self.spec.image)
        return (self.registry_auth if is_same else None) or former


def task_extensions(
    extensions: Extensions, published: Iterable[PortConfig]
) -> TaskExtensions | None:
    """Return the settings for the tasks of a service with these ports, None if there are none."""
    on_node = {numbers_of(port) for port in published if port.publish_mode == "host"}
    part = TaskExtensions(
        container=extensions.container,
        ports=tuple(one for one in extensions.ports if numbers_of(one) in on_node),
        pull_policy=extensions.pull_policy,
        addresses={n: s.ipv4_address for n, s in extensions.networks.items() if s.ipv4_address},
        post_start=extensions.post_start,
        pre_start=extensions.pre_start,
        pre_stop=extensions.pre_stop,
        has_http=bool(extensions.http),
    )
    return None if part == TaskExtensions() else part


def numbers_of(port: PortConfig | PortExtensions) -> tuple[int, int, str]:
    """Return target port, published port and protocol, which match a port to its settings."""
    if isinstance(port, PortConfig):
        return port.target_port, port.published_port, port.protocol or "tcp"
    return port.target, port.published, port.protocol
