"""A `LocalNode` whose cluster lives in a `MemoryStore`: one manager, no consensus, no agents."""

import asyncio
import itertools
from collections.abc import (
    AsyncGenerator,
    AsyncIterator,
    Awaitable,
    Callable,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
)
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import msgspec

from cluster.allocator.address_allocator import AddressCursors
from cluster.api.local_node import (
    LAST_MANAGER_LEAVES,
    InitRequest,
    JoinRequest,
    LocalManager,
    LocalNodeInfo,
    LogSource,
    NetworkAttachments,
    OwnCertificate,
    RemoteContainers,
    RestoreRequest,
    RetainedState,
    already_in_swarm,
    not_manager,
)
from cluster.commands.networks import create_network
from cluster.daemon.feature_list import FEATURES
from cluster.daemon.process import extensions_of, feature_routes_of
from cluster.dispatcher.attachments import attach
from cluster.dispatcher.node_firewalls import NodeFirewalls
from cluster.dispatcher.node_paths import NodePaths
from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import (
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    NotManager,
    Unavailable,
)
from cluster.features.backups.dependences import RecentDependences
from cluster.features.backups.leader.control import BackupControl
from cluster.features.backups.routes.node_loss import MeasuredUse
from cluster.features.doctor.leader import network_stats
from cluster.features.interface import Feature
from cluster.features.registry.storage.image_store import ImageStore
from cluster.features.registry.storage.replication import ImageReplication
from cluster.features.usage.leader import Reports
from cluster.features.volumes.leader.control import VolumeControl
from cluster.metrics import of_nodes
from cluster.metrics.page import MetricsPage
from cluster.model.ids import NetworkId, NewId, NodeId, TaskId, id_from_int
from cluster.model.images.pushed_image import PushedImage
from cluster.model.messages.closed_ports import PortsOrder, PortsReport
from cluster.model.messages.diagnosis import Finding
from cluster.model.messages.logs import LogLine, LogOptions, LogSelection
from cluster.model.messages.network_counters import (
    CountersReport,
    NameCounts,
    NetworkCounters,
    NodeCounters,
    Traffic,
)
from cluster.model.messages.node_images import ImagesOnNode, ImagesReport
from cluster.model.messages.node_paths import PathsOrder, PathsReport
from cluster.model.messages.usage import UsageSeries, UsageTimes
from cluster.model.meta import Meta
from cluster.model.networks.attachment import PlainAttachment
from cluster.model.networks.network import INGRESS_NAME, NetworkSpec
from cluster.model.networks.network_view import NodeView
from cluster.model.nodes.manager_lag import ManagerLag
from cluster.model.nodes.node import (
    EngineDescription,
    ManagerStatus,
    Node,
    NodeDescription,
    NodeSpec,
    NodeStatus,
    TlsInfo,
)
from cluster.model.placement import Platform
from cluster.model.services.resources import Resources
from cluster.model.tasks.task import Task
from cluster.model.units import SECOND_NS, Timestamp
from cluster.replication.backup_file import encrypt_backup
from cluster.rpc.channel import NodeChannel
from cluster.rpc.messages import AttachRequest, ForwardPart, ForwardRequest, ManagerAddress
from cluster.runtime.clock import Clock, SystemClock
from cluster.runtime.extension_point import ExtensionPoint
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore
from stack.version import VERSION
from tests.support.memory_store import MemoryStore
from tools.support.identities import cluster_object

MANAGER_ID = NodeId("m" * 25)
WORKER_ID = NodeId("w" * 25)
ADDR = "127.0.0.1"


def counting_ids() -> NewId:
    """Identifiers that differ in their first characters, the same in every run."""
    numbers = itertools.count(1)
    return lambda: id_from_int(next(numbers) * 36**20 + 36**23)


def node(node_id: NodeId, hostname: str, *, is_manager: bool = False) -> Node:
    root = cluster_object().root_ca.cert_pem
    return Node(
        id=node_id,
        meta=Meta(),
        spec=NodeSpec(role="manager" if is_manager else "worker"),
        role="manager" if is_manager else "worker",
        description=NodeDescription(
            stackd_version=VERSION,
            hostname=hostname,
            platform=Platform(architecture="x86_64", os="linux"),
            resources=Resources(nano_cpus=2_000_000_000, memory_bytes=8 << 30),
            engine=EngineDescription(engine_version="20.10.24"),
            tls_info=TlsInfo(
                trust_root=root, cert_issuer_subject="c3ViamVjdA==", cert_issuer_public_key="a2V5"
            ),
        ),
        status=NodeStatus(state="ready", addr=ADDR),
        manager_status=ManagerStatus(raft_id=1, addr=f"{ADDR}:2377") if is_manager else None,
    )


