"""A cluster without engines, in two processes: a manager, and any number of agents.

All between an API request and the executor is real: HTTP, store, Raft log on disk, reconcilers,
dispatcher, gRPC over mutual TLS, joining, agents.  Only containers are not; see `idle_executor`.

    python -m tests.support.idle_cluster manager DIRECTORY PORT
    python -m tests.support.idle_cluster agents DIRECTORY PORT NUMBER [FIRST]

FIRST numbers the agents of several such processes.  Each prints one line when it is ready and ends when its standard input does.  The API is served on
DIRECTORY/api.sock.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import os
import random
import sys
from collections.abc import Mapping
from contextlib import AsyncExitStack
from pathlib import Path
from typing import TypeVar

from cluster.agent.node_networks import NodeNetworks
from cluster.agent.session import Session
from cluster.agent.task_dependencies import TaskDependencies
from cluster.agent.worker import Worker
from cluster.api.local_node import (
    InitRequest,
    JoinRequest,
    LocalNodeInfo,
    LogSource,
    NetworkAttachments,
)
from cluster.api.server import ApiServer
from cluster.ca.credentials import NodeCredentials
from cluster.ca.node_lock import NodeLock
from cluster.clock import SystemClock
from cluster.daemon.addresses import NodeAddresses
from cluster.daemon.cluster_init import join_cluster
from cluster.daemon.config import DaemonConfig
from cluster.daemon.feature_list import FEATURES
from cluster.daemon.manager_role import ManagerRole
from cluster.daemon.process import extensions_of, new_id
from cluster.daemon.stackd_command import SWITCH_INTERVAL_S
from cluster.daemon.state_dir import Membership, StateDir
from cluster.daemon.worker_role import RoleContext
from cluster.errors import ClusterError, FailedPrecondition, NotFound, Unavailable
from cluster.log import configure_logging
from cluster.model.cluster import ClusterSpec
from cluster.model.diagnosis import Finding
from cluster.model.ids import NodeId
from cluster.model.network_view import NodeView
from cluster.model.usage import UsageOrder
from cluster.replication.bootstrap import create_cluster
from cluster.rpc import methods
from cluster.rpc.channel import NodeChannel
from cluster.rpc.messages import ManagerAddress, ReportRequest, SessionMessage
from cluster.rpc.settings import SESSION_OPTIONS
from cluster.store.transaction import ClusterStore
from tests.support import idle_usage
from tests.support.fake_networks import FakeNetworkProcess, nothing_to_remove
from tests.support.idle_executor import IdleExecutor
from tests.support.local_states import local_state
from tests.support.new_cluster import new_cluster

T = TypeVar("T")

HOST = "127.0.0.1"
JOINING_AT_ONCE = 8
JOIN_PAUSE_S = 0.5
REPORT_TIMEOUT_S = 8.0


class LoneManager:
    """A manager without a worker's part; implements the API's port `LocalNode`."""

    def __init__(self, membership: Membership, role: ManagerRole) -> None:
        self._membership = membership
        self._role = role
        self.extensions = extensions_of(FEATURES)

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

    def part(self, kind: type[T]) -> T:
        return self._role.features.part(kind)

    def leading_part(self, kind: type[T]) -> T:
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
            features=FEATURES,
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
        orders: asyncio.Queue[tuple[NodeId, UsageOrder]] = asyncio.Queue()
        received: set[str] = set()

        def receive(message: SessionMessage) -> None:
            self.registered.set()
            for order in message.usage:
                if order.id not in received:
                    orders.put_nowait((message.node.id, order))
            received.clear()
            received.update(order.id for order in message.usage)

        async def report_usage() -> None:
            while True:
                node_id, order = await orders.get()
                used = idle_usage.answer(order, node_id, worker.tasks.values())
                request = ReportRequest(order_id=order.id, answer=used)
                with contextlib.suppress(ClusterError):  # the leader does without
                    await session.call(methods.REPORT_USAGE, request, timeout_s=REPORT_TIMEOUT_S)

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
        async with asyncio.TaskGroup() as group:
            group.create_task(worker.run())
            group.create_task(session.run())
            group.create_task(report_usage())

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
    configure_logging("error")
    match sys.argv[1:]:
        case ["manager", directory, port]:
            asyncio.run(manage(Path(directory), int(port)))
        case ["agents", directory, port, number, *first]:
            asyncio.run(work(Path(directory), int(port), int(number), *map(int, first or ["0"])))
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
