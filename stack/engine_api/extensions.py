"""Defines the settings of a service that the Engine API has no member for, and their JSON document.

A client fills in `Extensions` and puts `label_text` of it into the service label `EXTENSION_LABEL`.
Clients that do not know the label keep it when they read, change and send back a service.
`cluster.rules.extensions` decodes the document strictly; `container_problems` reports which
values of the container's settings are wrong.  docs/design/extensions.md describes the members;
names follow the Compose Specification where that has one.
"""

import functools
import json
import re
from collections.abc import Iterator, Mapping
from typing import Any, Final, Literal

import msgspec

from stack.engine_api.well_known import EXTENSION_LABEL

PullPolicy = Literal["", "always", "missing", "never"]
"""With "", a tag is looked up for each version of a service, and a digest only if it is missing."""
Protocol = Literal["tcp", "udp", "sctp"]
Condition = Literal["service_started", "service_healthy", "service_completed_successfully"]


class ExtensionStruct(msgspec.Struct, frozen=True, kw_only=True, gc=False, omit_defaults=True):
    """A part of the document.

    Unknown members are refused when a service is accepted, not here: an agent has to ignore a
    setting that only a newer manager knows.
    """


class Device(ExtensionStruct, frozen=True, kw_only=True, gc=False):
    """A device file of the node for the container; `permissions` are any of r, w and m(knod)."""

    source: str
    target: str = ""  # "" is the same path
    permissions: str = "rwm"


class DeviceRequest(ExtensionStruct, frozen=True, kw_only=True, gc=False):
    """Devices that a driver selects, such as GPUs: those that have all `capabilities`.

    Either `count` of them, -1 for all, or the ones in `device_ids`.
    """

    driver: str = ""
    count: int = 0
    device_ids: tuple[str, ...] = ()
    capabilities: tuple[str, ...] = ()
    options: Mapping[str, str] = {}


class DeviceWeight(ExtensionStruct, frozen=True, kw_only=True, gc=False):
    """The share of a block device, 10 to 1000."""

    path: str
    weight: int


class DeviceRate(ExtensionStruct, frozen=True, kw_only=True, gc=False):
    """A limit for a block device, in bytes or operations per second."""

    path: str
    rate: int


class BlockIo(ExtensionStruct, frozen=True, kw_only=True, gc=False):
    """Shares and limits of block devices."""

    weight: int = 0
    weight_device: tuple[DeviceWeight, ...] = ()
    device_read_bps: tuple[DeviceRate, ...] = ()
    device_read_iops: tuple[DeviceRate, ...] = ()
    device_write_bps: tuple[DeviceRate, ...] = ()
    device_write_iops: tuple[DeviceRate, ...] = ()


class ProjectFile(ExtensionStruct, frozen=True, kw_only=True, gc=False):
    """A file or directory of the project that is mounted read-only at `target`.

    It is the top `path` of an archive (`stack.engine_api.project_files`), or `subpath` below that.
    `archive` is the target of the service's secret that holds it.
    """

    archive: str
    path: str
    target: str
    subpath: str = ""


class VolumeFill(ExtensionStruct, frozen=True, kw_only=True, gc=False):
    """A mounted volume that stands for a `path` of the project, and that the node prepares.

    The node makes the container's user its owner, and unpacks `archive` into it if there is one
    (see `ProjectFile`). A path that is a file lies in the volume under its own name.
    """

    volume: str
    path: str
    archive: str = ""


