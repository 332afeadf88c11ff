"""The `Protocol` by which the API uses the node that it runs on; `cluster.daemon` implements it.

Beside it are the requests that it accepts, and the errors of nodes that cannot answer for the
cluster, most of them in the words of Docker.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager
from typing import Literal, Protocol

from cluster.api.elsewhere_control import OffsiteControl
from cluster.api.remote_containers import RemoteContainers
from cluster.api.volume_control import VolumeControl
from cluster.errors import NotLeader, NotManager, Unavailable
from cluster.metrics.page import MetricsPage
from cluster.model.attachment import PlainAttachment
from cluster.model.audit import CLUSTER_ITSELF, Author
from cluster.model.cluster import ClusterSpec
from cluster.model.diagnosis import Finding
from cluster.model.ids import NetworkId, NodeId, TaskId
from cluster.model.logs import LogLine, LogOptions, LogSelection
from cluster.model.manager_lag import ManagerLag
from cluster.model.network_counters import NetworkCount
from cluster.model.network_view import NodeView
from cluster.model.node import Availability, Node
from cluster.model.node_images import ImagesOnNode, UsedImages
from cluster.model.offsite import Destination
from cluster.model.pushed_image import BlobState, ImageCopies, PushedImage
from cluster.model.spec_struct import ObjectStruct
from cluster.model.task import Task
from cluster.model.units import Timestamp
from cluster.model.usage import ClusterUsage, UsageHistories
from cluster.rpc.messages import ForwardPart, ForwardRequest, ManagerAddress
from cluster.store.transaction import ClusterStore

LocalState = Literal["inactive", "pending", "active", "error", "locked"]

NOT_IN_SWARM = (
    'This node is not a swarm manager. Use "docker swarm init" or "docker swarm join" '
    "to connect this node to swarm and try again."
)
IS_WORKER = (
    "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster "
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

    def __init__(self, why: str = "this manager does not lead") -> None:
        super().__init__(why)


class LocalNodeInfo(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """This node's membership in a cluster.

    `addr` is the IP address that the node advertises; with `is_translated` it belongs to a router
    that forwards to this machine. `error` explains the state "error", and is a warning to users on
    an active node. `control_available` is set on a manager that can answer for the cluster.
    """

    node_id: NodeId = NodeId("")
    addr: str = ""
    is_translated: bool = False
    local_state: LocalState = "inactive"
    control_available: bool = False
    error: str = ""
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
    keep_root: bool = False  # and the join tokens
    source: Destination | None = None  # has the backup, the images and the volumes
    generation: str = ""  # of the backup there
    author: Author = CLUSTER_ITSELF

    def __repr__(self) -> str:
        """Leave the passphrase out."""
        return f"RestoreRequest(advertise_addr={self.advertise_addr!r})"


LogFeed = AsyncIterable[Sequence[tuple[Task, Sequence[LogLine]]]]
"""The log lines that one reader receives: tasks with some of their lines, as they have arrived.

The lines belong to the task that they are with, whatever they say themselves.
"""


class LogSource(Protocol):
    """Collects the logs of tasks from their nodes."""

    def open(self, selection: LogSelection, options: LogOptions) -> AbstractContextManager[LogFeed]:
        """Open the log of a service's tasks or of one task; leaving the context closes it."""
        ...


class PushedImages(Protocol):
    """The images that users have pushed to the cluster, as this manager has them."""

    @property
    def images(self) -> tuple[PushedImage, ...]:
        """The images that managers keep."""
        ...

    def named(self, image: str) -> tuple[PushedImage, ...]:
        """Return those that were pushed under a name."""
        ...

    async def blob_state(self, digest: str, token: str = "", push: str = "") -> BlobState:
        """Return how much of a blob this manager has, of an unfinished one what a token has sent.

        Raises:
            InvalidArgument: the digest is invalid.
        """
        ...

    async def write_blob(
        self, digest: str, offset: int, size: int, data: bytes, token: str = "", push: str = ""
    ) -> BlobState:
        """Append a chunk to a blob of `size` bytes; the result says where to go on.

        `push` tells the pushes of one sender apart, also in `blob_state`; it may be "".

        Raises:
            InvalidArgument: the blob does not have this digest.
            FailedPrecondition: there is no space for it.
            PermissionDenied: the deploy token of this name has no room left.
        """
        ...

    async def check_room(self, token: str) -> None:
        """Check that the deploy token of this name may push a further image.

        Raises:
            PermissionDenied: it has too many.
        """
        ...

    async def push(
        self, image: str, digest: str, author: str, stacks: tuple[str, ...] = ()
    ) -> ImageCopies:
        """Record an image whose blobs are here, and bring it to the other managers.

        Returns after some seconds; while managers are `pending`, call it again. `stacks` are those
        of the caller's deploy token.

        Raises:
            FailedPrecondition: a blob is missing.
        """
        ...

    def used(self) -> UsedImages:
        """Return the images that services, their tasks and kept revisions name."""
        ...

    async def remove_unused(self, unused_for_ns: int) -> tuple[tuple[PushedImage, ...], int]:
        """Remove images that no service or kept revision uses, on all managers.

        Args:
            unused_for_ns: since their last push.

        Returns:
            The removed images, and how many bytes that has freed on this manager.

        Raises:
            NotLeader: this manager may not know yet what newer services use.
        """
        ...


