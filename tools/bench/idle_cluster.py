"""A cluster without engines, in two processes: a manager, and any number of agents.

All between an API request and the executor is real: HTTP, store, Raft log on disk, reconcilers,
dispatcher, gRPC over mutual TLS, joining, agents.  Only containers are not; see `idle_executor`.

    python -m tools.bench.idle_cluster manager DIRECTORY PORT
    python -m tools.bench.idle_cluster agents DIRECTORY PORT NUMBER [FIRST]

FIRST numbers the agents of several such processes.  Each prints one line when it is ready and ends when its standard input does.  The API is served on
DIRECTORY/api.sock.  IDLE_LOG_LEVEL=warning shows why sessions end.
"""

import asyncio
import contextlib
import gc
import os
import random
import sys
from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack
from pathlib import Path

from cluster.agent.node_networks import NodeNetworks
from cluster.agent.query_responder import QueryResponder
from cluster.agent.session import Session
from cluster.agent.task_dependencies import TaskDependencies
from cluster.agent.volume_reports import VolumeReports
from cluster.agent.worker import Worker
from cluster.api.local_node import (
    InitRequest,
    JoinRequest,
    LocalNodeInfo,
    LogSource,
    NetworkAttachments,
)
from cluster.api.serving.server import ApiServer
from cluster.ca.credentials import NodeCredentials
from cluster.ca.node_lock import NodeLock
from cluster.daemon.feature_list import FEATURES
from cluster.daemon.interpreter.process_settings import raise_file_limit
from cluster.daemon.membership.addresses import NodeAddresses
from cluster.daemon.membership.cluster_init import join_cluster
from cluster.daemon.membership.state_dir import Membership, StateDir
from cluster.daemon.process import extensions_of, feature_routes_of, new_id
from cluster.daemon.roles.manager_role import ManagerRole
from cluster.daemon.roles.worker_role import RoleContext
from cluster.daemon.settings.config import DaemonConfig
from cluster.daemon.stackd_command import SWITCH_INTERVAL_S
from cluster.errors import FailedPrecondition, NotFound, Unavailable
from cluster.model.cluster import ClusterSpec
from cluster.model.ids import NodeId
from cluster.model.messages.diagnosis import (
    DiagnosisOrder,
    Finding,
    NetworkDiagnosis,
    NodeDiagnosis,
    PeerReach,
)
from cluster.model.messages.usage import UsageOrder, UsageReport
from cluster.model.networks.network_view import NodeView
from cluster.replication.bootstrap import create_cluster
from cluster.rpc import methods
from cluster.rpc.bounded_stream import BoundedStream
from cluster.rpc.channel import NodeChannel
from cluster.rpc.messages import ManagerAddress, SessionMessage
from cluster.rpc.settings import SESSION_OPTIONS
from cluster.runtime.clock import SystemClock
from cluster.runtime.log import log
from cluster.store.transaction import ClusterStore
from tools.bench import idle_usage
from tools.bench.idle_executor import IdleExecutor
from tools.support.fake_networks import FakeNetworkProcess, nothing_to_remove
from tools.support.local_states import local_state
from tools.support.new_cluster import new_cluster

HOST = "127.0.0.1"
JOINING_AT_ONCE = 8
JOIN_PAUSE_S = 0.5


