"""Nodes: members of the cluster with a Docker Engine; their specs, descriptions and status."""

import re
from typing import Final, Literal

import msgspec

from cluster.model.ids import NodeId
from cluster.model.meta import Meta
from cluster.model.networks.encryption import WireGuardInfo
from cluster.model.networks.network_view import DRIVER_NAME
from cluster.model.networks.reach import Reach, Silence
from cluster.model.placement import Platform
from cluster.model.services.resources import Resources
from cluster.model.spec_struct import Labels, ObjectStruct, SpecStruct, always
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.volume import NodeVolume, VolumeBackup

Role = Literal["worker", "manager"]
Availability = Literal["active", "pause", "drain"]
NodeState = Literal["unknown", "down", "ready", "disconnected"]


class NodeSpec(SpecStruct, frozen=True, kw_only=True, gc=False):
    """The spec of a node."""

    name: str = ""
    labels: Labels = always({})
    role: Role = always("worker")
    availability: Availability = always("active")


class EnginePlugin(SpecStruct, frozen=True, kw_only=True, gc=False):
    """A plugin of the node's engine."""

    type: str = ""
    name: str = ""


NETWORK_PLUGIN: Final = EnginePlugin(type="Network", name=DRIVER_NAME)
"""Listed in the engine's plugins if tasks on the node can join cluster networks."""

MOST_ROUTES: Final = 64
"""How many routes of a node count; a host in a VPN may have one for each peer."""

GOODBYE_MESSAGE: Final = "the node has shut down or left"


class EngineDescription(SpecStruct, frozen=True, kw_only=True, gc=False):
    """The node's Docker Engine."""

    engine_version: str = ""
    labels: Labels | None = None
    plugins: tuple[EnginePlugin, ...] = ()


class TlsInfo(SpecStruct, frozen=True, kw_only=True, gc=False):
    """The CA that the node trusts: PEM, and base64 DER of the issuer's subject and public key."""

    trust_root: str = ""
    cert_issuer_subject: str = ""
    cert_issuer_public_key: str = ""


class NodeDescription(SpecStruct, frozen=True, kw_only=True, gc=False):
    """The node's description of itself."""

    hostname: str = ""
    platform: Platform = always(Platform())
    resources: Resources = always(Resources())
    engine: EngineDescription = always(EngineDescription())
    tls_info: TlsInfo = msgspec.field(default_factory=TlsInfo, name="TLSInfo")
    stackd_version: str = ""  # of its stackd
    features: tuple[str, ...] = ()  # see `Node.offers`
    full_disks: tuple[str, ...] = ()  # a directory on each disk that is nearly full
    network_mounts: tuple[str, ...] = ()  # the directories that are on network file systems
    routes: tuple[str, ...] = ()  # the private IPv4 networks to which its host has routes
    wireguard: WireGuardInfo | None = msgspec.field(default=None, name="WireGuard")


