"""Lists every RPC method between nodes: its name, its types, and the roles that may call it.

`cluster.rpc.server` serves them and `cluster.rpc.channel` calls them.
"""

from dataclasses import KW_ONLY, dataclass
from typing import Final

from cluster.ca.credentials import Issued
from cluster.model.messages.closed_ports import PortsReport
from cluster.model.messages.network_counters import CountersReport
from cluster.model.messages.node_images import CleanupAnswer, CleanupQuestion, ImagesReport
from cluster.model.messages.node_paths import PathsReport
from cluster.model.messages.usage import UsageReport
from cluster.model.networks.reach import Reach
from cluster.model.nodes.node import Role
from cluster.model.volumes.default_room import DispensableAnswer, DispensableQuestion
from cluster.model.volumes.volume_recovery import Lease
from cluster.rpc import messages
from cluster.rpc.settings import MAX_MESSAGE_BYTES

ANY_NODE: frozenset[Role] = frozenset({"worker", "manager"})
MANAGERS: frozenset[Role] = frozenset({"manager"})

MAX_DESCRIPTION_BYTES: Final = 4 * 1024 * 1024
"""Limit for what a node reports about itself: managers store it and send it to other nodes."""


@dataclass(frozen=True, eq=False)
class Method[Request, Response]:
    """One method, for callers with one of the `roles`."""

    name: str  # ``Service/Method``
    request: type[Request]
    response: type[Response]  # or of each message of a stream
    _: KW_ONLY
    roles: frozenset[Role] = MANAGERS
    is_streaming: bool = False  # the response is a stream
    is_duplex: bool = False  # the request is a stream as well
    is_stored: bool = False  # managers write what a node reports into the replicated state
    max_request_bytes: int = MAX_MESSAGE_BYTES  # encoded

    @property
    def path(self) -> str:
        """The name on the wire."""
        return f"/stackyard.{self.name}"

    @property
    def service(self) -> str:
        """The first part of the name."""
        return self.name.partition("/")[0]

    @property
    def is_for_managers(self) -> bool:
        """Whether only managers may call it."""
        return self.roles == MANAGERS

    @property
    def may_lag(self) -> bool:
        """Whether the receiver's state may lag: Raft brings it up to date by these calls."""
        return self.name.startswith("Raft/") and self.name != "Raft/ReadIndex"

    @property
    def is_among_managers(self) -> bool:
        """Whether any manager serves it to the others, not only the leader."""
        return self.name == "Images/Exchange"


@dataclass(frozen=True, eq=False, kw_only=True)
class NodeMethod[Request, Response](Method[Request, Response]):
    """A method that workers may call too."""

    roles: frozenset[Role] = ANY_NODE


@dataclass(frozen=True, eq=False, kw_only=True)
class StoredMethod[Request, Response](NodeMethod[Request, Response]):
    """A method by which any node writes to the replicated state."""

    is_stored: bool = True