class ContainerExtensions(ExtensionStruct, frozen=True, kw_only=True, gc=False):
    """Settings of the container; sizes in bytes, processor times in microseconds.

    Unset members are "", 0 or empty, and None where 0 is a setting of its own.
    """

    annotations: Mapping[str, str] = {}
    blkio: BlockIo | None = None
    cgroup: Literal["", "host", "private"] = ""
    cgroup_parent: str = ""
    cpu_count: int = 0  # Windows
    cpu_percent: int = 0  # Windows
    cpu_period: int = 0
    cpu_quota: int = 0
    cpu_rt_period: int = 0
    cpu_rt_runtime: int = 0
    cpu_shares: int = 0
    cpuset: str = ""
    device_cgroup_rules: tuple[str, ...] = ()
    device_requests: tuple[DeviceRequest, ...] = ()
    devices: tuple[Device, ...] = ()
    domainname: str = ""
    ipc: Literal["", "none", "private", "shareable", "host"] = ""
    mac_address: str = ""
    mem_swappiness: int | None = None  # 0 to 100
    memswap_limit: int = 0  # memory and swap together; -1 is no limit
    oom_kill_disable: bool = False
    pid: Literal["", "host"] = ""
    privileged: bool = False
    project_files: tuple[ProjectFile, ...] = ()
    runtime: str = ""
    security_opt: tuple[str, ...] = ()  # those that ContainerSpec.Privileges cannot say
    shm_size: int = 0  # where other containers are to see it; else a tmpfs on /dev/shm says it
    storage_opt: Mapping[str, str] = {}
    userns_mode: Literal["", "host"] = ""
    uts: Literal["", "host"] = ""
    volume_fills: tuple[VolumeFill, ...] = ()


CLUSTER_SOURCE: Final = "cluster"
"""Stands in `PortExtensions.allow` for the cluster's nodes and tasks."""

LOOPBACK_ONLY: Final = ("127.0.0.1",)
EVERY_ADDRESS: Final = ("0.0.0.0", "::")  # noqa: S104 - of IPv4 and of IPv6


class PortExtensions(ExtensionStruct, frozen=True, kw_only=True, gc=False):
    """Settings of the port in the EndpointSpec that has these numbers.

    With `host_ips` it is published only on these addresses, on each node that has them.  With
    `hide_client` servers behind a port of mode ingress see the address of the node that a client
    connected to.

    With `allow` only the node itself and these sources reach it: networks in CIDR notation,
    addresses, or `CLUSTER_SOURCE`.  Its addresses are then in `allow_at`, and `host_ips` is
    `LOOPBACK_ONLY`, so that a reader that ignores both members keeps the port closed.
    """

    target: int
    published: int = 0
    protocol: Protocol = "tcp"
    host_ips: tuple[str, ...] = ()
    hide_client: bool = False
    allow: tuple[str, ...] = ()
    allow_at: tuple[str, ...] = ()

    @property
    def addresses(self) -> tuple[str, ...]:
        """The addresses on which the port is published, () for all."""
        return self.allow_at if self.allow else self.host_ips


class Dependency(ExtensionStruct, frozen=True, kw_only=True, gc=False):
    """The state in which a service must be before its dependent starts, as in the Compose file."""

    condition: Condition = "service_started"
    restart: bool = False
    required: bool = True


class NetworkExtensions(ExtensionStruct, frozen=True, kw_only=True, gc=False):
    """Settings of the membership in one network."""

    ipv4_address: str = ""
    ipv6_address: str = ""
    link_local_ips: tuple[str, ...] = ()
    mac_address: str = ""
    priority: int = 0
    gw_priority: int = 0
    interface_name: str = ""


class Hook(ExtensionStruct, frozen=True, kw_only=True, gc=False):
    """A command that runs in the container of a task; unset members are the container's own."""

    command: tuple[str, ...]
    user: str = ""
    privileged: bool = False
    working_dir: str = ""
    environment: Mapping[str, str] = {}


class PreStartStep(ExtensionStruct, frozen=True, kw_only=True, gc=False):
    """A container that runs to its end before the container of a task starts.

    It is described by its differences from the task's container. `template` has the members of the
    Engine API's ``TaskTemplate`` that differ, with null for one that the step lacks. `environment`
    has further or changed variables. `container` has all settings that the API has no member for.
    """

    per_replica: bool = False  # else it runs once for the service
    environment: Mapping[str, str] = {}
    template: Mapping[str, Any] = {}
    container: ContainerExtensions = ContainerExtensions()


class HttpRoute(ExtensionStruct, frozen=True, kw_only=True, gc=False):
    """A domain of the reverse proxy, or a path of it, which leads to a port or redirects."""

    name: str
    path: str = ""
    port: int = 0
    redirect: str = ""
    protocol: str = ""  # of the container: "grpc" or "https" in place of plain HTTP
    password: str = ""  # the target of one of the service's secrets
    public: bool = False  # the path needs no password, although its domain has one
    strip_prefix: bool = False  # the service gets the request's path without `path`

    @property
    def address(self) -> str:
        """Name and path."""
        return self.name + self.path