class NodeStatus(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The last status of a node that the dispatcher observed.

    `addr` is the IP address to which other nodes send the traffic of networks; see `Node.address`.
    With `has_left` the node is down for good: its host can only join again as another node. With
    `has_outage` the node itself reports that its engine does not respond.

    Of a node that is down, `may_serve` says that its host responded, so that its containers
    probably still work. With `has_lease` it goes on renewing the leases of its volumes.
    """

    state: NodeState = "unknown"
    message: str = ""
    addr: str = ""
    since: Timestamp = Timestamp(0)
    has_left: bool = False
    has_outage: bool = False
    may_serve: bool = False
    has_lease: bool = False

    @property
    def is_stopping(self) -> bool:
        """Whether the node is down by its own word, as it shuts down or leaves."""
        return self.has_left or self.message == GOODBYE_MESSAGE


class IssuedCertificate(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A certificate issued to a node: SHA-256 of its DER form in hex, and its expiry time."""

    digest: str
    not_after: Timestamp


class ManagerStatus(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A manager's membership in the Raft group; `addr` is host:port for other nodes."""

    raft_id: int
    addr: str


class Node(ObjectStruct, frozen=True, kw_only=True, gc=False, tag="node", tag_field="kind"):
    """A member of the cluster.

    Writers: `spec` the API's commands; `role` and `manager_status` the CA for a node that joins,
    then the role manager; `certificates` the CA; `description`, `status` and `manager_addr` the
    dispatcher, and `volumes`, `reach` and `silences` too; `network_index` and `ingress_address` the
    allocator.
    """

    id: NodeId
    meta: Meta
    spec: NodeSpec = NodeSpec()
    role: Role = "worker"  # as in its certificate
    description: NodeDescription | None = None
    status: NodeStatus = NodeStatus()
    manager_status: ManagerStatus | None = None
    manager_addr: str = ""  # host:port for other nodes, while it is a manager
    certificates: tuple[IssuedCertificate, ...] = ()  # the newest ones, newest first
    network_index: int = 0  # from 1, unique among the members; 0 until it has one
    ingress_address: str = ""  # its address in the ingress network
    volumes: tuple[NodeVolume, ...] | None = None  # None until it has reported them
    is_unreported: bool = False  # it has not reported them since the cluster was restored
    # The backups that it keeps of other nodes' volumes; reported together with `volumes`.
    backups: tuple[VolumeBackup, ...] = msgspec.field(default=(), name="copies")
    reach: Reach = Reach()
    silences: tuple[Silence, ...] = ()  # the last ones, the oldest first

    @property
    def hostname(self) -> str:
        """The node's host name, empty until it has described itself."""
        return self.description.hostname if self.description else ""

    @property
    def shown_name(self) -> str:
        """The name for users: the host name, or the ID until it has described itself."""
        return self.hostname or self.id

    @property
    def engine_version(self) -> str:
        """The release of the node's Docker Engine, empty until it has described itself."""
        return self.description.engine.engine_version if self.description else ""

    @property
    def stackd_version(self) -> str:
        """The release of the node's stackd, empty if it has not reported it."""
        return self.description.stackd_version if self.description else ""

    def offers(self, capability: str) -> bool:
        """Whether it reports something that depends on its settings or state, such as `ONE_OFF`."""
        return self.description is not None and capability in self.description.features

    def has_volume(self, name: str) -> bool:
        """Whether it has reported a volume of this name."""
        return any(volume.name == name for volume in self.volumes or ())

    @property
    def wireguard(self) -> WireGuardInfo:
        """What it has reported of its WireGuard."""
        return (self.description and self.description.wireguard) or WireGuardInfo()

    @property
    def encrypts(self) -> bool:
        """Whether it can join encrypted networks."""
        return bool(self.wireguard.public_key and self.wireguard.implementation)

    @property
    def full_disks(self) -> tuple[str, ...]:
        """A directory on each of its disks that is nearly full."""
        return self.description.full_disks if self.description else ()

    @property
    def routes(self) -> tuple[str, ...]:
        """The private networks that its host reaches; none once it has left the cluster."""
        if self.description is None or self.status.has_left:
            return ()
        return self.description.routes[:MOST_ROUTES]

    @property
    def is_reporting(self) -> bool:
        """Whether its stackd has a session or reports an outage of the engine."""
        return self.status.state == "ready" or self.status.has_outage

    @property
    def address(self) -> str:
        """The IP address that the node advertises, "" until it has reported it."""
        return self.manager_addr.rpartition(":")[0].strip("[]") or self.status.addr

    @property
    def accepts_tasks(self) -> bool:
        """Whether new tasks may be assigned to the node."""
        return self.status.state == "ready" and self.spec.availability == "active"

    @property
    def keeps_tasks(self) -> bool:
        """Whether running tasks may stay on the node."""
        return self.status.state != "down" and self.spec.availability != "drain"

    def time_in_label(self, label: str) -> Timestamp:
        """Return the time that a label gives in seconds since 1970; 0 if it gives none."""
        text = self.spec.labels.get(label, "")
        return Timestamp(int(text) * SECOND_NS if re.fullmatch(r"[0-9]{1,10}", text) else 0)
