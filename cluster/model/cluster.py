"""The cluster object: settings, certificate authority and join tokens."""

from collections.abc import Mapping
from typing import Literal

import msgspec

from cluster.model.ids import ClusterId, NodeId, TokenId
from cluster.model.images.data_image import DataImage
from cluster.model.log_retention import LogRetention
from cluster.model.meta import Meta
from cluster.model.networks.network_view import DEFAULT_DATA_PORT
from cluster.model.nodes.generation import first_id, generation_of
from cluster.model.services.container import Driver
from cluster.model.spec_struct import Labels, ObjectStruct, SpecStruct, always
from cluster.model.units import SECOND_NS, DurationNs, Timestamp, Uint64
from cluster.model.volumes.backup_pin import BackupPin
from cluster.model.volumes.discarded_data import DiscardedData
from cluster.model.volumes.offsite import Offsite
from cluster.model.volumes.volume import AnonymousVolume, PathHome, VolumeHome
from cluster.model.volumes.volume_exchange import VolumeExchange
from cluster.model.volumes.volume_recovery import LeftVolume
from stack.engine_api.path_records import PathRecord

DEFAULT_HEARTBEAT_PERIOD_NS = 1 * SECOND_NS
MIN_HEARTBEAT_PERIOD_NS = 1 * SECOND_NS
DEFAULT_NODE_CERT_EXPIRY_NS = 90 * 24 * 3600 * SECOND_NS
DEFAULT_TASK_HISTORY = 5
DEFAULT_ADDRESS_POOL = "10.0.0.0/8"
DEFAULT_SUBNET_SIZE = 24


class OrchestrationConfig(SpecStruct, frozen=True, kw_only=True, gc=False):
    """`task_history_retention_limit`: tasks kept per slot with the live one; negative for all."""

    task_history_retention_limit: int | None = None


class RaftConfig(SpecStruct, frozen=True, kw_only=True, gc=False):
    """Raft settings, as Docker Swarm names them; a tick lasts 100 ms here."""

    snapshot_interval: Uint64 | None = None
    keep_old_snapshots: Uint64 | None = None
    log_entries_for_slow_followers: Uint64 | None = None
    election_tick: int = always(0)
    heartbeat_tick: int = always(0)


class DispatcherConfig(SpecStruct, frozen=True, kw_only=True, gc=False):
    """`heartbeat_period` in nanoseconds, 0 means the default.

    With a period below `MIN_HEARTBEAT_PERIOD_NS`, busy nodes would be marked as down.
    """

    heartbeat_period: DurationNs = 0


class CaConfig(SpecStruct, frozen=True, kw_only=True, gc=False):
    """`node_cert_expiry` in nanoseconds, 0 means the default."""

    node_cert_expiry: DurationNs = 0
    force_rotate: Uint64 = 0


class EncryptionConfig(SpecStruct, frozen=True, kw_only=True, gc=False):
    """Whether a restarted manager stays locked until it is given the unlock key."""

    auto_lock_managers: bool = always(value=False)


class TaskDefaults(SpecStruct, frozen=True, kw_only=True, gc=False):
    """Defaults for tasks without their own settings."""

    log_driver: Driver | None = None


class ClusterSpec(SpecStruct, frozen=True, kw_only=True, gc=False):
    """The spec of the cluster."""

    name: str = "default"
    labels: Labels = always({})
    orchestration: OrchestrationConfig = always(OrchestrationConfig())
    raft: RaftConfig = always(RaftConfig())
    dispatcher: DispatcherConfig = always(DispatcherConfig())
    ca_config: CaConfig = msgspec.field(default_factory=CaConfig, name="CAConfig")
    task_defaults: TaskDefaults = always(TaskDefaults())
    encryption_config: EncryptionConfig = always(EncryptionConfig())


