"""Defines how the API uses the node that it runs on; `cluster.daemon` implements `LocalNode`.

The module also has the requests that a node accepts, and the errors of nodes that cannot answer for
the cluster, most of them in the words of Docker.

A plain container is one that belongs to no task, as from ``docker run``. Its place in a cluster
network is an attachment, which reserves its address there.
"""

from collections.abc import (
    AsyncGenerator,
    AsyncIterable,
    Awaitable,
    Callable,
    Iterable,
    Mapping,
    Sequence,
)
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from typing import TYPE_CHECKING, Any, Literal, NamedTuple, Protocol

from cluster.errors import NoLeader, NotLeader, NotManager, Unavailable
from cluster.metrics.page import MetricsPage
from cluster.model.audit import CLUSTER_ITSELF, AuditedChange, Author
from cluster.model.cluster import ClusterSpec
from cluster.model.ids import NodeId, TaskId
from cluster.model.images.pushed_image import PushedImage
from cluster.model.messages.closed_ports import PortsOrder, PortsReport
from cluster.model.messages.container_request import ContainerRequest
from cluster.model.messages.diagnosis import Finding
from cluster.model.messages.logs import LogLine, LogOptions, LogSelection
from cluster.model.messages.node_paths import PathsOrder, PathsReport
from cluster.model.networks.attachment import PlainAttachment
from cluster.model.networks.network_view import NodeView
from cluster.model.nodes.certificate_expiry import expiry_error
from cluster.model.nodes.manager_lag import ManagerLag
from cluster.model.nodes.node import Availability, Node
from cluster.model.services.service import Service
from cluster.model.spec_struct import ObjectStruct
from cluster.model.tasks.task import Task
from cluster.model.token import DeployToken
from cluster.model.units import Timestamp
from cluster.model.volumes.offsite import Destination
from cluster.rpc.messages import ForwardPart, ForwardRequest, ManagerAddress
from cluster.store.state import Admission, ClusterState
from cluster.store.transaction import ClusterStore
from stack.engine_api.docker_phrases import NO_MANAGER, OF_WORKERS

if TYPE_CHECKING:  # payloads know this module, and do no I/O
    from pathlib import Path

    from cluster.ca.readmission import Application
    from cluster.rpc.running_request import RunningRequest

LocalState = Literal["inactive", "pending", "active", "error", "locked"]

NOT_IN_SWARM = (
    f'This node {NO_MANAGER}. Use "docker swarm init" or "docker swarm join" '
    "to connect this node to swarm and try again."
)
IS_WORKER = (
    f"This node {NO_MANAGER}. {OF_WORKERS} to view or modify cluster "
    "state. Please run this command on a manager node or promote the current node to a manager."
)
LOCKED = (
    "Swarm is encrypted and needs to be unlocked before it can be used. "
    'Please use "docker swarm unlock" to unlock it.'
)
LOCKED_LEAVES = (
    "Swarm is encrypted and locked. Please unlock it first or use `--force` to ignore this message."
)
ALREADY_IN_SWARM = (
    'This node is already part of a swarm. Use "docker swarm leave" to leave this swarm '
    "and join another one."
)
NOT_PART_OF_SWARM = "This node is not part of a swarm"
LAST_MANAGER_LEAVES = (
    "You are attempting to leave the swarm on a node that is participating as a manager. "
    "Removing the last manager erases all current state of the swarm. "
    "Use `--force` to ignore this message. "
)


MANAGER_LEAVES = (
    "You are attempting to leave the swarm on a node that is participating as a manager. "
    "{consequence}"
    "The only way to restore a swarm that has lost consensus is to reinitialize it with "
    "`--force-new-cluster`. Use `--force` to suppress this message."
)
STILL_MANAGED = (
    "{count} of {all} managers answer, and {why}, so the cluster still works. If this manager "
    "continues alone, the others become workers, and changes that it has not received are lost. To "
    "do it anyway: `stack cluster init --force-new-cluster --depose-managers`"
)
TOO_FEW_LEFT = (
    "Removing this node leaves {left} managers out of {all}. "
    "Without a Raft quorum your swarm will be inaccessible. "
)


class LeaderRequired(NotLeader):
    """Only the leader can handle this; nothing was done yet, so the request can be forwarded."""

    def __init__(self, why: str = "this manager is not the leader") -> None:
        super().__init__(why)


class CertificateExpired(NoLeader):
    """This manager has no leader, because its own certificate or those of others have expired."""