class PrintedLines:
    """A source of logs that has what a test puts there, and notes what it was asked for."""

    def __init__(self) -> None:
        self.lines: list[tuple[Task, LogLine]] = []
        self.asked: list[tuple[LogSelection, LogOptions]] = []
        self.open_count = 0

    @contextmanager
    def open(
        self, selection: LogSelection, options: LogOptions
    ) -> Iterator[AsyncIterator[list[tuple[Task, list[LogLine]]]]]:
        self.asked.append((selection, options))
        self.open_count += 1
        try:
            yield self._feed(options)
        finally:
            self.open_count -= 1

    async def _feed(self, options: LogOptions) -> AsyncIterator[list[tuple[Task, list[LogLine]]]]:
        yield [(task, [line]) for task, line in self.lines]
        if options.is_followed:
            await asyncio.Event().wait()


def no_other_manager(addr: str) -> NodeChannel:
    raise AssertionError(addr)


class MemoryNode:
    """Inactive until `init`; `become_worker` makes it a member that holds no state.

    It is its own `LocalManager` and `NetworkAttachments`, and answers the features' queries to nodes.
    """

    def __init__(self, features: Sequence[Feature] = FEATURES) -> None:
        self.extensions = extensions_of(features)
        self.feature_routes = feature_routes_of(features)
        self.memory: MemoryStore | None = None
        self.is_worker = False
        self.joins: list[JoinRequest] = []
        self.printed = PrintedLines()
        self.used: Reports = ()
        self.histories = UsageTimes(start=0, step_s=15, count=0), (), ()
        self.wanted_history: tuple[dict[NodeId, str], float, int] = ({}, 0, 0)
        self.images_dir = Path("/nonexistent")  # where pushed images are kept
        self.images_clock: Clock = SystemClock()
        self._images: ImageReplication | None = None
        self.path_lookups: dict[NodeId, Callable[[PathsOrder], Awaitable[PathsReport]]] = {}
        self.port_lookups: dict[NodeId, Callable[[PortsOrder], Awaitable[PortsReport]]] = {}
        self.view: NodeView | None = None  # what a worker knows of the cluster's networks

    def info(self) -> LocalNodeInfo:
        if self.is_worker:
            return LocalNodeInfo(node_id=WORKER_ID, addr=ADDR, local_state="active")
        if self.memory is None:
            return LocalNodeInfo()
        return LocalNodeInfo(
            node_id=MANAGER_ID,
            addr=ADDR,
            local_state="active",
            control_available=True,
            remote_managers=(ManagerAddress(node_id=MANAGER_ID, addr=f"{ADDR}:2377"),),
        )

    async def add_metrics(self, page: MetricsPage) -> None:
        page.add(of_nodes.NODE_MANAGER, self.memory is not None)

    def leader_id(self) -> NodeId | None:
        return None if self.memory is None else MANAGER_ID

    def last_known_state(self) -> ClusterState:
        return self.replica().view()

    def certificate(self) -> OwnCertificate:
        raise FailedPrecondition("a node in memory has no certificate")

    def is_voter(self, raft_id: int) -> bool:
        return True

    def lag_of(self, node: Node) -> ManagerLag | None:
        return None

    def manager(self) -> LocalManager:
        if self.memory is None:
            raise not_manager(self.info())
        return self

    def part(self, kind: type) -> Any:
        self.store()
        made = {
            VolumeControl: self.volumes,
            ImageReplication: self.images,
            RecentDependences: RecentDependences,
            MeasuredUse: lambda: MeasuredUse(ExtensionPoint(dict)),
        }
        return made[kind]() if kind in made else self

    leading_part = part

    async def find_paths(self, *query: Any) -> Mapping[NodeId, PathsReport]:
        return await NodePaths(_dispatcher(self.path_lookups), counting_ids()).find_paths(*query)

    async def find_closed_ports(self, *query: Any) -> Mapping[NodeId, PortsReport]:
        firewalls = NodeFirewalls(_dispatcher(self.port_lookups), counting_ids())
        return await firewalls.find_closed_ports(*query)

    def pushed_images(self, name: str) -> tuple[PushedImage, ...]:
        return self.images().named(name)

    def image_records(self) -> Iterable[PushedImage]:
        return self.images().records()

    def attachments(self) -> NetworkAttachments:
        return self

    def store(self) -> ClusterStore:
        if self.memory is None:
            raise not_manager(self.info())
        self.memory.admission = self.extensions.admission
        return self.memory

    def replica(self) -> ClusterStore:
        return self.store()

    async def wait_news(self) -> None:
        await asyncio.sleep(0.25)

    async def ensure_current(self) -> None:
        pass

    async def wait_leader(self) -> bool:
        return True

    async def forward(self, request: ForwardRequest) -> AsyncGenerator[ForwardPart]:
        raise AssertionError("the only manager leads")
        yield

    async def check_demotion(self, node: Node) -> None:
        pass

    async def backup(self, passphrase: str) -> bytes:
        return encrypt_backup(self.replica().view(), passphrase, SystemClock().now())

    async def restore(self, request: RestoreRequest, content: bytes) -> NodeId:
        raise already_in_swarm()

    async def unlock(self, unlock_key: str) -> None:
        raise FailedPrecondition("swarm is not locked")

    async def diagnose(self, on_leader: object = None) -> tuple[Finding, ...]:
        return ()

    async def count(self, network_id: NetworkId) -> dict[str, Any]:
        counted = NetworkCounters(
            id=network_id,
            name="shop_front",
            traffic=Traffic(sent_bytes=4096, sent_packets=8),
            tunnel=Traffic(),
            connections={"shop_web": 6},
            forged_packets=1,
            names=NameCounts(questions=3, unknown=1),
        )
        counters = NodeCounters(networks=(counted,), ports={}, refused_tunnel_packets=2)
        response = SimpleNamespace(content=CountersReport(counters=counters))
        members = [named_node(MANAGER_ID, "vm", "ready"), named_node(WORKER_ID, "worker", "down")]
        network = self.replica().view().network(network_id)
        return network_stats.summary(network, members, {MANAGER_ID: response})

    def volumes(self) -> VolumeControl:
        store = self.store()

        async def order_line(_: NodeId) -> None:
            raise Unavailable("this cluster has no other nodes")

        requests = NodeRequests(store, order_line, counting_ids())
        volumes = VolumeControl(store, requests, SystemClock(), counting_ids())
        BackupControl(store, requests, volumes, Mock(), SystemClock(), counting_ids())
        return volumes

    def containers(self) -> RemoteContainers:
        raise NotManager("this cluster has no other engines")

    async def attach(self, network: str, address: str, address6: str) -> PlainAttachment:
        if self.memory is None:
            raise NotFound(f"network {network} not found")
        request = AttachRequest(network=network, address=address, address6=address6)
        attachment_id = TaskId("p" * 25)
        await self.memory.update(
            lambda tx: attach(tx, MANAGER_ID, request, attachment_id, AddressCursors())
        )
        raise Unavailable("this node joins no container to a network")

    async def release(self, attachment_id: TaskId) -> None:
        raise NotImplementedError(attachment_id)

    def confirm(self, attachment_id: TaskId) -> None:
        raise NotImplementedError(attachment_id)

    def network_view(self) -> NodeView | None:
        return self.view

    def leave_warning(self) -> str:
        return LAST_MANAGER_LEAVES

    def images(self) -> ImageReplication:
        store = self.store()
        if self._images is None:
            images = ImageStore(self.images_dir, self.images_clock)
            self._images = ImageReplication(images, store, tuple, no_other_manager, str)
        return self._images

    async def node_images(
        self, used: Iterable[str], spare: Iterable[str] = (), *, prune: bool
    ) -> tuple[ImagesOnNode, ...]:
        answer = ImagesReport(images=len(tuple(used)), removed=("old:1",) if prune else ())
        return (ImagesOnNode(node_id=MANAGER_ID, node="vm", answer=answer),)

    async def usage(self) -> Reports:
        return self.used

    async def usage_history(
        self, wanted: Mapping[NodeId, str], since_s: float, points: int
    ) -> tuple[UsageTimes, tuple[UsageSeries, ...], Reports]:
        self.wanted_history = dict(wanted), since_s, points
        return self.histories

    def logs(self) -> LogSource:
        self.store()
        return self.printed

    async def init(self, request: InitRequest) -> NodeId:
        if self.memory is not None:
            raise already_in_swarm()
        cluster = msgspec.structs.replace(cluster_object(), spec=request.spec)
        self.memory = MemoryStore(cluster, node(MANAGER_ID, "one", is_manager=True))
        ingress = NetworkSpec(name=INGRESS_NAME, driver="overlay", ingress=True)
        await self.memory.update(lambda tx: create_network(tx, ingress, NetworkId("i" * 25)))
        return MANAGER_ID

    async def join(self, request: JoinRequest) -> None:
        self.joins.append(request)
        raise InvalidArgument("invalid join token")

    async def leave(self, *, force: bool) -> RetainedState | None:
        kept = (
            RetainedState(directory="/former/now", until=Timestamp(SECOND_NS))
            if self.memory
            else None
        )
        self.memory = None
        self.is_worker = False
        return kept

    def become_worker(self) -> None:
        self.memory = None
        self.is_worker = True


def named_node(node_id: NodeId, hostname: str, state: str) -> Node:
    description, status = (
        NodeDescription(hostname=hostname, stackd_version=VERSION),
        NodeStatus(state=state),
    )
    return Node(
        id=node_id,
        meta=Meta(),
        spec=NodeSpec(),
        role="worker",
        description=description,
        status=status,
    )


def _dispatcher(lookups: Mapping[NodeId, Callable[[Any], Awaitable[Any]]]) -> Any:
    """Return a dispatcher whose queries only the nodes with a lookup answer."""

    async def run(orders: Mapping[NodeId, Any], *_: Any, **__: Any) -> Any:
        return {
            key: SimpleNamespace(content=await lookups[key](order))
            for key, order in orders.items()
            if key in lookups
        }

    return SimpleNamespace(queries=SimpleNamespace(run=run))