class Extensions(ExtensionStruct, frozen=True, kw_only=True, gc=False):
    """The document; services and networks by their names in the cluster."""

    container: ContainerExtensions = ContainerExtensions()
    depends_on: Mapping[str, Dependency] = {}
    http: tuple[HttpRoute, ...] = ()
    networks: Mapping[str, NetworkExtensions] = {}
    ports: tuple[PortExtensions, ...] = ()
    post_start: tuple[Hook, ...] = ()
    pre_start: tuple[PreStartStep, ...] = ()
    pre_stop: tuple[Hook, ...] = ()
    pull_policy: PullPolicy = ""
    schedule: str = ""
    shared_volumes: bool = False  # in stored labels; only the mounts' labels count
    time_limit_ns: int = 0  # of each run of the schedule; 0 is no limit


def label_text(document: Extensions) -> str:
    """Return the value of the label that carries a document; "" for one without settings.

    Deployments compare labels as texts, so equal settings always give the same text.
    """
    members = _written(document)
    if not members:
        return ""
    return label_json(members)


def label_json(members: Mapping[str, Any]) -> str:
    """Return the text of the label for a document that is given as plain JSON values."""
    return json.dumps(members, sort_keys=True, separators=(",", ":"), ensure_ascii=False)


def _written(part: ExtensionStruct) -> dict[str, Any]:
    """Return the members to write.

    `published` is always among them: it is one of the numbers by which a port is found.
    """
    fields = part.__struct_fields__
    defaults = part.__struct_defaults__
    default_of = dict(zip(reversed(fields), reversed(defaults), strict=False))
    members = {name: _plain(getattr(part, name)) for name in fields}
    return {
        name: value
        for name, value in members.items()
        if name == "published" or _is_written(value, default_of.get(name, msgspec.NODEFAULT))
    }


def _is_written(value: Any, default: Any) -> bool:
    """Whether a member is written: a text or collection unless empty, others unless default."""
    return bool(value) if isinstance(value, str | list | dict) else value != default


def _plain(value: Any) -> Any:
    match value:
        case ExtensionStruct():
            return _written(value)
        case tuple():
            return [_plain(one) for one in value]
        case Mapping():
            return {name: _plain(one) for name, one in value.items()}
        case _:
            return value


_MAC: Final = r"[0-9a-fA-F]{2}(?:[:-][0-9a-fA-F]{2}){5}"
_DEVICE_RULE: Final = r"[acb] (?:\d+|\*):(?:\d+|\*) [rwm]{1,3}"
_CPUSET: Final = r"\d+(?:-\d+)?(?:,\d+(?:-\d+)?)*"
_PERMISSIONS: Final = r"[rwm]{1,3}"


def is_mac_address(text: str) -> bool:
    """Whether a text is a hardware address, with colons or hyphens."""
    return re.fullmatch(_MAC, text) is not None


def container_problems(container: ContainerExtensions) -> Iterator[tuple[str, str]]:
    """Yield the invalid values of a container's settings: the place, and what is wrong."""
    for number, device in enumerate(container.devices):
        place = f"devices[{number}]"
        if not device.source.startswith("/"):
            yield f"{place}.source", f"{device.source!r} is not an absolute path of a device"
        if device.target and not device.target.startswith("/"):
            yield f"{place}.target", f"{device.target!r} is not an absolute path"
        if not re.fullmatch(_PERMISSIONS, device.permissions):
            yield f"{place}.permissions", f"{device.permissions!r} is not made of r, w and m"
    for number, request in enumerate(container.device_requests):
        yield from _of_request(f"device_requests[{number}]", request)
    for number, rule in enumerate(container.device_cgroup_rules):
        if not re.fullmatch(_DEVICE_RULE, rule):
            yield (
                f"device_cgroup_rules[{number}]",
                f"{rule!r} is not like 'c 1:3 rwm': kind a, b or c, major:minor, permissions",
            )
    if container.mac_address and not is_mac_address(container.mac_address):
        yield "mac_address", f"{container.mac_address!r} is not a MAC address"
    if container.cpuset and not re.fullmatch(_CPUSET, container.cpuset):
        yield "cpuset", f"{container.cpuset!r} is not like '0-2,4'"
    yield from _of_amounts(container)
    if container.blkio is not None:
        yield from _of_block_io(container.blkio)