class Rebalancing(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Progress of a rebalancing of tasks."""

    request: str  # the value of `REBALANCE_LABEL` that started it
    state: Literal["moving", "done", "stopped"] = "moving"
    moved: int = 0
    message: str = ""  # what it waits for, or why it stopped


class RootCa(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The cluster's certificate authority; `key_pem` never leaves the managers."""

    cert_pem: str
    key_pem: str

    def __repr__(self) -> str:
        """Leave the key out."""
        return "RootCa(...)"


class RootRotation(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A new root CA that already signs certificates, while nodes still trust the old root.

    `cross_signed_pem` is the new root's key certified by the old root, so that nodes that trust the
    old root accept certificates of the new root.
    """

    root: RootCa
    cross_signed_pem: str

    def __repr__(self) -> str:
        """Leave the key out."""
        return "RootRotation(...)"


class RetiredRoot(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """An old root CA, for nodes that were offline during the rotation and trust only this one.

    `cert_pem` is the old root's certificate, and `cross_signed_pem` the next root's key certified
    by the old root. At `until` the last certificate that the old root has signed expires.
    """

    cert_pem: str
    cross_signed_pem: str
    until: Timestamp


class RemovedNode(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A removed node, whose certificates are rejected; by `until` all of them have expired.

    `id` can also be the digest of one certificate of a demoted manager. `hostname` is for the
    tasks that the node has left in the history.
    """

    id: NodeId
    until: Timestamp
    hostname: str = ""


class AlertReceiver(SpecStruct, frozen=True, kw_only=True, gc=False):
    """A URL that gets alerts; `cluster.features.alerts` writes it."""

    url: str = ""
    kind: Literal["webhook", "heartbeat"] = "webhook"
    reported: Mapping[str, str] = {}  # the open problems that it was told about, by subject
    error: str = ""  # of the last request

    def __repr__(self) -> str:
        """Leave the URL out, which is a credential."""
        return "AlertReceiver(...)"


class Cluster(ObjectStruct, frozen=True, kw_only=True, gc=False, tag="cluster", tag_field="kind"):
    """The one cluster object.

    Tokens, `unlock_key` and the roots' keys are secrets: never log this object. `unlock_key` is
    empty unless managers are locked. `last_raft_id` is the last ID that a manager got in the Raft
    group; IDs are never reused.
    """

    id: ClusterId
    meta: Meta
    spec: ClusterSpec
    root_ca: RootCa
    worker_token: str
    manager_token: str
    last_raft_id: int = 1
    root_rotation: RootRotation | None = None
    retired_roots: tuple[RetiredRoot, ...] = ()  # oldest first
    removed_nodes: tuple[RemovedNode, ...] = ()
    unlock_key: str = ""
    rebalancing: Rebalancing | None = None  # written by the rebalancer
    address_pools: tuple[str, ...] = ()  # for networks without a subnet; empty for the default pool
    subnet_size: int = DEFAULT_SUBNET_SIZE  # their prefix length
    data_port: int = DEFAULT_DATA_PORT  # UDP port of the traffic between nodes
    offsite: Offsite | None = msgspec.field(default=None, name="elsewhere")  # has secrets
    volume_homes: Mapping[str, VolumeHome] = {}  # by name; written by `cluster.locality`
    path_homes: tuple[PathHome, ...] = ()  # oldest first; written by `cluster.locality`
    project_paths: Mapping[str, tuple[PathRecord, ...]] = {}  # by stack, also of removed ones
    anonymous_volumes: Mapping[str, AnonymousVolume] = {}  # by name; written by `cluster.locality`
    data_images: tuple[DataImage, ...] = ()  # oldest first; written when a service is removed
    volume_exchanges: tuple[VolumeExchange, ...] = ()  # written by restores
    left_volumes: tuple[LeftVolume, ...] = ()  # written by recoveries and by `cluster.locality`
    backup_pins: tuple[BackupPin, ...] = ()  # oldest first; written by `cluster.features.backups`
    discarded_data: tuple[DiscardedData, ...] = ()  # written by `cluster.features.backups`
    receivers: Mapping[str, AlertReceiver] = {}  # by name
    token_debts: Mapping[TokenId, Timestamp] = {}  # written by `cluster.api.tokens.token_time`
    log_retention: LogRetention = LogRetention()  # written by `cluster.features.logs`
    stored_format: int = 1  # written by `store.formats`, and never lowered
    format_reason: str = ""  # the feature that first needed it
    reached_release: str = ""  # of all nodes; read and written by `store.reached_release`

    @property
    def generation(self) -> int:
        """The generation of the Raft group."""
        return generation_of(self.last_raft_id)

    def begun_anew(self, generation: int) -> Cluster:
        """Return the cluster with its Raft IDs reset to the first ID of a new generation."""
        return msgspec.structs.replace(self, last_raft_id=first_id(generation))

    @property
    def task_history_limit(self) -> int:
        """Tasks kept per slot, the live one included; negative for all."""
        limit = self.spec.orchestration.task_history_retention_limit
        return DEFAULT_TASK_HISTORY if limit is None else limit

    @property
    def heartbeat_period_ns(self) -> DurationNs:
        """The interval of nodes' heartbeats, at least `MIN_HEARTBEAT_PERIOD_NS`."""
        period_ns = self.spec.dispatcher.heartbeat_period or DEFAULT_HEARTBEAT_PERIOD_NS
        return max(MIN_HEARTBEAT_PERIOD_NS, period_ns)

    @property
    def signing_root(self) -> RootCa:
        """The root CA that signs new certificates."""
        return self.root_rotation.root if self.root_rotation else self.root_ca

    @property
    def node_cert_expiry_ns(self) -> DurationNs:
        """How long a node's certificate is valid."""
        return self.spec.ca_config.node_cert_expiry or DEFAULT_NODE_CERT_EXPIRY_NS

    def __repr__(self) -> str:
        """Name the cluster without its secrets."""
        return f"Cluster(id={self.id!r})"
