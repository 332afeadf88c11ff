"""Defines the requests and responses between nodes, whose methods are in `cluster.rpc.methods`.

In a session of a node with the leader, ``Session`` registers the node and streams what concerns it
as a whole; ``Assignments`` streams its tasks, first the full set and then differences;
``Heartbeat`` reports that the node is alive, and ``UpdateTaskStatus`` what its tasks do. All but
the first contain the ID of the session that ``Session`` opened, so that late requests of an earlier
session are recognized.

Nodes have no port for requests. A manager that needs another node has the leader order it to open a
line (`LineOrder`), a stream of orders, to the manager. For each order the node opens a stream in
both directions, on which it gets one request and returns the response. The request is structured
data and not HTTP text: the node checks it, and builds the request to its engine itself.

All of these are wire formats: nodes of different versions exchange them during an upgrade.
"""

import msgspec

from cluster.model.audit import AuditedChange, Author
from cluster.model.ids import ConfigId, NetworkId, NodeId, SecretId, ServiceId, TaskId
from cluster.model.images.pushed_image import PushedImage
from cluster.model.images.registry_login import RegistryLogin
from cluster.model.log_retention import LogRetention
from cluster.model.messages.closed_ports import PortsOrder
from cluster.model.messages.container_request import ContainerRequest
from cluster.model.messages.diagnosis import DiagnosisOrder, NodeDiagnosis
from cluster.model.messages.logs import LogLine, LogOptions
from cluster.model.messages.network_counters import CountersOrder
from cluster.model.messages.node_images import ImagesOrder
from cluster.model.messages.node_paths import PathsOrder
from cluster.model.messages.usage import UsageOrder
from cluster.model.networks.attachment import PlainEndpoint
from cluster.model.networks.network_view_change import ViewChange
from cluster.model.nodes.manager_lag import ManagerLag
from cluster.model.nodes.node import Node, NodeDescription
from cluster.model.services.secrets_configs import Config, Secret
from cluster.model.spec_struct import ObjectStruct
from cluster.model.tasks.task import Task, TaskStatus
from cluster.model.units import DurationNs, Timestamp
from cluster.model.volumes.volume import NodeVolume, VolumeBackup
from cluster.raft.messages import InstallSnapshot, Message


