"""Runs the agent of this node over the local Docker Engine; managers have it too.

This module connects `cluster.agent` (assignments, session, networks) with `cluster.executor`, which
runs the tasks.  `member` keeps one `WorkerRole` while the node belongs to a cluster.
"""

import asyncio
import contextlib
import random
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

import msgspec

from cluster.agent.local_state import LocalState
from cluster.agent.node_lines import NodeLines
from cluster.agent.node_networks import NodeNetworks
from cluster.agent.path_lookup import PathLookup
from cluster.agent.plain_containers import PlainContainerMonitor, PlainContainers
from cluster.agent.port_lookup import PortLookup
from cluster.agent.query_responder import QueryResponder
from cluster.agent.reach_reports import ReachReports
from cluster.agent.session import Session
from cluster.agent.task_dependencies import TaskDependencies
from cluster.agent.volume_reports import VolumeReports
from cluster.agent.worker import Worker
from cluster.ca.credentials import NodeCredentials, tls_info
from cluster.ca.file_key import FileKey
from cluster.ca.node_lock import NodeLock
from cluster.daemon.membership.addresses import listening_place, seeds_of, way_to
from cluster.daemon.membership.encryption_key import EncryptionKey
from cluster.daemon.membership.state_dir import Membership, StateDir
from cluster.daemon.roles.former_features import FORMER_FEATURES
from cluster.daemon.roles.own_package import package_features
from cluster.daemon.settings.config import DaemonConfig
from cluster.engine.client import EngineClient
from cluster.engine.engine import Engine
from cluster.engine.network_process import NetworkProcessClient
from cluster.errors import ClusterError, Unavailable
from cluster.executor.container_access import ContainerAccess
from cluster.executor.disks import measure, nearly_full, read_network_mounts
from cluster.executor.engine_networks import EngineNetworks
from cluster.executor.executor import DockerExecutor, follow_settings
from cluster.executor.images.spare_room import keep_spare, remove_spare
from cluster.executor.log_files import remove_kept_logs
from cluster.executor.volumes.node_volumes import NodeVolumes
from cluster.features.interface import LoadFeatures, NodeContext, NodeSetup
from cluster.model.ids import NewId
from cluster.model.messages import closed_ports, node_paths
from cluster.model.nodes.node import NETWORK_PLUGIN, Node, NodeDescription
from cluster.network.host_routes import read_host_routes
from cluster.network.kernel.namespaces import inside
from cluster.rpc.channel import NodeChannel
from cluster.rpc.messages import SessionMessage
from cluster.rpc.methods import REPORT_PATHS, REPORT_PORTS
from cluster.rpc.settings import CHANNEL_OPTIONS, SESSION_OPTIONS, Options
from cluster.runtime.clock import Clock
from cluster.runtime.log import log
from cluster.runtime.task_group import TaskGroup, wait_at_most
from stack.version import package_version

STOP_TIMEOUT_S = 20.0
"""How long leaving the cluster waits for containers to stop; then they are killed."""

LEAVE_TIMEOUT_S = 35.0
"""Limit for stopping and removing all containers."""

LEAVE_NETWORKS_TIMEOUT_S = 10.0
"""Limit for telling ``stack-netd`` after that, so that the client still gets its response."""

NETWORK_CHECK_INTERVAL_S = 2.0
DISK_CHECK_INTERVAL_S = 5.0


class RoleContext(msgspec.Struct, frozen=True, kw_only=True):
    """What the roles of a node get from its process."""

    config: DaemonConfig
    state_dir: StateDir
    lock: NodeLock  # wraps the node's keys on disk
    clock: Clock
    rng: random.Random
    new_id: NewId
    node_setups: Sequence[NodeSetup] = ()
    load_features: LoadFeatures = tuple
    longest_stall_s: Callable[[float], float] = lambda _: 0.0
    on_news: Callable[[], None] = lambda: None
    """Called when another manager leads, and once a manager's state is current."""