_LEAST: Final = {
    "cpu_count": 0,
    "cpu_percent": 0,
    "cpu_period": 0,
    "cpu_quota": -1,
    "cpu_rt_period": 0,
    "cpu_rt_runtime": 0,
    "cpu_shares": 0,
    "memswap_limit": -1,
    "shm_size": 0,
}
_MOST_SWAPPINESS: Final = 100
_BLOCK_IO_WEIGHTS: Final = range(10, 1001)
"""The kernel accepts no other values."""

_CACHED_LABELS: Final = 1024
"""How many decoded labels are kept: they are read often, and services change rarely."""


def _of_amounts(container: ContainerExtensions) -> Iterator[tuple[str, str]]:
    for name, least in _LEAST.items():
        value = getattr(container, name)
        if value < least:
            yield name, f"{value} is below {least}{', which means no limit' if least else ''}"
    swappiness = container.mem_swappiness
    if swappiness is not None and not 0 <= swappiness <= _MOST_SWAPPINESS:
        yield "mem_swappiness", f"{swappiness} is not from 0 to 100"


def _of_request(place: str, request: DeviceRequest) -> Iterator[tuple[str, str]]:
    if request.count and request.device_ids:
        yield place, "count and device_ids exclude each other"
    if request.count < -1:
        yield f"{place}.count", f"{request.count} is below -1, which means all"
    if not request.driver and not request.capabilities:
        yield place, "needs a driver or capabilities, such as gpu"


def _of_block_io(blkio: BlockIo) -> Iterator[tuple[str, str]]:
    weights = [("weight", blkio.weight)] if blkio.weight else []
    weights += [
        (f"weight_device[{number}].weight", device.weight)
        for number, device in enumerate(blkio.weight_device)
    ]
    for place, weight in weights:
        if weight not in _BLOCK_IO_WEIGHTS:
            yield f"blkio.{place}", f"{weight} is not from 10 to 1000"
    for name in ("device_read_bps", "device_read_iops", "device_write_bps", "device_write_iops"):
        for number, limit in enumerate(getattr(blkio, name)):
            if limit.rate < 0:
                yield f"blkio.{name}[{number}].rate", f"{limit.rate} is below 0"


def dependencies_of(labels: Mapping[str, str]) -> Mapping[str, Dependency]:
    """Return the services that one with these labels depends on, by their names.

    The label of an accepted service is valid; an invalid one is taken for empty.
    """
    return _decode_common(labels.get(EXTENSION_LABEL, "")).depends_on


def port_settings_of(labels: Mapping[str, str]) -> tuple[PortExtensions, ...]:
    """Return the settings of a service's ports; see `dependencies_of`."""
    return _decode_common(labels.get(EXTENSION_LABEL, "")).ports


def schedule_in(labels: Mapping[str, str]) -> str:
    """Return the times at which a service runs, "" if always; see `dependencies_of`."""
    return _decode_common(labels.get(EXTENSION_LABEL, "")).schedule


def time_limit_ns_in(labels: Mapping[str, str]) -> int:
    """Return how long a run of a cron job may take, 0 if any time; see `dependencies_of`."""
    return _decode_common(labels.get(EXTENSION_LABEL, "")).time_limit_ns


def routes_of(labels: Mapping[str, str]) -> tuple[HttpRoute, ...]:
    """Return a service's routes at the reverse proxy; see `dependencies_of`."""
    text = labels.get(EXTENSION_LABEL)
    return _decode_common(text).http if text else ()


class _CommonMembers(ExtensionStruct, frozen=True, kw_only=True, gc=False):
    """The few members that are read without decoding and checking the whole document."""

    schedule: str = ""
    time_limit_ns: int = 0
    depends_on: Mapping[str, Dependency] = {}
    http: tuple[HttpRoute, ...] = ()
    ports: tuple[PortExtensions, ...] = ()


@functools.lru_cache(maxsize=_CACHED_LABELS)
def _decode_common(text: str) -> _CommonMembers:
    try:
        return msgspec.json.decode(text or "{}", type=_CommonMembers)
    except msgspec.DecodeError:
        return _CommonMembers()
