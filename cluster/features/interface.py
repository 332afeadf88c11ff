"""Defines how a feature plugs into the core: a `Feature` value, and a `NodeSetup` for every node.

The core imports no feature. `cluster.daemon` lists both, and hands each member of the value to the
part that needs it. A worker loads only the setups.

A feature never assigns to a member of a core object: it appends to a list, or it provides the value
of an `ExtensionPoint`, which refuses a second feature.
"""

from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

from cluster.runtime.extension_point import ExtensionPoint
from cluster.store.state import Admission

if TYPE_CHECKING:  # workers do not load the parts of managers
    from contextlib import AbstractAsyncContextManager

    from cluster.agent.query_responder import QueryResponder
    from cluster.agent.session import Session
    from cluster.agent.volume_reports import VolumeReports
    from cluster.agent.worker import Worker
    from cluster.api.local_node import NodeDirectories, ServiceMembers, StateMetrics
    from cluster.api.routing import Route
    from cluster.ca.credentials import NodeCredentials
    from cluster.control.controller import Reconciler
    from cluster.dispatcher.dispatcher import Dispatcher
    from cluster.dispatcher.node_requests import NodeRequests
    from cluster.dispatcher.volume_reports import ReportedVolumes
    from cluster.engine.engine import Engine
    from cluster.engine.network_process import NetworkProcessClient
    from cluster.executor.executor import DockerExecutor
    from cluster.metrics.page import MetricsPage
    from cluster.model.ids import NewId, NodeId
    from cluster.model.images.pushed_image import PushedImage
    from cluster.model.messages.diagnosis import Finding
    from cluster.model.messages.node_step import NodeStep
    from cluster.model.messages.usage import UsageSample
    from cluster.model.units import Timestamp
    from cluster.model.volumes.offsite import Destination
    from cluster.rpc.channel import NodeChannel
    from cluster.rpc.messages import SessionMessage
    from cluster.rpc.server import RpcServer
    from cluster.runtime.clock import Clock
    from cluster.scheduler.schedule import FindOffer
    from cluster.store.state import ClusterState
    from cluster.store.transaction import ClusterStore, Transaction

Loop = Callable[[], Coroutine[Any, Any, None]]
"""Work that runs until it is cancelled."""

StepHandler = Callable[[Any, Any, Any], Awaitable[None]]  # a `CarryOut` for some kinds of steps
Findings = Callable[["ClusterState", "Timestamp"], Iterable["Finding"]]
Monitor = Callable[[], Awaitable[Sequence["Finding"]]]
"""Returns the doctor's current findings, cheaply enough to be called every few seconds."""

NodeSetup = Callable[["NodeContext"], None]
"""Sets up a feature's objects when a node starts, be it a worker or a manager."""

LoadFeatures = Callable[[], Sequence["Feature"]]
"""Returns the features; the first call imports them."""


@dataclass(frozen=True, kw_only=True)
class Feature:
    """What a feature adds to managers and to the API; all members but the name are optional.

    Attributes:
        routes: its part of the API. Handlers find their objects with `LocalNode.part`.
        admission: its checks of services.
        reconcilers: make its reconcilers, anew for each term of a leader.
        findings: the problems that the doctor shows. It runs in a thread, and reads only the state.
        metrics: adds those that follow from the state.
        service_members: returns further members of a service's JSON.
        offer: says how the lost volumes of a stack can come back, for the tasks that wait.
        on_restore: adjusts the state of a cluster that is restored from a backup.
        on_manager: sets up its objects when a manager starts.
    """

    name: str
    routes: Sequence[Route] = ()
    admission: Admission = field(default_factory=Admission)
    reconcilers: Sequence[Callable[[], Reconciler]] = ()
    findings: Findings = lambda *_: ()
    metrics: StateMetrics = lambda *_: None
    service_members: ServiceMembers = lambda _: {}
    offer: FindOffer = lambda *_: None
    on_restore: Callable[[Transaction, Destination | None], None] = lambda *_: None
    on_manager: Callable[[ManagerContext], object] = lambda _: None


