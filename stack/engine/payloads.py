"""The types of the Engine API's JSON, with the members that the client uses."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Literal, NotRequired, TypedDict

from stack.engine_api.well_known import NAMESPACE_LABEL

if TYPE_CHECKING:
    from stack.engine_api.task_reasons import TaskReason


Json = dict[str, Any]
"""A JSON object without a type of its own, such as a service's spec."""


FileKind = Literal["secret", "config"]
"""The kinds of objects that services get as files."""


class Version(TypedDict):
    """The version of an object, which an update must send back."""

    Index: int


class UpdateStatus(TypedDict, total=False):
    """The state of a service's update."""

    State: str
    StartedAt: str
    Message: str


class ServiceStatus(TypedDict):
    """The counts of tasks that ``GET /services?status=true`` adds."""

    RunningTasks: int
    DesiredTasks: int
    CompletedTasks: NotRequired[int]  # of jobs
    Problem: NotRequired[Json]  # why it does not serve although its containers start or run


class JobStatus(TypedDict, total=False):
    """The current iteration of a job."""

    JobIteration: Json


class Service(TypedDict, total=False):
    """A service as listed."""

    ID: str
    Version: Version
    UpdatedAt: str
    Spec: Json
    PreviousSpec: Json
    Endpoint: Json
    UpdateStatus: UpdateStatus
    Condition: NotRequired[Json]
    ServiceStatus: ServiceStatus
    AnsweredDomains: list[str]  # only with ServiceStatus
    JobStatus: JobStatus
    Schedule: Json


class TaskStatus(TypedDict, total=False):
    """The observed status of a task."""

    State: str
    Message: str
    Err: str
    Reason: TaskReason
    Cause: str
    NextStep: str
    IncompleteData: dict[str, str]
    Warnings: list[str]
    Timestamp: str
    UnhealthySince: str
    HasData: bool
    ClosedPorts: list[int]
    KilledAfter: int
    PortStatus: Json
    ContainerStatus: Json


class Task(TypedDict, total=False):
    """A task as listed."""

    ID: str
    Name: str
    Spec: Json
    ServiceID: str
    Slot: int
    NodeID: str
    RemovedNodeName: str  # only if its node has been removed
    Status: TaskStatus
    DesiredState: str
    CreatedAt: str
    JobIteration: Json


class Node(TypedDict, total=False):
    """A node as listed."""

    ID: str
    Version: Version
    Spec: Json
    Description: Json
    Status: Json
    ManagerStatus: Json
    IsCertificateExpired: bool
    IsVoter: bool  # this and the next only in the lists that `stack cluster renew` gets
    HasLeft: bool


class Network(TypedDict, total=False):
    """A network as listed."""

    Id: str
    Name: str
    Driver: str
    Scope: str
    Labels: dict[str, str]


class Named(TypedDict, total=False):
    """A secret or config as listed."""

    ID: str
    Version: Version
    CreatedAt: str
    UpdatedAt: str
    Spec: Json


def node_name(node: Node) -> str:
    """A node's host name, or its ID if the host name is not known yet."""
    return str((node.get("Description") or {}).get("Hostname") or node["ID"])


def stack_in(item: Mapping[str, Any]) -> str:
    """The stack that the labels of a spec, a network or a volume name; "" if they name none."""
    return str((item.get("Labels") or {}).get(NAMESPACE_LABEL, ""))


def mounts_of(spec: Mapping[str, Any]) -> list[Json]:
    """The mounts in the spec of a service."""
    container = (spec.get("TaskTemplate") or {}).get("ContainerSpec") or {}
    return container.get("Mounts") or []