class LoneManager:
    """A manager without a worker's part; implements the API's port `LocalNode`."""

    def __init__(self, membership: Membership, role: ManagerRole) -> None:
        self._membership = membership
        self._role = role
        self.extensions = extensions_of(FEATURES)
        self.feature_routes = feature_routes_of(FEATURES)

    def info(self) -> LocalNodeInfo:
        own = self._membership
        return LocalNodeInfo(
            node_id=own.node_id,
            addr=HOST,
            local_state="active",
            control_available=True,
            remote_managers=(ManagerAddress(node_id=own.node_id, addr=own.managers[0]),),
        )

    def leader_id(self) -> NodeId | None:
        return self._membership.node_id

    def manager(self) -> ManagerRole:
        return self._role

    def store(self) -> ClusterStore:
        return self._role.store

    def replica(self) -> ClusterStore:
        return self._role.store

    def part[T](self, kind: type[T]) -> T:
        return self._role.features.part(kind)

    def leading_part[T](self, kind: type[T]) -> T:
        return self.part(kind)

    async def wait_news(self) -> None:
        await asyncio.Event().wait()  # it leads as long as it runs

    async def ensure_current(self) -> None:
        pass

    async def diagnose(self, on_leader: object) -> tuple[Finding, ...]:
        return ()

    def attachments(self) -> NetworkAttachments:
        raise NotFound("this node has no plain containers")

    def network_view(self) -> NodeView | None:
        return None

    def logs(self) -> LogSource:
        return self._role.logs

    async def init(self, request: InitRequest) -> NodeId:
        raise FailedPrecondition("this node is a manager for good")

    async def join(self, request: JoinRequest) -> None:
        raise FailedPrecondition("this node is a manager for good")

    async def leave(self, *, force: bool) -> None:
        raise FailedPrecondition("this node is a manager for good")


async def _nowhere() -> None:
    """Keep credentials in memory only."""


async def manage(directory: Path, port: int) -> None:
    """Be the manager until standard input ends."""
    clock = SystemClock()
    request = InitRequest(spec=ClusterSpec(name="default"), availability="drain")
    membership, credentials, state = new_cluster(port, request, clock=clock)
    create_cluster(directory / "raft", state)
    role = ManagerRole(
        RoleContext(
            config=DaemonConfig(socket=directory / "api.sock"),
            state_dir=StateDir(directory),
            lock=NodeLock(directory),
            clock=clock,
            rng=random.Random(),
            new_id=new_id,
            load_features=lambda: FEATURES,
        ),
        membership,
        credentials,
        save_credentials=_nowhere,
        on_superseded=lambda: None,
    )
    node = LoneManager(membership, role)
    api = ApiServer(node, engine_socket=directory / "no-engine.sock", clock=clock, new_id=new_id)
    agent = IdleAgent(directory, f"{HOST}:{port}", "manager-01", credentials)
    async with asyncio.TaskGroup() as group:
        running = group.create_task(role.run())
        await role.listening.wait()
        await role.store.wait_leader()
        cluster = role.store.view().cluster
        assert cluster is not None
        (directory / "worker-token").write_text(cluster.worker_token)
        working = group.create_task(agent.run())
        async with api.serving(directory / "api.sock"):
            await _wait_for_end_of_input("managing")
        working.cancel()
        running.cancel()


async def work(directory: Path, port: int, number: int, first: int) -> None:
    """Be some agents until standard input ends."""
    token = (directory / "worker-token").read_text()
    seats = asyncio.Semaphore(JOINING_AT_ONCE)
    async with AsyncExitStack() as stack:
        group = await stack.enter_async_context(asyncio.TaskGroup())
        agents = [
            IdleAgent(directory, f"{HOST}:{port}", f"node-{index + 1:02}")
            for index in range(first, first + number)
        ]

        async def join(agent: IdleAgent) -> None:
            async with seats:
                await agent.join(token)
                running.append(group.create_task(agent.run()))
                await agent.registered.wait()

        running: list[asyncio.Task[None]] = []
        async with asyncio.TaskGroup() as joining:
            for agent in agents:
                joining.create_task(join(agent))
        gc.freeze()
        await _wait_for_end_of_input("working")
        for task in running:
            task.cancel()


class IdleNetworkProcess(FakeNetworkProcess):
    """Applies every view at once, and keeps only the last."""

    async def put_view(self, view: NodeView) -> Mapping[str, str]:
        self.views.clear()
        return await super().put_view(view)


