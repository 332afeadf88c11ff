"""Messages and results of a diagnosis of the cluster.

The leader requests a diagnosis from all nodes (`cluster.features.doctor.findings.cluster`) and
derives findings from their reports.
"""

import re
from collections.abc import Collection, Mapping
from enum import StrEnum
from typing import Final, Literal

from msgspec.structs import replace

from cluster.model.ids import NodeId
from cluster.model.networks.network_view import DEFAULT_DATA_PORT, PeerNode
from cluster.model.nodes.node import Node
from cluster.model.spec_struct import ObjectStruct
from cluster.model.units import Timestamp
from cluster.model.volumes.volume import VolumeHome
from stack.engine_api.conditions import ReasonCode

MAX_KEY_CHARS: Final = 200  # alerts store the key of each open problem
_OF_CONDITION: Final = "/services"  # begins the subject of a finding about a service's condition

PROBE_S: Final = 5.0
"""For so long a node sends probes to other nodes, and answers theirs, unless all have arrived."""

Severity = Literal["error", "warning", "note"]
_Place = Node | VolumeHome | None

FirewallProblem = Literal["open", "missing", "closed", "flushed", "fallback", "strict"]
"""What a node finds in its firewall; the doctor's `FIREWALLS` describes each."""


class OpenPort(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A port that a service publishes to everybody, on `addresses` if any are given.

    With `is_routed` `stack-netd` publishes it, otherwise the engine.
    """

    protocol: str
    port: int
    addresses: tuple[str, ...] = ()
    is_routed: bool = True


class BypassedFirewall(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A published port that other hosts reach by an IP family, though the firewall closes it.

    `firewall` is "ufw", "firewalld", "iptables" or "nftables", `family` "IPv4" or "IPv6".
    """

    protocol: str
    port: int
    family: str
    firewall: str


class DiagnosisOrder(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A request to a node to run its checks; all nodes run them at the same time.

    `managers` are host:port, `own_index` is 0 for a node without an index. `mtu` is the largest
    that a network's options ask for, and `ports` are to be compared with the host's firewall.
    With `has_encryption` the way through WireGuard is tried too.
    """

    id: str
    own_index: int = 0
    own_address: str = ""
    peers: tuple[PeerNode, ...] = ()
    managers: tuple[str, ...] = ()
    data_port: int = DEFAULT_DATA_PORT
    has_encryption: bool = False
    mtu: int = 0
    ports: tuple[OpenPort, ...] = ()
    volume_peers: tuple[str, ...] = ()  # the addresses at which to try the port for volumes


class PeerReach(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Whether a peer returned small packets, and the largest ones that tasks may send.

    `largest` is the size in bytes of the largest that it returned.
    """

    index: int
    has_small: bool = False
    has_large: bool = False
    largest: int = 0


class ProbeDelays(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The time that a node has needed beyond `PROBE_S`."""

    before_s: float = 0.0
    during_s: float = 0.0
    after_s: float = 0.0


class NetworkDiagnosis(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The report of a node's network process.

    `mtu` is that of the tunnels, in bytes. `ports` lists published ports that the process cannot
    serve, `firewall` probable problems, each a `FirewallProblem`.
    """

    mtu: int = 0
    peers: tuple[PeerReach, ...] = ()
    leftovers: tuple[str, ...] = ()
    problems: Mapping[str, str] = {}
    ports: tuple[str, ...] = ()
    firewall: tuple[str, ...] = ()
    bypassed: tuple[BypassedFirewall, ...] = ()
    encrypted: NetworkDiagnosis | None = None  # `mtu` and `peers` through WireGuard
    delays: ProbeDelays = ProbeDelays()
    restarted_ago_s: float | None = None  # if the process before it has crashed or was killed


class TaskLimits(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The size of a task's unlimited log, and the task's hard limit of open files; else 0."""

    log_bytes: int = 0
    open_files: int = 0


class DiskPart(StrEnum):
    """A kind of data on a node's disk, in the words that users see."""

    IMAGES = "images"
    BUILD_CACHE = "build cache"
    CONTAINERS = "files in containers"
    VOLUMES = "volumes"
    ASIDES = "data set aside"
    BACKUPS = "backups"
    KEPT_LOGS = "kept logs"
    LOGS = "logs of containers"
    PUSHED_IMAGES = "pushed images"


class Amount(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Room on a disk. With `is_partial` there is more, which was not counted in time."""

    size_bytes: int = 0
    inodes: int = 0
    is_partial: bool = False


class FillingDisk(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A disk on which new data will soon be refused."""

    directory: str
    total: Amount
    free: Amount
    lacks_inodes: bool = False  # more than it lacks bytes
    limits_pushes: bool = False  # it has enough room for all but pushed images
    parts: Mapping[str, Amount] = {}  # by `DiskPart`; empty until they are measured


class NodeDiagnosis(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The report of a node, with the times of request and response by its own clock.

    `managers` has the connection error for each manager, "" for none. `network` is None if the
    network process does not respond; `error` then has the reason. `engine_error` says why the
    engine does not respond, and `full_disks` has the free bytes of nearly full disks, by directory.
    """

    asked_at: Timestamp
    answered_at: Timestamp
    managers: Mapping[str, str] = {}
    network: NetworkDiagnosis | None = None
    error: str = ""
    engine_error: str = ""
    volumes_error: str = ""  # why it cannot report its volumes
    full_disks: Mapping[str, int] = {}
    limits: Mapping[str, TaskLimits] = {}  # by the ID of a service
    filling_disks: tuple[FillingDisk, ...] = ()
    asides: Mapping[str, Amount] = {}  # the volumes that were set aside, by name
    reboot_reason: str = ""  # why a reboot is due
    closed_volume_peers: tuple[str, ...] = ()  # those of the order whose port a firewall closes
    is_netd_running: bool = False
    is_engine_slow: bool = False  # `engine_error` is a time-out
    is_registry_distrusted: bool = False  # see `cluster.model.images.pull_registry`


LEFTOVER: Final = "leftover"
"""The label of a finding about something that nothing uses any more; see `headline`."""


Code = Literal[
    ReasonCode,
    "alerts.unreachable", "certificates.domain", "certificates.end", "certificates.root",
    "clock.skew", "clock.wrong", "data_port.closed", "data_port.families", "deployments.service",
    "deployments.stack", "disk.asides", "disk.filling", "disk.full", "encryption.excluded",
    "encryption.plain", "encryption.private", "encryption.public", "engine.failing",
    "engine.large-log", "engine.mapped-address", "engine.open-files", "engine.registry",
    "engine.release", "engine.slow", "firewall.bypassed", "firewall.rules", "leftovers.unused",
    "logins.refused", "manager_port.closed", "managers.absent", "managers.lag", "managers.locked",
    "managers.no-leader", "managers.split", "memory.low", "mtu.loss", "mtu.unequal",
    "networks.broken", "networks.internal-names", "networks.port", "nodes.down", "nodes.flapping",
    "nodes.left", "nodes.silence", "nodes.slow", "nodes.unpromoted", "nodes.unreported",
    "not_tested.slow", "packet_loss.path", "quorum.few-managers", "quorum.lone-state", "reboot.due",
    "reboot.unfinished", "schedules.failing", "services.crowded", "services.domains",
    "services.front", "services.interrupted", "services.lost-data", "services.proxy-alone",
    "services.proxy-down", "services.proxy-files", "services.proxy-incompatible",
    "services.proxy-outdated", "services.proxy-port", "stack-netd.absent", "stack-netd.restart",
    "stack-netd.slow", "subnets.overlap", "tokens.end", "versions.behind", "versions.build",
    "volume_port.closed", "volumes.anonymous", "volumes.anonymous-aside", "volumes.aside",
    "volumes.backups", "volumes.bound", "volumes.failover", "volumes.failover-doubt",
    "volumes.in-doubt", "volumes.left", "volumes.missing", "volumes.no-default",
    "volumes.no-return", "volumes.no-room", "volumes.not-aside", "volumes.not-offsite",
    "volumes.offsite", "volumes.offsite-test", "volumes.one-node", "volumes.options",
    "volumes.partial-failover", "volumes.pause", "volumes.relayed", "volumes.replaced",
    "volumes.rollback", "volumes.setback", "volumes.shrunk", "volumes.split", "volumes.spread",
    "volumes.sqlite", "volumes.stale", "volumes.state", "volumes.test", "volumes.two-places",
    "volumes.unfinished", "volumes.unlisted", "volumes.unreported", "volumes.writers",
]  # fmt: skip
"""The kinds of findings, as CHECK.NAME with "_" for a space. Programs rely on them."""


class Finding(ObjectStruct, frozen=True, gc=False):
    """A problem: where, what, and what to do about it; `node` is "" if it is on no node.

    Programs decide by the `code` and by the *objects*, which are the members after it.
    """

    severity: Severity
    check: str
    node_id: NodeId
    node: str
    text: str
    remedy: str = ""
    subject: str = ""  # NODE_ID/CHECK/NAME[/KEY]; the same as long as the problem lasts
    affects_visitors: bool = False  # of a note: it fails no command, but causes an alert
    cause: str = ""  # volumes with one code and one cause share a row
    code: str = ""
    stack: str = ""  # the doctor adds it if the other objects belong to one
    services: tuple[str, ...] = ()
    volumes: tuple[str, ...] = ()
    domains: tuple[str, ...] = ()
    nodes: tuple[str, ...] = ()  # the names of further nodes, such as the other end of a path

    def about(
        self,
        *,
        stack: str = "",
        services: Collection[str] = (),
        volumes: Collection[str] = (),
        domains: Collection[str] = (),
        nodes: Collection[str] = (),
        key: str = "",
        cause: str = "",
    ) -> Finding:
        """Return the result of `finding` with its objects.

        The `key` tells problems with one code and one node apart. By default it is the stack, or
        else the first service and the first volume.
        """
        found = replace(self, stack=stack, services=tuple(services), volumes=tuple(volumes))
        found = replace(found, domains=tuple(domains), nodes=tuple(nodes), cause=cause)
        if self.subject == _OF_CONDITION:
            key = found.services[0]
        key = key or stack or " ".join((*found.services[:1], *found.volumes[:1]))
        return replace(found, subject=f"{self.subject}/{key[:MAX_KEY_CHARS]}") if key else found


def finding(severity: Severity, code: Code, node: _Place, text: str, remedy: str) -> Finding:
    """Return a problem of a node, of the node that has a volume, or of none.

    A code without a check is the reason of a service's condition. The service alone identifies
    that problem, as its next task may fail on another node or for another reason.
    """
    node_id = NodeId("")
    name = ""
    if isinstance(node, Node):
        node_id = node.id
        name = node.shown_name
    elif node is not None:
        node_id = node.node_id
        name = node.node_name
    check, _, kind = code.replace("_", " ").rpartition(".")
    subject = f"{node_id}/{check}/{kind}" if check else _OF_CONDITION
    return Finding(severity, check or "services", node_id, name, text, remedy, subject, code=code)


def headline(text: str) -> str:
    """Return a finding's text without the cause, which may quote the output of a container.

    It shortens the line of an alert. Whatever its words, a text has the form
    ``[LABEL: ]SUMMARY[: CAUSE][; MORE]``. A label is `LEFTOVER`, or a service or a volume.
    """
    first, *rest = text.partition("; ")[0].split(": ")
    is_label = first == LEFTOVER or re.fullmatch(r"(service|volume) \S+", first)
    return f"{first}: {rest[0]}" if is_label and rest else first
