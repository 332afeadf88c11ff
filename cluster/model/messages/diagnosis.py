"""Messages and results of a diagnosis of the cluster.

The leader requests a diagnosis from all nodes (`cluster.features.doctor.findings.cluster`) and
derives findings from their reports.
"""

import re
from collections.abc import Mapping
from enum import StrEnum
from typing import Final, Literal

from cluster.model.ids import NodeId
from cluster.model.networks.network_view import DEFAULT_DATA_PORT, PeerNode
from cluster.model.nodes.node import Node
from cluster.model.spec_struct import ObjectStruct
from cluster.model.units import Timestamp
from cluster.model.volumes.volume import VolumeHome

_TOPIC_CHARACTERS: Final = 200  # of a headline, which suffice to tell problems apart

PROBE_S: Final = 5.0
"""For so long a node sends probes to other nodes, and answers theirs."""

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


LOST_DATA: Final = "lost data of "
"""Begins the topic of a finding whose remedy begins with the command that restores lost volumes."""


class Finding(ObjectStruct, frozen=True, gc=False):
    """A problem: where, what, and what to do about it; `node` is "" if it is on no node."""

    severity: Severity
    check: str
    node_id: NodeId
    node: str
    text: str
    remedy: str = ""
    subject: str = ""  # NODE_ID/CHECK/TOPIC; the same as long as the problem lasts
    affects_visitors: bool = False  # of a note: it fails no command, but causes an alert


def finding(
    severity: Severity, check: str, node: _Place, text: str, remedy: str, topic: str = ""
) -> Finding:
    """Return a problem of a node, of the node that has a volume, or of none.

    The `topic` identifies the problem over time. By default it is the `headline` of the text
    without numbers, so pass a topic if other words of the headline can change.
    """
    node_id = NodeId("")
    name = ""
    if isinstance(node, Node):
        node_id = node.id
        name = node.shown_name
    elif node is not None:
        node_id = node.node_id
        name = node.node_name
    topic = topic or re.sub(r" [\d.]+ ", " ", headline(text))[:_TOPIC_CHARACTERS]
    return Finding(severity, check, node_id, name, text, remedy, f"{node_id}/{check}/{topic}")


def headline(text: str) -> str:
    """Return a finding's text without the cause, which may quote the output of a container.

    Whatever its words, a text has the form ``[LABEL: ]SUMMARY[: CAUSE][; MORE]``. A label is
    `LEFTOVER`, or the kind and name of a service or volume.
    """
    first, *rest = text.partition("; ")[0].split(": ")
    is_label = first == LEFTOVER or re.fullmatch(r"(service|volume) \S+", first)
    return f"{first}: {rest[0]}" if is_label and rest else first