SESSION = StoredMethod(
    "Dispatcher/Session",
    messages.SessionRequest,
    messages.SessionMessage,
    is_streaming=True,
    max_request_bytes=MAX_DESCRIPTION_BYTES,
)
HEARTBEAT = NodeMethod(
    "Dispatcher/Heartbeat", messages.HeartbeatRequest, messages.HeartbeatResponse
)
ASSIGNMENTS = NodeMethod(
    "Dispatcher/Assignments",
    messages.AssignmentsRequest,
    messages.AssignmentsMessage,
    is_streaming=True,
)
UPDATE_TASK_STATUS = StoredMethod(
    "Dispatcher/UpdateTaskStatus", messages.UpdateTaskStatusRequest, messages.Empty
)
ACKNOWLEDGE_VIEW = NodeMethod(
    "Dispatcher/AcknowledgeView", messages.AcknowledgeViewRequest, messages.Empty
)
GOODBYE = StoredMethod("Dispatcher/Goodbye", messages.GoodbyeRequest, messages.Empty)
ANNOUNCE_RESTART = StoredMethod(
    "Dispatcher/AnnounceRestart", messages.RestartRequest, messages.Empty
)
REPORT_OUTAGE = StoredMethod("Dispatcher/ReportOutage", messages.OutageRequest, messages.Empty)
REPORT_REACH = StoredMethod(
    "Dispatcher/ReportReach", Reach, messages.Empty, max_request_bytes=MAX_DESCRIPTION_BYTES
)
REPORT_DIAGNOSIS = NodeMethod(
    "Dispatcher/ReportDiagnosis", messages.DiagnosisRequest, messages.Empty
)
REPORT_COUNTERS = NodeMethod(
    "Dispatcher/ReportCounters", messages.ReportRequest[CountersReport], messages.Empty
)
REPORT_IMAGES = NodeMethod(
    "Dispatcher/ReportImages", messages.ReportRequest[ImagesReport], messages.Empty
)
REPORT_PATHS = NodeMethod(
    "Dispatcher/ReportPaths", messages.ReportRequest[PathsReport], messages.Empty
)
REPORT_PORTS = NodeMethod(
    "Dispatcher/ReportPorts", messages.ReportRequest[PortsReport], messages.Empty
)
REPORT_USAGE = NodeMethod(
    "Dispatcher/ReportUsage", messages.ReportRequest[UsageReport], messages.Empty
)
ATTACH = StoredMethod("Networks/Attach", messages.AttachRequest, messages.AttachResponse)
PLAIN_CONTAINERS = StoredMethod(
    "Networks/PlainContainers",
    messages.PlainContainersRequest,
    messages.PlainContainersResponse,
    max_request_bytes=MAX_DESCRIPTION_BYTES,
)
LOGS = NodeMethod("Logs/Orders", messages.Empty, messages.LogOrder, is_streaming=True)
PUBLISH_LOGS = NodeMethod("Logs/Publish", messages.PublishLogsRequest, messages.PublishLogsResponse)
REPORT_VOLUMES = StoredMethod(
    "Volumes/Report",
    messages.VolumesReport,
    messages.Empty,
    max_request_bytes=MAX_DESCRIPTION_BYTES,
)
RENEW_LEASE = NodeMethod(
    "Volumes/RenewLease", Lease, Lease, max_request_bytes=MAX_DESCRIPTION_BYTES
)
DISPENSABLE_BACKUPS = NodeMethod(
    "Volumes/DispensableBackups",
    DispensableQuestion,
    DispensableAnswer,
    max_request_bytes=MAX_DESCRIPTION_BYTES,
)
ORDER_LINE = Method("Containers/OrderLine", messages.LineRequest, messages.Empty)
OPEN_LINE = NodeMethod("Containers/Line", messages.Empty, messages.RequestOrder, is_streaming=True)
NODE_REQUEST = NodeMethod(
    "Containers/Request",
    messages.ResponsePart,
    messages.RequestPart,
    is_streaming=True,
    is_duplex=True,
)
RECORD_ACCESS = Method("Containers/Record", messages.AccessRecord, messages.Empty)
RENEW_CERTIFICATE = StoredMethod("Certificates/Renew", messages.RenewCertificateRequest, Issued)

IMAGES_BLOB = NodeMethod("Images/Blob", messages.BlobRequest, messages.BlobChunk, is_streaming=True)
IMAGES_NEEDED = NodeMethod(
    "Images/Needed", CleanupQuestion, CleanupAnswer, max_request_bytes=MAX_DESCRIPTION_BYTES
)
IMAGES_EXCHANGE = Method("Images/Exchange", messages.ImagesRequest, messages.ImagesResponse)

RAFT_MESSAGES = Method("Raft/Messages", messages.RaftBatch, messages.RaftBatch)
RAFT_BATCH_CHUNK = Method("Raft/Piece", messages.BatchChunk, messages.BatchProgress)
RAFT_SNAPSHOT = Method("Raft/Snapshot", messages.SnapshotChunk, messages.SnapshotProgress)
RAFT_READ_INDEX = Method("Raft/ReadIndex", messages.Empty, messages.ReadIndex)
FORWARD = Method("Api/Forward", messages.ForwardRequest, messages.ForwardPart, is_streaming=True)
TAKE_OVER = Method("Managers/TakeOver", messages.TakeOverRequest, messages.Empty)
LEAVE = StoredMethod("Managers/Leave", messages.Empty, messages.Empty)

ALL_METHODS: Final = tuple(value for value in vars().values() if isinstance(value, Method))