class LocalNodeInfo(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """This node's membership in a cluster.

    `addr` is the IP address that the node advertises; with `is_translated` it belongs to a router
    that forwards to this machine. `error` explains the state "error", and is a warning to users on
    an active node. `control_available` is set on a manager that can answer for the cluster.
    `expiry` says that the node's certificate has expired, in the words of `own_expiry`.
    """

    node_id: NodeId = NodeId("")
    addr: str = ""
    is_translated: bool = False
    local_state: LocalState = "inactive"
    control_available: bool = False
    error: str = ""
    expiry: str = ""
    is_connected: bool = False  # it has a session with the leader
    remote_managers: tuple[ManagerAddress, ...] = ()


class MemberRequest(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """How a node becomes a member; addresses are host:port, host, an interface's name, or empty."""

    listen_addr: str = ""
    advertise_addr: str = ""
    data_path_addr: str = ""
    availability: Availability = "active"


class InitRequest(MemberRequest, frozen=True, kw_only=True, gc=False):
    """How to initialize a cluster.

    `spec` is complete: missing members were replaced by their defaults. `author` is the caller.
    """

    data_path_port: int = 0
    force_new_cluster: bool = False
    depose_managers: bool = False  # with `force_new_cluster`: even if they can go on
    spec: ClusterSpec = ClusterSpec()
    default_addr_pool: tuple[str, ...] = ()
    subnet_size: int = 0
    author: Author = CLUSTER_ITSELF


class JoinRequest(MemberRequest, frozen=True, kw_only=True, gc=False):
    """How to join a cluster: managers to contact (host:port) and the secret token."""

    remote_addrs: tuple[str, ...] = ()
    join_token: str = ""

    def __repr__(self) -> str:
        """Leave the token out."""
        return f"JoinRequest(remote_addrs={self.remote_addrs!r})"


class RestoreRequest(MemberRequest, frozen=True, kw_only=True, gc=False):
    """How to restore a cluster: with the backup's passphrase."""

    passphrase: str
    keep_root: bool = False  # keeps the root CA and the join tokens
    source: Destination | None = None  # has the backup, the images and the volumes
    generation: str = ""  # of the backup there
    author: Author = CLUSTER_ITSELF

    def __repr__(self) -> str:
        """Leave the passphrase out."""
        return f"RestoreRequest(advertise_addr={self.advertise_addr!r})"


class LogFeed(AsyncIterable[Sequence[tuple[Task, Sequence[LogLine]]]], Protocol):
    """The log lines that one reader receives: tasks with some of their lines, as they have arrived.

    The lines belong to the task that they are with, whatever they say themselves.
    """

    @property
    def missing(self) -> Mapping[TaskId, NodeId]:
        """The tasks whose nodes are not available."""


class LogSource(Protocol):
    """Collects the logs of tasks from their nodes."""

    def open(self, selection: LogSelection, options: LogOptions) -> AbstractContextManager[LogFeed]:
        """Open the log of a service's tasks or of one task; leaving the context closes it."""


StateMetrics = Callable[[MetricsPage, ClusterState], None]
ServiceMembers = Callable[[Service], Mapping[str, Any]]


class Extensions(NamedTuple):
    """What features add to the handlers of the core; their own routes are in `ServedNode`."""

    admission: tuple[Admission, ...] = ()
    metrics: Sequence[StateMetrics] = ()
    service_members: Sequence[ServiceMembers] = ()

    def members_of(self, service: Service) -> dict[str, Any]:
        """Return the members that features add to the JSON of a service."""
        members: dict[str, Any] = {}
        for members_of_feature in self.service_members:
            members.update(members_of_feature(service))
        return members


class NodeDirectories(Protocol):
    """The directories in which a node keeps its files."""

    @property
    def tasks(self) -> Path:
        """The directory of the agent, on every node."""

    @property
    def images(self) -> Path:
        """The directory of pushed images, on managers."""


class SpareHost(NamedTuple):
    """A node that is in no cluster. Its `directories` are empty, and are deleted afterwards."""

    directories: NodeDirectories
    run_directory: Path  # in memory
    engine_socket: Path
    network_socket: Path
    forbidden: frozenset[str]


ReadBackup = Callable[[NodeDirectories], Awaitable[ClusterState]]
"""Returns the state in a backup of the cluster, and puts the files that belong to it in place."""


class NetworkAttachments(Protocol):
    """The places of this node's plain containers in the cluster's networks."""

    async def attach(self, network: str, address: str, address6: str) -> PlainAttachment:
        """Attach a plain container of this node to a network; return its place once that is ready.

        Args:
            network: the cluster's network, by name or ID.
            address: the container's address, empty for any.
            address6: the same for IPv6.

        Raises:
            NotFound: the cluster has no such network.
            PermissionDenied: plain containers may not join it.
            FailedPrecondition: no address is free, or this node has no network process.
            Unavailable: no manager responds, or the network is not ready in time.
        """

    async def release(self, attachment_id: TaskId) -> None:
        """Release a place that no container uses."""

    def confirm(self, attachment_id: TaskId) -> None:
        """Note that a place has its container; the place is released together with it.

        The container may be removed before the next report.
        """


class RemoteContainers(Protocol):
    """Reaches the containers of all nodes, through `cluster.dispatcher.node_requests`."""

    def open(
        self, node: Node, request: ContainerRequest
    ) -> AbstractAsyncContextManager[RunningRequest]:
        """Send a request to a node; leaving the context ends it there.

        Raises:
            Unavailable: the node cannot be reached.
        """

    async def record(self, author: Author, action: str, stack: str, change: AuditedChange) -> None:
        """Have the leader record who enters or changes a container, or has pushed an image.

        Raises:
            ClusterError: there is no leader.
        """

    async def record_refusal(self, author: Author, action: str, reason: str) -> None:
        """Have the leader record what a deploy token was refused; raises as `record`."""


class OwnCertificate(Protocol):
    """Replaces this node's expired certificate; see `cluster.ca.readmission`.

    A certificate that has not expired stays. Errors are those of `check_successor`.
    """

    def application(self) -> Application:
        """Return what a manager needs to sign a new certificate."""

    def use_provisional(self, certificate_pem: str) -> None:
        """Use a certificate among the managers only, without storing it."""

    async def replace_expired(self, certificate_pem: str, root_pem: str) -> None:
        """Store and use a certificate, and trust its root, which may be a newer one."""


class LocalManager(Protocol):
    """The manager of this node, beside the other managers."""

    async def wait_leader(self) -> bool:
        """Wait until there is a leader, and return whether it is this node.

        Raises:
            NotLeader: there is none for longer than an election takes.
        """

    def last_known_state(self) -> ClusterState:
        """Return this manager's copy of the state, which may be months old without a leader."""

    def is_voter(self, raft_id: int) -> bool:
        """Whether a manager counts for the majority, which a new one does once it has caught up."""

    def lag_of(self, node: Node) -> ManagerLag | None:
        """Return how far a manager lags behind the leader, None if it keeps up.

        On a follower as of the last `ensure_current`.
        """

    def forward(self, request: ForwardRequest) -> AsyncGenerator[ForwardPart]:
        """Send a request to the leader, and yield the parts of its response.

        Raises:
            NotLeader: there is none, or the manager does not lead any more; nothing was done.
            Unavailable: the leader failed; the request may have been carried out.
        """

    async def check_demotion(self, node: Node) -> None:
        """Check that the other managers can go on when this one is demoted.

        Raises:
            FailedPrecondition: they would lose their quorum, or it is the last manager.
        """

    def pushed_images(self, name: str) -> tuple[PushedImage, ...]:
        """Return the images that were pushed to the cluster under a name."""

    def image_records(self) -> Iterable[PushedImage]:
        """Return the records of all pushed images, also of removed ones; any thread may ask."""

    async def find_paths(
        self, nodes: Iterable[Node], order: PathsOrder, token: DeployToken | None
    ) -> Mapping[NodeId, PathsReport]:
        """Return what nodes say of some paths, as far as a token may know; only on the leader."""

    async def find_closed_ports(
        self, nodes: Sequence[Node], order: PortsOrder
    ) -> Mapping[NodeId, PortsReport]:
        """Return what nodes say of their firewalls; only on the leader."""

    def leave_warning(self) -> str:
        """Return what a user must know before this manager leaves."""


class RetainedState(ObjectStruct, frozen=True, kw_only=True):
    """Where a node keeps the state of a cluster that its last manager has left, and until when."""

    directory: str
    until: Timestamp


class LocalNode(Protocol):
    """The node that serves this API."""

    @property
    def extensions(self) -> Extensions:
        """What features add to the handlers of the core; only a manager needs it."""

    def info(self) -> LocalNodeInfo:
        """Return the node's present membership."""

    async def add_metrics(self, page: MetricsPage) -> None:
        """Add what this node knows of itself to the response to a scrape."""

    def leader_id(self) -> NodeId | None:
        """Return the leader as far as this node knows; None if unknown."""

    def manager(self) -> LocalManager:
        """Return this node's manager.

        Raises:
            NotManager: there is none; `not_manager` gives the error.
        """

    def certificate(self) -> OwnCertificate:
        """Return this node's certificate.

        Raises:
            NotManager: the node is locked, or in no cluster.
        """

    def store(self) -> ClusterStore:
        """Return the cluster's store for changes.

        Raises:
            NotManager: this node holds no state; `not_manager` gives the error.
            LeaderRequired: another manager leads.
        """

    def replica(self) -> ClusterStore:
        """Return this node's copy of the cluster's state, to read.

        It may lag behind the leader's, unless `ensure_current` was awaited just before.

        Raises:
            NotManager: this node holds no state; `not_manager` gives the error.
            Unavailable: it has just started and does not know yet what it has missed.
        """

    async def wait_news(self) -> None:
        """Wait until `replica` or `leader_id` may have changed; only one task may call this."""

    async def ensure_current(self) -> None:
        """Return once `replica` holds everything acknowledged before this call.

        On a worker it returns at once.

        Raises:
            NotLeader: no majority of the managers responds.
            LeaderRequired: this node's copy is too far behind.
        """

    def logs(self) -> LogSource:
        """Return the source of tasks' logs; errors as with `store`."""

    def part[T](self, kind: type[T]) -> T:
        """Return the object of a class that a feature has set up on this manager.

        Raises:
            NotManager: this node is a worker.
        """

    def leading_part[T](self, kind: type[T]) -> T:
        """Return the same as `part` on the leader; errors as with `store`."""

    async def diagnose(
        self, on_leader: Callable[[], Awaitable[Sequence[Finding]]]
    ) -> tuple[Finding, ...]:
        """Return what this manager knows of its own problems, and on the leader also `on_leader`.

        Raises:
            NotManager: this node is a worker.
            LeaderRequired: another manager leads.
        """

    def containers(self) -> RemoteContainers:
        """Return the way to containers of other nodes.

        Raises:
            NotManager: this node is a worker.
        """

    def attachments(self) -> NetworkAttachments:
        """Return the places of plain containers in networks.

        Raises:
            NotManager: the node is in no cluster.
        """

    def network_view(self) -> NodeView | None:
        """Return this node's view of the cluster's networks, None if it has none yet.

        Raises:
            NotManager: the node is in no cluster.
        """

    async def init(self, request: InitRequest) -> NodeId:
        """Initialize a cluster with this node as its first manager, and return once it leads.

        Raises:
            InvalidArgument: an address is invalid or not this node's.
            Unavailable: the node is already in a cluster.
        """

    async def join(self, request: JoinRequest) -> None:
        """Join a cluster, and return once this node is a member.

        Raises:
            InvalidArgument: an invalid token or address.
            Unavailable: the node is already in a cluster, or no manager responds.
        """

    async def backup(self, passphrase: str) -> bytes:
        """Return an encrypted backup of the cluster's state as `replica` has it.

        Raises:
            NotManager: this node is a worker.
            InvalidArgument: the passphrase is too short.
        """

    async def restore(self, request: RestoreRequest, content: bytes | ReadBackup) -> NodeId:
        """Restore a cluster with this node as its only manager, and return once it leads.

        Raises:
            InvalidArgument: the backup cannot be used, or an address is invalid; nothing is
                changed.
            Unauthenticated: the passphrase is wrong.
            Unavailable: the node is already in a cluster.
        """

    def as_spare_host(self) -> AbstractAsyncContextManager[SpareHost]:
        """Lend this node to other work, and let it join no cluster meanwhile.

        Raises:
            Unavailable: the node is in a cluster, or its engine does not respond.
        """

    async def unlock(self, unlock_key: str) -> None:
        """Unlock this manager, and return once it participates again, or after a timeout.

        Raises:
            InvalidArgument: the text does not have the form of a key.
            Unauthenticated: the key is wrong.
            FailedPrecondition: the node is not locked.
        """

    async def leave(self, *, force: bool) -> RetainedState | None:
        """Leave the cluster; a manager leaves only with `force`, and the last one ends the cluster.

        The other managers demote this node first, so that their quorum does not need it. With
        `force` it leaves even if they do not; then its state may be the last copy.

        Return where the state is kept if no other manager has it, None otherwise.

        Raises:
            Unavailable: not in a cluster, or a manager without `force`.
        """


def not_manager(info: LocalNodeInfo) -> NotManager:
    """Return the error of a node that cannot answer for the cluster."""
    if info.local_state == "inactive":
        return NotManager(NOT_IN_SWARM)
    if info.expiry and info.local_state in ("locked", "active"):
        besides = LOCKED if info.local_state == "locked" else IS_WORKER
        return NotManager(f"{expiry_error(info.expiry)} {besides}")
    if info.local_state == "locked":
        return NotManager(LOCKED)
    if info.local_state == "error" and info.error:
        return NotManager(f"This node could not start as a member of the swarm: {info.error}")
    if info.local_state == "pending":
        return NotManager("This node is starting or joining a swarm and not ready yet. Try again.")
    return NotManager(f"{IS_WORKER} It {info.error}." if info.error else IS_WORKER)


def already_in_swarm() -> Unavailable:
    """Return the error for `init` or `join` on a member."""
    return Unavailable(ALREADY_IN_SWARM)
