"""The types of a loaded compose project, with every short form, variable and default resolved.

Members are named like the keys that they are read from; see `Reader.read`. Durations are in
nanoseconds, sizes in bytes, and CPUs in billionths. None means that the file does not set a value,
so the cluster's default applies.
"""

from collections.abc import Mapping

import msgspec

from stack.compose.tree import Mark
from stack.engine_api.backup_policy import BackupPolicy
from stack.engine_api.extensions import (
    ContainerExtensions,
    Dependency,
    Hook,
    HttpRoute,
    NetworkExtensions,
)


class _Part(msgspec.Struct, frozen=True, kw_only=True):
    """Base of all parts of the model."""


class _ApiPart(_Part, frozen=True, kw_only=True, rename="pascal", omit_defaults=True):
    """Base of parts that the Engine API has too: msgspec encodes them as it wants them."""


class Healthcheck(_ApiPart, frozen=True, kw_only=True):
    """How to find out whether a container is healthy; `test` ("NONE",) switches it off."""

    test: tuple[str, ...] = ()
    interval: int = 0
    timeout: int = 0
    start_period: int = 0
    start_interval: int = 0
    retries: int = 0


class Port(_Part, frozen=True, kw_only=True):
    """A published port; `published` 0 lets the engine choose.

    With `published_end`, a cluster publishes all ports from `published` to `published_end`, whereas
    Compose on one machine chooses one of them.
    """

    target: int
    published: int = 0
    published_end: int = 0
    protocol: str = "tcp"
    mode: str = "ingress"
    name: str = ""
    host_ip: str = ""  # "" means all addresses
    hide_client: bool = False  # x-hide-client: servers see the node where a client came in
    allow: tuple[str, ...] = ()  # x-allow: the only sources that reach it; () means all


class ProjectPath(_Part, frozen=True, kw_only=True):
    """A path of the project that is mounted, with the keys of ``x-stack`` at the mount."""

    source: str  # absolute, on this machine
    mark: Mark
    key: str  # such as "services.web.volumes[0]"
    is_relative: bool = True  # else it is an absolute path that lies in the project's directory
    home: str = ""  # the user's home directory, if the path was written as ~/NAME
    is_on_hosts: bool | None = None  # host_path
    must_exist: bool = False  # create_host_path is false
    role: str = ""  # `role` and `policy` are those of a `Volume`
    policy: BackupPolicy = BackupPolicy()
    policy_members: frozenset[str] = frozenset()


class Mount(_Part, frozen=True, kw_only=True):
    """A mount; `source` is a volume's key in the file, an absolute path, or "" for neither.

    It has the members of its ``bind``, ``volume`` and ``tmpfs`` too.
    """

    type: str
    target: str
    source: str = ""
    read_only: bool = False
    consistency: str = ""
    propagation: str = ""
    selinux: str = ""  # "z" shares the label, "Z" keeps it to the container
    recursive: str = ""  # enabled, disabled, writable or readonly
    nocopy: bool = False
    subpath: str = ""
    labels: Mapping[str, str] = {}  # of the volume
    size: int = 0  # of a tmpfs, as `mode` and `options`
    mode: int = 0
    options: tuple[str, ...] = ()  # from the service key "tmpfs", such as "noexec"
    is_same_on_all_nodes: bool = False  # x-stack.same_on_all_nodes, of a bind mount
    project: ProjectPath | None = None


class ServiceNetwork(_Part, frozen=True, kw_only=True):
    """A network that a service joins, by its key in the file."""

    name: str
    aliases: tuple[str, ...] = ()
    driver_opts: Mapping[str, str] | None = None
    settings: NetworkExtensions = NetworkExtensions()


class Resources(_ApiPart, frozen=True, kw_only=True):
    """An amount of resources: a limit or a reservation."""

    nano_cpus: int = msgspec.field(default=0, name="NanoCPUs")
    memory_bytes: int = 0
    pids: int = 0
    generic_resources: tuple[Mapping[str, object], ...] = ()  # as in the API


class RestartPolicy(_ApiPart, frozen=True, kw_only=True):
    """When a task that ended is replaced; `condition` none, on-failure or any."""

    condition: str = ""
    delay: int | None = None
    max_attempts: int | None = None
    window: int | None = None