@dataclass(kw_only=True)
class _Context:
    """What managers and nodes have in common; features append to the lists."""

    clock: Clock
    directories: NodeDirectories
    connect: Callable[[str], NodeChannel]  # to a manager
    loops: list[Loop] = field(default_factory=list)  # run as long as the role does
    metrics: list[Callable[[MetricsPage], Awaitable[None]]] = field(default_factory=list)
    _parts: dict[type, Any] = field(default_factory=dict)

    def add[T](self, part: T) -> T:
        """Keep an object for routes and for features later in the list, and return it."""
        assert type(part) not in self._parts, f"another feature has added a {type(part).__name__}"
        self._parts[type(part)] = part
        return part

    def part[T](self, kind: type[T]) -> T:
        """Return the object of a class that was added before."""
        found: T = self._parts[kind]
        return found


@dataclass(kw_only=True)
class ManagerContext(_Context):
    """The parts of a manager that a feature may use and extend."""

    features: Sequence[Feature]
    store: ClusterStore
    server: RpcServer
    dispatcher: Dispatcher
    requests: NodeRequests
    volume_reports: ReportedVolumes
    new_id: NewId
    other_managers: Callable[[], list[str]]  # host:port
    leading_manager: Callable[[], str]  # in the same form; "" if none is known
    engine_socket: Path
    duties: list[Loop] = field(default_factory=list)  # run while this manager leads
    findings: list[Findings] = field(default_factory=list)  # that need more than the state
    # called before the manager runs, with the parts of the node on which it does
    on_node: list[Callable[[NodeContext], None]] = field(default_factory=list)
    # the images that were pushed under a name
    pushed_images: ExtensionPoint[Callable[[str], tuple[PushedImage, ...]]] = field(
        default_factory=lambda: ExtensionPoint(lambda _: ())
    )
    # the records of all pushed images, also of removed ones
    image_records: ExtensionPoint[Callable[[], Iterable[PushedImage]]] = field(
        default_factory=lambda: ExtensionPoint(tuple)
    )
    # the digests of images that need no registry
    served_digests: ExtensionPoint[Callable[[], set[str]]] = field(
        default_factory=lambda: ExtensionPoint(set)
    )
    # what the nodes have used lately; only the leader knows that
    usage_samples: ExtensionPoint[Callable[[], Mapping[NodeId, UsageSample]]] = field(
        default_factory=lambda: ExtensionPoint(dict)
    )
    new_monitor: ExtensionPoint[Callable[[], Monitor] | None] = field(
        default_factory=lambda: ExtensionPoint(None)
    )

    def monitor(self) -> Monitor:
        """Return a new monitor, for one term of a leader."""
        new_monitor = self.new_monitor.value
        assert new_monitor is not None, "the doctor is not among the features"
        return new_monitor()


@dataclass(kw_only=True)
class NodeContext(_Context):
    """The parts of a node that a feature may use and extend."""

    engine: Engine
    executor: DockerExecutor
    agent: Worker
    session: Session
    queries: QueryResponder
    volume_reports: VolumeReports
    network_process: NetworkProcessClient
    credentials: Callable[[], NodeCredentials]  # the newest ones
    listening_host: Callable[[], str]
    way_to: Callable[[str], str]  # the address at which this node reaches a manager
    own_manager: str  # host:port, "" on a worker
    run_directory: Path  # of this node alone, and empty after a reboot
    forbidden: frozenset[str]  # by --forbid
    describe_soon: Callable[[], None]  # to be called when `capabilities` have changed
    # the kinds of steps that the leader sends, by action, and what carries them out
    steps: list[tuple[Mapping[str, type[NodeStep]], StepHandler]] = field(default_factory=list)
    on_message: list[Callable[[SessionMessage], None]] = field(default_factory=list)  # the leader's
    capabilities: list[str] = field(default_factory=list)  # reported to the managers
    servers: list[Callable[[], AbstractAsyncContextManager[None]]] = field(default_factory=list)
