"""Lists every RPC method between nodes: its name, its types, and the roles that may call it.

`cluster.rpc.server` serves them and `cluster.rpc.channel` calls them.
"""

from dataclasses import KW_ONLY, dataclass
from typing import Final, Generic, TypeVar

from cluster.ca.credentials import Issued
from cluster.model.network_counters import CountersReport
from cluster.model.node import Role
from cluster.model.node_images import ImagesReport
from cluster.model.node_paths import PathsReport
from cluster.model.usage import UsageReport
from cluster.model.volume_recovery import Lease
from cluster.rpc import messages
from cluster.rpc.settings import MAX_MESSAGE_BYTES

Request = TypeVar("Request")
Response = TypeVar("Response")

ANY_NODE: frozenset[Role] = frozenset({"worker", "manager"})
MANAGERS: frozenset[Role] = frozenset({"manager"})

MAX_DESCRIPTION_BYTES: Final = 4 * 1024 * 1024
"""Limit for what a node reports about itself: managers store it and send it to other nodes."""


@dataclass(frozen=True, eq=False)
class Method(Generic[Request, Response]):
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


SESSION = Method(
    "Dispatcher/Session",
    messages.SessionRequest,
    messages.SessionMessage,
    roles=ANY_NODE,
    is_stored=True,
    is_streaming=True,
    max_request_bytes=MAX_DESCRIPTION_BYTES,
)
HEARTBEAT = Method(
    "Dispatcher/Heartbeat", messages.HeartbeatRequest, messages.HeartbeatResponse, roles=ANY_NODE
)
ASSIGNMENTS = Method(
    "Dispatcher/Assignments",
    messages.AssignmentsRequest,
    messages.AssignmentsMessage,
    roles=ANY_NODE,
    is_streaming=True,
)
UPDATE_TASK_STATUS = Method(
    "Dispatcher/UpdateTaskStatus",
    messages.UpdateTaskStatusRequest,
    messages.Empty,
    roles=ANY_NODE,
    is_stored=True,
)
ACKNOWLEDGE_VIEW = Method(
    "Dispatcher/AcknowledgeView", messages.AcknowledgeViewRequest, messages.Empty, roles=ANY_NODE
)
GOODBYE = Method(
    "Dispatcher/Goodbye", messages.GoodbyeRequest, messages.Empty, roles=ANY_NODE, is_stored=True
)
ANNOUNCE_RESTART = Method(
    "Dispatcher/AnnounceRestart",
    messages.RestartRequest,
    messages.Empty,
    roles=ANY_NODE,
    is_stored=True,
)
REPORT_OUTAGE = Method(
    "Dispatcher/ReportOutage",
    messages.OutageRequest,
    messages.Empty,
    roles=ANY_NODE,
    is_stored=True,
)
REPORT_DIAGNOSIS = Method(
    "Dispatcher/ReportDiagnosis", messages.DiagnosisRequest, messages.Empty, roles=ANY_NODE
)
REPORT_COUNTERS = Method(
    "Dispatcher/ReportCounters",
    messages.ReportRequest[CountersReport],
    messages.Empty,
    roles=ANY_NODE,
)
REPORT_IMAGES = Method(
    "Dispatcher/ReportImages", messages.ReportRequest[ImagesReport], messages.Empty, roles=ANY_NODE
)
REPORT_PATHS = Method(
    "Dispatcher/ReportPaths", messages.ReportRequest[PathsReport], messages.Empty, roles=ANY_NODE
)
REPORT_USAGE = Method(
    "Dispatcher/ReportUsage", messages.ReportRequest[UsageReport], messages.Empty, roles=ANY_NODE
)
ATTACH = Method(
    "Networks/Attach",
    messages.AttachRequest,
    messages.AttachResponse,
    roles=ANY_NODE,
    is_stored=True,
)
PLAIN_CONTAINERS = Method(
    "Networks/PlainContainers",
    messages.PlainContainersRequest,
    messages.PlainContainersResponse,
    roles=ANY_NODE,
    is_stored=True,
    max_request_bytes=MAX_DESCRIPTION_BYTES,
)
LOGS = Method("Logs/Orders", messages.Empty, messages.LogOrder, roles=ANY_NODE, is_streaming=True)
PUBLISH_LOGS = Method(
    "Logs/Publish", messages.PublishLogsRequest, messages.PublishLogsResponse, roles=ANY_NODE
)
REPORT_VOLUMES = Method(
    "Volumes/Report",
    messages.VolumesReport,
    messages.Empty,
    roles=ANY_NODE,
    is_stored=True,
    max_request_bytes=MAX_DESCRIPTION_BYTES,
)
RENEW_LEASE = Method(
    "Volumes/RenewLease", Lease, Lease, roles=ANY_NODE, max_request_bytes=MAX_DESCRIPTION_BYTES
)
ORDER_LINE = Method("Containers/OrderLine", messages.LineRequest, messages.Empty)
OPEN_LINE = Method(
    "Containers/Line", messages.Empty, messages.RequestOrder, roles=ANY_NODE, is_streaming=True
)
NODE_REQUEST = Method(
    "Containers/Request",
    messages.ResponsePart,
    messages.RequestPart,
    roles=ANY_NODE,
    is_streaming=True,
    is_duplex=True,
)
RECORD_ACCESS = Method("Containers/Record", messages.AccessRecord, messages.Empty)
RENEW_CERTIFICATE = Method(
    "Certificates/Renew", messages.RenewCertificateRequest, Issued, roles=ANY_NODE, is_stored=True
)

IMAGES_BLOB = Method(
    "Images/Blob", messages.BlobRequest, messages.BlobChunk, roles=ANY_NODE, is_streaming=True
)
IMAGES_EXCHANGE = Method("Images/Exchange", messages.ImagesRequest, messages.ImagesResponse)

RAFT_MESSAGES = Method("Raft/Messages", messages.RaftBatch, messages.RaftBatch)
RAFT_BATCH_CHUNK = Method("Raft/Piece", messages.BatchChunk, messages.BatchProgress)
RAFT_SNAPSHOT = Method("Raft/Snapshot", messages.SnapshotChunk, messages.SnapshotProgress)
RAFT_READ_INDEX = Method("Raft/ReadIndex", messages.Empty, messages.ReadIndex)
FORWARD = Method("Api/Forward", messages.ForwardRequest, messages.ForwardPart, is_streaming=True)
LEAVE = Method("Managers/Leave", messages.Empty, messages.Empty, roles=ANY_NODE, is_stored=True)

ALL_METHODS: Final = tuple(value for value in vars().values() if isinstance(value, Method))