class UpdateConfig(_ApiPart, frozen=True, kw_only=True):
    """How tasks are replaced when the service changes; parallelism 0 means all at once."""

    parallelism: int
    delay: int = 0
    failure_action: str = ""
    monitor: int = 0
    max_failure_ratio: float
    order: str


class Placement(_Part, frozen=True, kw_only=True):
    """Where tasks may run; `spread_over` names node labels, most important first."""

    constraints: tuple[str, ...] = ()
    spread_over: tuple[str, ...] = ()
    max_replicas_per_node: int = 0


class Deploy(_Part, frozen=True, kw_only=True):
    """Where, how often and how carefully a service runs."""

    mode: str = "replicated"
    replicas: int | None = None
    labels: Mapping[str, str] = {}
    endpoint_mode: str = ""
    limits: Resources | None = None
    reservations: Resources | None = None
    restart_policy: RestartPolicy | None = None
    update_config: UpdateConfig | None = None
    rollback_config: UpdateConfig | None = None
    placement: Placement = Placement()


class FileReference(_Part, frozen=True, kw_only=True):
    """A config or secret that a service uses, by its key in the file.

    `target` is a path or name inside the container; "" means the default place.
    """

    source: str
    target: str = ""
    uid: str = ""
    gid: str = ""
    mode: int | None = None


class Ulimit(_ApiPart, frozen=True, kw_only=True):
    """A limit of the kernel on processes; -1 means none."""

    name: str
    soft: int
    hard: int


class Logging(_ApiPart, frozen=True, kw_only=True):
    """Where a container's output goes; `driver` "" means the engine's own choice."""

    driver: str = msgspec.field(default="", name="Name")
    options: Mapping[str, str] = {}


class CredentialSpec(_Part, frozen=True, kw_only=True):
    """A Windows credential specification: one of a config's key, a file name, a registry key."""

    config: str = ""
    file: str = ""
    registry: str = ""


class Service(_Part, frozen=True, kw_only=True):
    """A service.

    The container's limits stand in `deploy`, whether the file says them there or as `mem_limit`,
    `cpus`, `pids_limit`, `mem_reservation`, `scale`.
    """

    name: str
    image: str
    command: tuple[str, ...] = ()
    entrypoint: tuple[str, ...] = ()
    environment: Mapping[str, str] = {}
    labels: Mapping[str, str] = {}
    working_dir: str = ""
    user: str = ""
    hostname: str = ""
    stop_grace_period: int | None = None
    stop_signal: str = ""
    init: bool | None = None
    tty: bool = False
    stdin_open: bool = False
    read_only: bool = False
    healthcheck: Healthcheck | None = None
    ports: tuple[Port, ...] = ()
    expose: tuple[str, ...] = ()  # only a front proxy looks at these
    mounts: tuple[Mount, ...] = ()
    networks: tuple[ServiceNetwork, ...] = ()  # "default" when none is named; none with a mode
    deploy: Deploy = Deploy()
    configs: tuple[FileReference, ...] = ()
    secrets: tuple[FileReference, ...] = ()
    credential_spec: CredentialSpec | None = None
    depends_on: Mapping[str, Dependency] = {}  # also what links and shared namespaces imply
    post_start: tuple[Hook, ...] = ()
    pre_start: tuple[PreStart, ...] = ()
    pre_stop: tuple[Hook, ...] = ()
    http: tuple[HttpRoute, ...] = ()  # x-stack.http
    early_checks: bool = True  # x-stack.early_checks
    pre_deploy: bool = False  # x-stack.pre_deploy: must complete before all others are touched
    schedule: str = ""  # x-stack.schedule: it runs at these times only
    time_limit_ns: int = 0  # x-stack.time_limit: of each scheduled run; 0 is no limit
    links: Mapping[str, str] = {}  # alias -> service
    network_mode: str = ""  # host, none, bridge, service:NAME, container:NAME
    container_name: str = ""
    platform: str = ""
    pull_policy: str = ""  # always, never, missing, build, daily, weekly, every_DURATION
    isolation: str = ""
    dns: tuple[str, ...] = ()
    dns_search: tuple[str, ...] = ()
    dns_opt: tuple[str, ...] = ()
    extra_hosts: tuple[tuple[str, str], ...] = ()  # (host, address), sorted
    group_add: tuple[str, ...] = ()
    cap_add: tuple[str, ...] = ()
    cap_drop: tuple[str, ...] = ()
    sysctls: Mapping[str, str] = {}
    ulimits: tuple[Ulimit, ...] = ()  # by name
    oom_score_adj: int = 0
    logging: Logging | None = None
    container: ContainerExtensions = ContainerExtensions()  # all that the API has no member for