class NodeQueries(Protocol):
    """Queries that the leader sends to the nodes, and their summarized responses.

    Each raises NotLeader when this manager ceases to lead.
    """

    async def count(self, network_id: NetworkId) -> NetworkCount:
        """Query the nodes in a network for its statistics.

        Raises:
            NotFound: there is no such network.
        """
        ...

    async def usage(self) -> ClusterUsage:
        """Return what all nodes and their tasks use, at most a second old."""
        ...

    async def usage_history(
        self, wanted: Mapping[NodeId, str], since_s: float, points: int
    ) -> UsageHistories:
        """Return what was used, from the memory of the nodes.

        Args:
            wanted: the ID of a node, service or task for each node; equal ones are added up.
            since_s: the beginning, in seconds since 1970; at most a day ago.
            points: the highest number of steps, at least 1.
        """
        ...

    async def node_images(
        self, used: Iterable[str], spare: Iterable[str] = (), *, prune: bool
    ) -> tuple[ImagesOnNode, ...]:
        """Have all nodes count their images, and with `prune` remove unused ones.

        Args:
            used: images that stay.
            spare: those of them about which nodes say whether they have them for nothing else.
            prune: remove what can be pulled again.
        """
        ...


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
        ...

    async def release(self, attachment_id: TaskId) -> None:
        """Release a place that no container uses."""
        ...

    def confirm(self, attachment_id: TaskId) -> None:
        """Note that a place has its container; the place is released together with it.

        The container may be removed before the next report.
        """
        ...


class LocalManager(Protocol):
    """The manager of this node, beside the other managers."""

    async def wait_leader(self) -> bool:
        """Wait until there is a leader, and return whether it is this node.

        Raises:
            NotLeader: there is none for longer than an election takes.
        """
        ...

    def lag_of(self, node: Node) -> ManagerLag | None:
        """Return how far a manager lags behind the leader, None if it keeps up.

        On a follower as of the last `ensure_current`.
        """
        ...

    def forward(self, request: ForwardRequest) -> AsyncGenerator[ForwardPart, None]:
        """Send a request to the leader, and yield the parts of its response.

        Raises:
            NotLeader: there is none, or the manager does not lead any more; nothing was done.
            Unavailable: the leader failed; the request may have been carried out.
        """
        ...

    async def check_demotion(self, node: Node) -> None:
        """Check that the other managers can go on when this one is demoted.

        Raises:
            FailedPrecondition: they would lose their quorum, or it is the last manager.
        """
        ...

    def leave_warning(self) -> str:
        """Return what a user must know before this manager leaves."""
        ...


class RetainedState(ObjectStruct, frozen=True, kw_only=True):
    """Where a node keeps the state of a cluster that its last manager has left, and until when."""

    directory: str
    until: Timestamp