class NoVolumes:
    """The volumes of an engine that never has any."""

    async def list(self) -> tuple[()]:
        return ()

    @contextlib.asynccontextmanager
    async def changes(self) -> AsyncIterator[AsyncIterator[str]]:
        yield BoundedStream[str](1)


async def _diagnose(order: DiagnosisOrder) -> NodeDiagnosis:
    """Report that all managers and peers respond."""
    now = SystemClock().now()
    peers = tuple(PeerReach(index=p.index, has_small=True, has_large=True) for p in order.peers)
    return NodeDiagnosis(
        asked_at=now,
        answered_at=now,
        managers=dict.fromkeys(order.managers, ""),
        network=NetworkDiagnosis(mtu=1450, peers=peers),
    )


class IdleAgent:
    """A node's agent without an engine."""

    def __init__(
        self, directory: Path, manager: str, name: str, credentials: NodeCredentials | None = None
    ) -> None:
        self.registered = asyncio.Event()
        self._manager = manager
        self._executor = IdleExecutor(name)
        self._files = TaskDependencies()
        self._tasks_dir = directory / name
        self._tasks_dir.mkdir()
        self._credentials = credentials  # None until it has joined

    async def join(self, token: str) -> None:
        """Become a member of the manager's cluster; ask again while it has too much to do."""
        while self._credentials is None:
            try:
                _, self._credentials = await join_cluster(
                    (self._manager,), token, "active", NodeAddresses("", HOST, "")
                )
            except Unavailable:
                await asyncio.sleep(JOIN_PAUSE_S)

    async def run(self) -> None:
        """Keep a session and run tasks until cancelled."""
        memory = local_state(self._tasks_dir)

        def receive(message: SessionMessage) -> None:
            self.registered.set()
            queries.receive(message)
            volumes.follow(message.session_id)

        async def usage(order: UsageOrder) -> UsageReport:
            assert self._credentials is not None
            node_id = self._credentials.identity.node_id
            return idle_usage.answer(order, node_id, worker.tasks.values())

        networks = NodeNetworks(IdleNetworkProcess(), nothing_to_remove)
        worker = Worker(self._executor, memory, SystemClock(), self._files, networks)
        session = Session(
            worker,
            self._connect,
            self._executor,
            SystemClock(),
            random.Random(),
            seeds=(self._manager,),
            addr=HOST,
            manager_addr="",
            on_message=receive,
        )
        volumes = VolumeReports(session, NoVolumes())
        queries = QueryResponder(session)
        queries.handle(UsageOrder, usage, methods.REPORT_USAGE)
        queries.handle(DiagnosisOrder, _diagnose, methods.REPORT_DIAGNOSIS)
        async with asyncio.TaskGroup() as group:
            group.create_task(worker.run())
            group.create_task(session.run())
            group.create_task(queries.run())
            group.create_task(volumes.run())

    def _connect(self, addr: str) -> NodeChannel:
        assert self._credentials is not None
        return NodeChannel(addr, self._credentials, options=SESSION_OPTIONS)


async def _wait_for_end_of_input(ready: str) -> None:
    """Say that this process is ready, and wait until its standard input ends."""
    sys.stdout.write(ready + "\n")
    sys.stdout.flush()
    loop = asyncio.get_running_loop()
    ended = asyncio.Event()
    loop.add_reader(sys.stdin.fileno(), lambda: None if sys.stdin.read(1) else ended.set())
    await ended.wait()


def main() -> None:
    """Be what the command line says."""
    os.environ.setdefault("GRPC_VERBOSITY", "ERROR")  # as the daemon does
    sys.setswitchinterval(SWITCH_INTERVAL_S)
    log.setLevel(os.environ.get("IDLE_LOG_LEVEL", "error").upper())
    raise_file_limit()
    match sys.argv[1:]:
        case ["manager", directory, port]:
            asyncio.run(manage(Path(directory), int(port)))
        case ["agents", directory, port, number, *first]:
            asyncio.run(work(Path(directory), int(port), int(number), *map(int, first or ["0"])))
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