class PreStart(_Part, frozen=True, kw_only=True):
    """A container that runs before a service's; it inherits the settings that it does not set."""

    container: Service
    per_replica: bool = False  # else it runs once


class IpamConfig(_ApiPart, frozen=True, kw_only=True):
    """An address range of a network."""

    subnet: str = ""
    gateway: str = ""
    ip_range: str = msgspec.field(default="", name="IPRange")
    aux_addresses: Mapping[str, str] = msgspec.field(
        default_factory=dict, name="AuxiliaryAddresses"
    )


class Ipam(_Part, frozen=True, kw_only=True):
    """The addresses of a network."""

    driver: str = ""
    config: tuple[IpamConfig, ...] = ()
    options: Mapping[str, str] = {}


class DeclaredObject(_Part, frozen=True, kw_only=True):
    """What networks, volumes, configs and secrets have in common.

    `name` is its full name when the file gives one, else "" (made from the key).
    """

    key: str
    name: str = ""
    external: bool = False
    driver: str = ""
    driver_opts: Mapping[str, str] | None = None
    labels: Mapping[str, str] = {}


class Network(DeclaredObject, frozen=True, kw_only=True):
    """A network."""

    attachable: bool = False
    internal: bool = False
    ipam: Ipam = Ipam()
    enable_ipv4: bool | None = None
    enable_ipv6: bool | None = None


class Volume(DeclaredObject, frozen=True, kw_only=True):
    """A named volume."""

    role: str = ""  # "scratch" or "shared", if x-stack has that key
    policy: BackupPolicy = BackupPolicy()  # the other keys of x-stack
    policy_members: frozenset[str] = frozenset()  # those that it sets, which win over the defaults
    project: ProjectPath | None = None  # its device, if that is a directory of the project


class FileObject(DeclaredObject, frozen=True, kw_only=True):
    """A config or secret.

    `content` are its bytes, wherever the file says they come from; None when it is external or
    kept by a `driver`.
    """

    content: bytes | None = None
    template_driver: str = ""

    def __repr__(self) -> str:
        return f"FileObject({self.key!r})"  # never the content


class Compose(_Part, frozen=True, kw_only=True):
    """A whole project; `networks` holds those that services join, "default" included."""

    name: str
    services: tuple[Service, ...]
    networks: Mapping[str, Network] = {}
    volumes: Mapping[str, Volume] = {}
    configs: Mapping[str, FileObject] = {}
    secrets: Mapping[str, FileObject] = {}
    volume_defaults: BackupPolicy = BackupPolicy()  # from x-stack at the top level
    default_members: frozenset[str] = frozenset()  # those of the defaults that the files set
    built_images: tuple[str, ...] = ()  # those of services with a `build`
    disabled: tuple[str, ...] = ()  # the services whose profiles are not enabled
    profile_images: tuple[str, ...] = ()  # of all services with a profile
    of_other_profiles: tuple[Service, ...] = ()  # those services, with nothing but their mounts
    preview_lifetime_s: float = 0  # after each deployment; 0 unless it is rewritten as a preview

    @property
    def is_preview(self) -> bool:
        """Whether `stack.translate.preview` has rewritten the project."""
        return self.preview_lifetime_s > 0

    @property
    def mounts_own_paths(self) -> bool:
        """Whether a mount or a volume has a path of the project."""
        steps = (step.container for service in self.services for step in service.pre_start)
        mounts = (mount for container in (*self.services, *steps) for mount in container.mounts)
        volumes = self.volumes.values()
        return any(mount.project for mount in mounts) or any(volume.project for volume in volumes)