class WorkerRole:
    """The agent of a node and its session with the managers.

    `agent` has the tasks and the known managers, `networks` the view of the networks.
    Methods without a docstring are described in the session's port `DescribedNode`.
    """

    def __init__(
        self,
        context: RoleContext,
        membership: Membership,
        credentials: NodeCredentials,
        sealer: FileKey,
        beat_without_rpc: Callable[[str], int | None],
    ) -> None:
        """Read the agent's local state, which `sealer` encrypts; `run` continues from there.

        `beat_without_rpc` hands a heartbeat of the `session` directly to this node's own manager.
        It returns None if that manager does not hold the session.
        """
        config = context.config
        clock = context.clock
        self._tasks_dir = tasks_dir = context.state_dir.tasks
        self._clock = clock
        self._membership = membership
        self.credentials = credentials
        self._hostname = config.hostname
        self._generic_resources = config.generic_resources
        self._engine = Engine(config.engine_socket)
        files = TaskDependencies()
        cluster_id = credentials.identity.cluster_id
        self._network_process = NetworkProcessClient(config.network_socket)
        self._engine_networks = engine_networks = EngineNetworks(self._engine, cluster_id)
        self.networks = networks = NodeNetworks(
            self._network_process, engine_networks.remove_unused
        )
        run_directory = config.run_dir / "tasks" / credentials.identity.node_id
        self._executor = DockerExecutor(
            self._engine,
            cluster_id,
            files,
            run_directory,
            tasks_dir,
            networks,
            engine_networks,
            config.forbidden,
        )
        self.agent = Worker(self._executor, LocalState(tasks_dir, sealer), clock, files, networks)
        connect_patiently = partial(self.connect, options=SESSION_OPTIONS)
        self.session = Session(
            self.agent,
            connect_patiently,
            self,
            clock,
            context.rng,
            seeds=seeds_of(membership),
            addr=membership.network_addr,
            manager_addr=membership.manager_addr,
            on_message=self._on_message,
            generation=membership.generation,
            beat_without_rpc=beat_without_rpc,
        )
        self.session.longest_stall_s = context.longest_stall_s
        self._reach = ReachReports(self.session, self._network_process)
        self._had_networks = networks.is_available()
        self._full_disks: tuple[str, ...] = ()
        self._network_mounts: tuple[str, ...] = ()
        self._plain_monitor = PlainContainerMonitor(self._engine, engine_networks.ensure)
        self.plain_containers = PlainContainers(self.session, networks, self._plain_monitor)
        self._description_changed = asyncio.Event()
        self._key = EncryptionKey(
            self._network_process, credentials.identity.node_id, self._description_changed.set
        )
        self._queries = QueryResponder(self.session)
        self._node_volumes = NodeVolumes(self._engine, self._executor.parts.slots.adoptions)
        self._volumes = VolumeReports(self.session, self._node_volumes)
        self.agent.report_writes = self._volumes.report_writes
        self.features = NodeContext(
            clock=clock,
            directories=context.state_dir,
            connect=self.connect,
            engine=self._engine,
            executor=self._executor,
            agent=self.agent,
            session=self.session,
            queries=self._queries,
            volume_reports=self._volumes,
            network_process=self._network_process,
            credentials=lambda: self.credentials,
            listening_host=lambda: listening_place(membership)[0],
            way_to=lambda addr: way_to(addr, membership),
            own_manager=membership.manager_addr,
            run_directory=run_directory,
            forbidden=config.forbidden,
            describe_soon=self._description_changed.set,
        )
        if "host-binds" not in config.forbidden:
            self._queries.handle(node_paths.PathsOrder, PathLookup().respond, REPORT_PATHS)
            self.features.capabilities.append(node_paths.FEATURE)
        ports = PortLookup(self._engine, self._network_process)
        self._queries.handle(closed_ports.PortsOrder, ports.respond, REPORT_PORTS)
        self.features.capabilities.append(closed_ports.FEATURE)
        for set_up in context.node_setups:
            set_up(self.features)
        self._engine_client = EngineClient(config.engine_socket)
        handlers = {action: handler for kinds, handler in self.features.steps for action in kinds}
        self._lines = NodeLines(
            connect_patiently,  # a transfer outlasts a stall of the link, as the session does
            ContainerAccess(self._engine_client, cluster_id, config.forbidden, inside).open,
            lambda step, sent, send: handlers[step.action](step, sent, send),
            {action: kind for kinds, _ in self.features.steps for action, kind in kinds.items()},
        )
        self.registered = asyncio.Event()
        self.wanted_roots: tuple[str, str] | None = None  # PEM of the trusted and the signing root
        self.roots_changed = asyncio.Event()
        self.node: Node | None = None  # this node as stored by the managers
        self.node_changed = asyncio.Event()

    def require_generation(self, generation: int) -> None:
        """Reject managers of an older generation, and drop what they have sent about this node."""
        if generation > self.session.generation:
            self.session.require_generation(generation)
            self.node = None

    def set_note(self, note: str) -> None:
        """Have the managers show users a note about this node; "" for none."""
        if note != self.session.note:
            self.session.note = note
            self._description_changed.set()

    def replace_credentials(self, credentials: NodeCredentials) -> None:
        """Use a renewed certificate for new connections, and report it to the managers."""
        # A change of role is not interrupted. The next regular renewal comes early enough.
        if credentials.identity.role == self.credentials.identity.role:
            self.session.use_new_certificate()
        self.credentials = credentials
        self._description_changed.set()

    async def run(self) -> None:
        """Run the tasks and keep a session open until cancelled; then the containers stay."""
        async with (
            self._engine,
            self._engine_client,
            contextlib.AsyncExitStack() as servers,
            TaskGroup(is_vital=True) as group,
        ):
            for server in self.features.servers:
                await servers.enter_async_context(server())
            group.create_task(self._executor.run(), name="engine events")
            group.create_task(self.agent.run(), name="worker")
            group.create_task(self.session.run(), name="session")
            group.create_task(self._watch_networks(), name="network process")
            group.create_task(self._watch_disks(), name="disks")
            group.create_task(
                follow_settings(self._engine, self._description_changed.set), name="engine settings"
            )
            group.create_task(self._plain_monitor.run(), name="plain container events")
            group.create_task(self.plain_containers.run(), name="plain containers")
            group.create_task(self._queries.run(), name="queries")
            group.create_task(self._reach.run(), name="reach")
            group.create_task(self._volumes.run(), name="volumes")
            group.create_task(self._node_volumes.watch(self._volumes.report_soon), name="contents")
            for loop in self.features.loops:
                group.create_task(loop(), name=getattr(loop, "__qualname__", "feature"))
            group.create_task(self._lines.run(), name="lines")

    async def say_goodbye(
        self, *, is_leaving: bool = False, timeout_s: float | None = None
    ) -> None:
        """Inform the managers that this node stops; without it, they notice missing heartbeats."""
        with log.warning_on(Unavailable, event="cannot inform the managers that this node stops"):
            await self.session.goodbye(is_leaving=is_leaving, timeout_s=timeout_s)

    async def leave(self) -> None:
        """Say goodbye and remove the cluster's containers and logs; `run` must be running."""
        await self.say_goodbye(is_leaving=True)
        try:
            async with asyncio.timeout(LEAVE_TIMEOUT_S):
                await self._engine_networks.disconnect_plain_containers()
                await self.agent.drop_all(STOP_TIMEOUT_S)
        except TimeoutError:
            log.warning("cannot remove all containers in time", seconds=LEAVE_TIMEOUT_S)
            # Or the ports would stay open, and the networks would outlast their last container.
            with log.warning_on(ClusterError, event="cannot remove the networks"):
                await wait_at_most(LEAVE_NETWORKS_TIMEOUT_S, self.networks.leave())
        await remove_kept_logs(self._engine, self.credentials.identity.cluster_id)
        if self._executor.engine_directory:
            await asyncio.to_thread(remove_spare, Path(self._executor.engine_directory))

    async def wait_unreachable(self) -> None:
        async with TaskGroup() as group:
            waiting = (
                group.create_task(self._executor.wait_unreachable()),
                group.create_task(self._description_changed.wait()),
            )
            await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
            for one in waiting:
                one.cancel()

    async def _watch_networks(self) -> None:
        """Report when the network process starts or ends."""
        while True:
            if self._had_networks:  # nothing changes while it runs
                with contextlib.suppress(Unavailable):
                    await self._network_process.wait_stopped()
            await asyncio.sleep(NETWORK_CHECK_INTERVAL_S)
            if self._had_networks or self.networks.is_available():  # it may have another key
                self._description_changed.set()

    def connect(self, addr: str, options: Options = CHANNEL_OPTIONS) -> NodeChannel:
        """Make a connection to a manager as this node."""
        way = way_to(addr, self._membership)
        return NodeChannel(way, self.credentials, options=options, clock=self._clock)

    async def describe(self) -> NodeDescription:
        self._description_changed.clear()
        description = await self._executor.describe()
        resources = description.resources
        engine = description.engine
        plugins = {plugin for plugin in engine.plugins if plugin != NETWORK_PLUGIN}
        self._had_networks = self.networks.is_available()
        if self._had_networks:
            plugins.add(NETWORK_PLUGIN)
        generic = (*resources.generic_resources, *self._generic_resources)
        await self._check_disks()
        return msgspec.structs.replace(
            description,
            hostname=self._hostname,
            engine=msgspec.structs.replace(
                engine, plugins=tuple(sorted(plugins, key=lambda p: (p.type, p.name)))
            ),
            resources=msgspec.structs.replace(resources, generic_resources=generic),
            tls_info=tls_info(self.credentials),
            stackd_version=package_version(),
            features=(*FORMER_FEATURES, *self.features.capabilities, *package_features()),
            full_disks=self._full_disks,
            network_mounts=self._network_mounts,
            routes=await asyncio.to_thread(read_host_routes),
            wireguard=await self._key.describe(),
        )

    async def _watch_disks(self) -> None:
        """Report when a disk becomes nearly full or has room again, and new network shares."""
        while True:
            await asyncio.sleep(DISK_CHECK_INTERVAL_S)
            if await self._check_disks():
                self._description_changed.set()

    async def _check_disks(self) -> bool:
        """Update the lists of full disks and network mounts; return whether either has changed."""
        directories = (*self._executor.directories, str(self._tasks_dir))
        disks = await asyncio.to_thread(measure, directories)
        before = self._full_disks
        full = nearly_full(disks, before)
        self._full_disks = tuple(disk.directory for disk in full)
        if self._executor.engine_directory and not full:
            await asyncio.to_thread(keep_spare, Path(self._executor.engine_directory))
        for disk in disks:
            if disk in full and disk.directory not in before:
                log.error("a disk is nearly full, this node gets no new tasks", disk=str(disk))
            elif disk not in full and disk.directory in before:
                log.info("a disk has room again", directory=disk.directory)
        mounted = self._network_mounts
        self._network_mounts = read_network_mounts()
        return (self._full_disks, self._network_mounts) != (before, mounted)

    def _on_message(self, message: SessionMessage) -> None:
        if not self.registered.is_set():
            log.info("node registered", node=message.node.id, role=message.node.role)
        self.registered.set()
        if message.root_ca_pem and message.issuer_pem:
            self.wanted_roots = message.root_ca_pem, message.issuer_pem
            self.roots_changed.set()
        self._queries.receive(message)
        self._lines.follow(manager.addr for manager in message.managers)
        self._lines.receive(message.lines)
        self._volumes.follow(message.session_id)
        self._key.follow(message.node)
        self._reach.follow(message.node)
        for follow in self.features.on_message:
            follow(message)
        self.node = message.node
        self.node_changed.set()