class LocalNode(Protocol):
    """The node that serves this API."""

    def info(self) -> LocalNodeInfo:
        """Return the node's present membership."""
        ...

    async def add_metrics(self, page: MetricsPage) -> None:
        """Add what this node knows of itself to the response to a scrape."""
        ...

    def leader_id(self) -> NodeId | None:
        """Return the leader as far as this node knows; None if unknown."""
        ...

    def manager(self) -> LocalManager:
        """Return this node's manager.

        Raises:
            NotManager: there is none; `not_manager` gives the error.
        """
        ...

    def store(self) -> ClusterStore:
        """Return the cluster's store for changes.

        Raises:
            NotManager: this node holds no state; `not_manager` gives the error.
            LeaderRequired: another manager leads.
        """
        ...

    def replica(self) -> ClusterStore:
        """Return this node's copy of the cluster's state, to read.

        It may lag behind the leader's, unless `ensure_current` was awaited just before.

        Raises:
            NotManager: this node holds no state; `not_manager` gives the error.
            Unavailable: it has just started and does not know yet what it has missed.
        """
        ...

    async def wait_news(self) -> None:
        """Wait until there may be a `replica`, or another `leader_id`; for one caller."""
        ...

    async def ensure_current(self) -> None:
        """Return once `replica` holds everything acknowledged before this call.

        On a worker it returns at once.

        Raises:
            NotLeader: no majority of the managers responds.
            LeaderRequired: this node's copy is too far behind.
        """
        ...

    def logs(self) -> LogSource:
        """Return the source of tasks' logs; errors as with `store`."""
        ...

    def images(self) -> PushedImages:
        """Return the images that were pushed to the cluster.

        Raises:
            NotManager: this node is a worker.
        """
        ...

    async def diagnose(self) -> tuple[Finding, ...]:
        """Run a diagnosis on all nodes, and return the problems that it finds.

        Raises:
            NotManager: this node is a worker.
            LeaderRequired: another manager leads.
            Unavailable: a diagnosis is already running.
        """
        ...

    def queries(self) -> NodeQueries:
        """Return the queries to all nodes; errors as with `store`."""
        ...

    def offsite(self) -> OffsiteControl:
        """Return the control of copies outside the cluster; errors as with `store`."""
        ...

    def volumes(self) -> VolumeControl:
        """Return the control of all nodes' volumes; errors as with `store`."""
        ...

    def containers(self) -> RemoteContainers:
        """Return the way to containers of other nodes.

        Raises:
            NotManager: this node is a worker.
        """
        ...

    def attachments(self) -> NetworkAttachments:
        """Return the places of plain containers in networks.

        Raises:
            NotManager: the node is in no cluster.
        """
        ...

    def network_view(self) -> NodeView | None:
        """Return this node's view of the cluster's networks, None if it has none yet.

        Raises:
            NotManager: the node is in no cluster.
        """
        ...

    async def init(self, request: InitRequest) -> NodeId:
        """Initialize a cluster with this node as its first manager, and return once it leads.

        Raises:
            InvalidArgument: an address is invalid or not this node's.
            Unavailable: the node is already in a cluster.
        """
        ...

    async def join(self, request: JoinRequest) -> None:
        """Join a cluster, and return once this node is a member.

        Raises:
            InvalidArgument: an invalid token or address.
            Unavailable: the node is already in a cluster, or no manager responds.
        """
        ...

    async def backup(self, passphrase: str) -> bytes:
        """Return an encrypted backup of the cluster's state as `replica` has it.

        Raises:
            NotManager: this node is a worker.
            InvalidArgument: the passphrase is too short.
        """
        ...

    async def restore(self, request: RestoreRequest, content: bytes) -> NodeId:
        """Restore a cluster with this node as its only manager, and return once it leads.

        Raises:
            InvalidArgument: the backup cannot be used, or an address is invalid; nothing is
                changed.
            Unauthenticated: the passphrase is wrong.
            Unavailable: the node is already in a cluster.
        """
        ...

    async def unlock(self, unlock_key: str) -> None:
        """Unlock this manager, and return once it participates again, or after a timeout.

        Raises:
            InvalidArgument: the text does not have the form of a key.
            Unauthenticated: the key is wrong.
            FailedPrecondition: the node is not locked.
        """
        ...

    async def leave(self, *, force: bool) -> RetainedState | None:
        """Leave the cluster; a manager leaves only with `force`, and the last one ends the cluster.

        The other managers demote this node first, so that their quorum does not need it. With
        `force` it leaves even if they do not; then its state may be the last copy.

        Return where the state is kept if no other manager has it, None otherwise.

        Raises:
            Unavailable: not in a cluster, or a manager without `force`.
        """
        ...


def not_manager(info: LocalNodeInfo) -> NotManager:
    """Return the error of a node that cannot answer for the cluster."""
    if info.local_state == "inactive":
        return NotManager(NOT_IN_SWARM)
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