class ManagerAddress(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The address (host:port) of a manager."""

    node_id: NodeId
    addr: str


class SessionRequest(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Opens a session; `addr` is the node's IP address for the traffic of networks.

    `manager_addr` is the host:port on which other nodes reach it while it is a manager, with the
    address that it advertises. `note` is a message about the node for users. `running` are the
    tasks that it was last told to run and still runs; it may keep them if it was down.

    `had_session` says that this process has had a session before, and `stall_ns` for how long it
    has stood still since. `unreached_leader` is a manager to which it has just failed to connect.
    """

    description: NodeDescription
    addr: str = ""
    manager_addr: str = ""
    note: str = ""
    running: frozenset[TaskId] = frozenset()
    had_session: bool = False
    stall_ns: DurationNs = 0
    unreached_leader: str = ""


class LineOrder(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Orders a node to open a line to the manager at `addr` (host:port), once for each ID."""

    id: str
    addr: str


class SessionMessage(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Sent at the start of a session, and again whenever one of its fields has changed.

    `root_ca_pem` is the root to trust, `issuer_pem` the one that signs certificates: a node with a
    certificate of another issuer renews it at once. `diagnosis` orders the node to run a diagnosis,
    `counters` to report its network counters, `images` to count or remove its images, `usage` to
    report what it uses, `paths` to look for paths, `lines` to open lines to managers, once for each
    ID. `generation` is that of the cluster: a node ignores managers of an older generation than it
    knows. `heartbeat_key` is the secret for `cluster.rpc.heartbeat_connection`. With
    `is_crowded` the node opens no second connection for its assignments. If the leader is lost, the
    node waits for a random part of `spread_s` before it registers again.
    """

    session_id: str
    node: Node
    managers: tuple[ManagerAddress, ...] = ()
    heartbeat_period_ns: DurationNs = 0
    root_ca_pem: str = ""
    issuer_pem: str = ""
    diagnosis: DiagnosisOrder | None = None
    counters: tuple[CountersOrder, ...] = ()
    images: tuple[ImagesOrder, ...] = ()
    generation: int = 0
    usage: tuple[UsageOrder, ...] = ()
    lines: tuple[LineOrder, ...] = ()
    heartbeat_key: str = ""
    paths: tuple[PathsOrder, ...] = ()
    ports: tuple[PortsOrder, ...] = ()
    is_crowded: bool = False
    spread_s: float = 0.0
    log_retention: LogRetention = LogRetention()


class ReportRequest[Report](ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The node's response to an order."""

    order_id: str
    answer: Report


class DiagnosisRequest(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The result of a diagnosis, in response to an order."""

    session_id: str
    order_id: str
    diagnosis: NodeDiagnosis


class HeartbeatRequest(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The node is alive."""

    session_id: str


class HeartbeatResponse(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Time until the next heartbeat, in nanoseconds."""

    period_ns: DurationNs


class AssignmentsRequest(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Requests the node's tasks."""

    session_id: str


class AssignmentsMessage(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The tasks that the node must run.

    With `is_complete` the node removes every task that is not in `tasks`; otherwise `tasks` are new
    or changed, and `removed` are removed. The same holds for the secrets, configs and registry
    logins that the tasks need. `view` updates the node's view of the networks, and `drained` lists
    tasks that are about to end and get no new connections from any node. `sequence` counts from 0
    in a stream: after a gap the node must open the stream again.
    """

    sequence: int
    is_complete: bool = False
    tasks: tuple[Task, ...] = ()
    removed: tuple[TaskId, ...] = ()
    secrets: tuple[Secret, ...] = ()
    removed_secrets: tuple[SecretId, ...] = ()
    configs: tuple[Config, ...] = ()
    removed_configs: tuple[ConfigId, ...] = ()
    logins: tuple[RegistryLogin, ...] = ()
    removed_logins: tuple[ServiceId, ...] = ()
    view: ViewChange | None = None
    drained: tuple[TaskId, ...] = ()
    more_secrets: tuple[SecretId, ...] = ()  # too large for this message; the next ones have them


class AcknowledgeViewRequest(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The node has applied the view of this revision, except for the networks that failed."""

    session_id: str
    revision: int
    failed: tuple[NetworkId, ...] = ()


class TaskStatusUpdate(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A task's newest observed status."""

    task_id: TaskId
    status: TaskStatus


class UpdateTaskStatusRequest(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Reports statuses of the node's own tasks; others are refused.

    `sent_at` is the node's time, which may differ from the leader's.
    """

    session_id: str
    updates: tuple[TaskStatusUpdate, ...]
    sent_at: Timestamp = Timestamp(0)


class AttachRequest(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Requests an address for a plain container in a network, by the network's name or ID.

    `address` and `address6` are the requested ones, "" for any.
    """

    network: str
    address: str = ""
    address6: str = ""


class AttachResponse(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The IDs of the attachment and its network, and the address with its prefix length."""

    attachment_id: TaskId
    network_id: NetworkId
    address: str
    address6: str = ""  # the requested one, without a prefix length


class PlainContainersRequest(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """All attachments of plain containers on the node's engine.

    Addresses of attachments that are not listed are released, as are those in `released`, which no
    container has used.
    """

    endpoints: tuple[PlainEndpoint, ...] = ()
    released: tuple[TaskId, ...] = ()


class PlainContainersResponse(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The number of new attachments that the request did not list: the node repeats it soon."""

    unseen: int = 0


class LogOrder(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Orders a task's log; with `is_closed` the log `log_id` has no reader any more."""

    log_id: str
    task_id: TaskId = TaskId("")
    options: LogOptions = LogOptions()
    is_closed: bool = False


class PublishLogsRequest(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Lines of a task's log; with `is_end` the last ones, and `error` says why any are missing."""

    log_id: str
    task_id: TaskId
    lines: tuple[LogLine, ...] = ()
    is_end: bool = False
    error: str = ""


class PublishLogsResponse(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Whether the log still has a reader; while `is_full`, the node polls without lines."""

    is_wanted: bool = True
    is_full: bool = False


class VolumesReport(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The named volumes of a node's engine, and those that its stackd has removed."""

    volumes: tuple[NodeVolume, ...] = ()
    removed: tuple[str, ...] = ()
    backups: tuple[VolumeBackup, ...] = msgspec.field(default=(), name="copies")


class LineRequest(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Requests that the leader order a node to open a line to the manager at `addr`."""

    node_id: NodeId
    addr: str


class RequestOrder(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Orders the node to fetch a request; one that `is_bulk` needs a connection of its own."""

    id: str
    is_bulk: bool = False


_NO_STEP = msgspec.Raw()


class RequestPart(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """From the manager: first the request or step, then its data; `is_end` after the last."""

    request: ContainerRequest | None = None
    step: msgspec.Raw = _NO_STEP  # a `NodeStep`; only the node's features know its type
    data: bytes = b""
    is_end: bool = False


class ResponsePart(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """From the node: first the ID of the request, then the response's head, then its data.

    `error` is the reason why there is no response, or no more of it, and `kind` the class of the
    error in `cluster.errors`. `error` is the whole sentence, which ends with the `hint`.
    """

    id: str = ""
    status: int = 0
    reason: str = ""
    headers: tuple[tuple[str, str], ...] = ()
    data: bytes = b""
    is_end: bool = False
    error: str = ""
    kind: str = ""
    hint: str = ""


class AccessRecord(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Asks the leader to record who has entered or changed a container, or was refused."""

    author: Author
    action: str
    stack: str = ""
    change: AuditedChange | None = None
    refusal: str = ""


class GoodbyeRequest(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The node stops, so its tasks may move at once; with `is_leaving` it leaves the cluster."""

    session_id: str
    is_leaving: bool = False


class RestartRequest(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The node's stackd ends while its containers keep running, and is expected back soon."""

    session_id: str


class OutageRequest(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The node cannot run tasks, as its engine does not respond; `reason` is for users."""

    reason: str
    is_hanging: bool = False  # otherwise it has ended, and has probably stopped its containers


class TakeOverRequest(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A follower asks to lead, because a node reaches it and not the leader."""

    node_id: NodeId


class RenewCertificateRequest(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Requests a new certificate for the key of `csr_pem`."""

    csr_pem: str


class RaftBatch(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Raft messages to one member, in order; replies go to `sender_addr` (host:port).

    It is also the response to such a batch, with the replies that the member has at once. With a
    `repeat_key` in it, the leader may repeat its heartbeat (`cluster.replication.repeats`).
    """

    messages: tuple[Message, ...]
    sender_addr: str = ""
    repeat_key: str = ""


class BatchChunk(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A chunk of an encoded `RaftBatch`: `data` belongs at `offset` of `total` bytes.

    `number` distinguishes the batches of one sender.
    """

    sender: int
    to: int
    number: int
    total: int
    offset: int
    data: bytes
    sender_addr: str = ""


class BatchProgress(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """How many bytes of the batch the receiver has; after the last chunk also its replies."""

    received: int
    messages: tuple[Message, ...] = ()


class SnapshotChunk(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A chunk of a snapshot's state: `data` belongs at `offset` of `total` bytes."""

    message: InstallSnapshot
    total: int
    offset: int
    data: bytes
    sender_addr: str = ""


class SnapshotProgress(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """How many bytes of the snapshot the receiver has: the sender continues there."""

    received: int


class ReadIndex(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A manager's state is current once it has applied its log up to `index`.

    `lagging` are the managers that lag behind the leader.
    """

    index: int
    lagging: tuple[ManagerLag, ...] = ()


class ForwardRequest(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """An API request forwarded to the leader; `target` is the path with the query, unchanged.

    `caller` is the client that sent it to the forwarding manager, `origin` the client's address. A
    deploy token stays in the headers and is checked by the leader. `newest` is the newest version
    of the API that the forwarding manager serves, which depends on its engine.
    """

    method: str
    target: str
    caller: str = ""
    origin: str = ""
    newest: str = ""
    headers: tuple[tuple[str, str], ...] = ()
    body: bytes = b""

    def __repr__(self) -> str:
        """Leave out the body, which may hold secrets."""
        return f"ForwardRequest({self.method} {self.target})"


class ForwardPart(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A part of the leader's response: first status and headers, then chunks of the body."""

    status: int = 0
    reason: str = ""
    headers: tuple[tuple[str, str], ...] = ()
    body: bytes = b""

    def __repr__(self) -> str:
        """Leave out the body, which may hold secrets."""
        return f"ForwardPart(status={self.status})"


class BlobRequest(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Requests a blob of a pushed image, by its digest, from `offset` on.

    With `is_image` the digest must be that of a whole image.
    """

    digest: str
    offset: int = 0
    is_image: bool = False


class BlobChunk(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The next bytes of a blob, and the `size` of the whole blob."""

    size: int
    data: bytes = b""


class ImagesRequest(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """What a manager knows of pushed images."""

    images: tuple[PushedImage, ...] = ()


class ImagesResponse(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The images that the other manager knows, and the digests of those that it lacks parts of.

    `refused` says by digest why that manager cannot store some of the images.
    """

    images: tuple[PushedImage, ...] = ()
    incomplete: tuple[str, ...] = ()
    refused: dict[str, str] = {}


class Empty(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A request or response without members."""
