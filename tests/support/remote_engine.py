"""A manager and a worker with a fake engine each, connected over real sockets.

The worker's engine has one container of a task and one plain one. A command in it returns its input
in capital letters, and ends after the input has.
"""

import asyncio
import json
import re
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path

from msgspec.structs import replace

from cluster.agent.node_lines import NodeLines
from cluster.api.local_node import InitRequest, RemoteContainers
from cluster.api.serving.server import ApiServer
from cluster.api.transport.tcp_endpoint import TcpEndpoint
from cluster.dispatcher.node_requests import NodeRequests
from cluster.engine.client import EngineClient
from cluster.engine.engine import Engine
from cluster.executor.container_access import ContainerAccess
from cluster.executor.payloads.create_payload import CLUSTER_LABEL
from cluster.features.volumes.node.steps import VolumeSteps
from cluster.model.audit import AuditedChange, Author
from cluster.model.ids import NodeId, SecretId, TaskId
from cluster.model.nodes.node import NodeStatus
from cluster.model.services.container import SecretReference
from cluster.model.tasks.task import ContainerStatus, TaskStatus
from cluster.model.tasks.task_state import TaskState
from cluster.network.kernel.namespaces import inside
from cluster.rpc.channel import NodeChannel
from cluster.rpc.messages import LineOrder
from cluster.rpc.multiplexer import open_multiplexer
from cluster.rpc.server import RpcServer
from cluster.runtime.clock import SystemClock
from cluster.store.audit_log import record_container, record_refusal
from stack.engine_api.well_known import NAMESPACE_LABEL, TASK_ID_LABEL
from tests.compat.memory_node import MANAGER_ID, WORKER_ID, MemoryNode, counting_ids
from tools.support.builders import make_node, make_service, make_task
from tools.support.identities import CLUSTER_ID, credentials

TASK_ID = "t" * 25
CONTAINER_ID = "ab" * 32
PLAIN_ID = "cd" * 32
EXEC_ID = "ef" * 32
FILE_BYTES = 30_000_000
UPGRADED = b"HTTP/1.1 101 UPGRADED\r\nContent-Type: application/vnd.docker.raw-stream\r\n\r\n"


class SmallEngine:
    """An engine on a unix socket, and the requests that it got."""

    def __init__(self, containers: dict[str, dict[str, str]]) -> None:
        """Have `containers`: IDs with labels."""
        self.containers = containers
        self.asked: list[str] = []
        self.bodies: list[bytes] = []
        self.received_bytes = 0
        self.sent_bytes = 0
        self.open_commands = 0

    @asynccontextmanager
    async def serving(self, socket: Path) -> AsyncIterator[None]:
        server = await asyncio.start_unix_server(self._serve, str(socket))
        yield
        server.close()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            await self._respond(reader, writer)
        except asyncio.IncompleteReadError, ConnectionError:
            pass
        finally:
            writer.close()

    async def _respond(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        head = (await reader.readuntil(b"\r\n\r\n")).decode()
        method, target, _ = head.split("\r\n")[0].split(" ")
        fields = dict(line.lower().split(": ", 1) for line in head.split("\r\n")[1:-2])
        path = re.sub(r"^/(v[0-9.]+/)?", "", target.partition("?")[0])
        if not path.endswith("version"):
            self.asked.append(f"{method} {path}")
        body = await reader.readexactly(int(fields.get("content-length", "0")))
        self.bodies.append(body)
        kind, _, rest = path.partition("/")
        object_id, _, action = rest.partition("/")
        if path.endswith("version"):
            answer(writer, 200, {"ApiVersion": "1.41", "MinAPIVersion": "1.12", "Version": "20"})
        elif kind == "exec" and action == "json":
            found = object_id == EXEC_ID
            answer(
                writer,
                200 if found else 404,
                {"ContainerID": CONTAINER_ID, "ExitCode": 3, "Running": False},
            )
        elif kind == "exec" and action == "start":
            await self._run_command(reader, writer)
        elif object_id not in self.containers:
            answer(writer, 404, {"message": f"No such container: {object_id}"})
        elif action == "json":
            labels = self.containers[object_id]
            answer(writer, 200, {"Id": labels.get("id", object_id), "Config": {"Labels": labels}})
        elif action == "exec":
            answer(writer, 201, {"Id": EXEC_ID, "Asked": json.loads(body)})
        elif action == "archive" and method == "PUT":
            await self._receive(reader)
            answer(writer, 200, {})
        elif action == "archive":
            await self._send(writer)
        elif action == "stats":
            writer.write(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\none\r\n")
            await reader.read()
        else:
            answer(writer, 200, {"did": action})

    async def _run_command(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        writer.write(UPGRADED)
        self.open_commands += 1
        try:
            while data := await reader.read(1 << 16):
                writer.write(data.upper())
                await writer.drain()
            writer.write(b"|end")
            await writer.drain()
        finally:
            self.open_commands -= 1

    async def _receive(self, reader: asyncio.StreamReader) -> None:
        while size := int((await reader.readline()).strip(), 16):
            await reader.readexactly(size + 2)
            self.received_bytes += size
        await reader.readline()

    async def _send(self, writer: asyncio.StreamWriter) -> None:
        writer.write(b"HTTP/1.1 200 OK\r\nX-Docker-Container-Path-Stat: e30=\r\n\r\n")
        for _ in range(FILE_BYTES // 1_000_000):
            writer.write(b"x" * 1_000_000)
            await writer.drain()
            self.sent_bytes += 1_000_000


def answer(writer: asyncio.StreamWriter, status: int, content: object) -> None:
    body = json.dumps(content).encode()
    head = f"HTTP/1.1 {status} -\r\nContent-Type: application/json\r\nContent-Length: {len(body)}"
    writer.write(f"{head}\r\n\r\n".encode() + body)


class Containers:
    """The port of the API, on the only manager."""

    def __init__(self, requests: NodeRequests, node: MemoryNode) -> None:
        self.open = requests.open
        self._node = node

    async def record(self, author: Author, action: str, stack: str, change: AuditedChange) -> None:
        store = self._node.store()
        await store.update(lambda tx: record_container(tx, author, action, stack, change))

    async def record_refusal(self, author: Author, action: str, reason: str) -> None:
        store = self._node.store()
        await store.update(lambda tx: record_refusal(tx, author, action, reason))


class RemoteAccessNode(MemoryNode):
    """A manager in memory that reaches the containers of a worker."""

    def __init__(self) -> None:
        super().__init__()
        self.reached: RemoteContainers | None = None

    def containers(self) -> RemoteContainers:
        assert self.reached is not None
        return self.reached


class RemoteEngine:
    """The parts of manager and worker that tests use."""

    def __init__(
        self,
        node: RemoteAccessNode,
        socket: Path,
        here: SmallEngine,
        far: SmallEngine,
        ports: tuple[int, ...],
        lines: NodeLines,
    ) -> None:
        self.node = node
        self.socket = socket
        self.here = here
        self.far = far
        self.ports = ports
        self._lines = lines

    def demote_manager(self) -> None:
        """Notify the worker that the manager was demoted."""
        self._lines.follow(())

    def lose_worker(self) -> None:
        """Mark the worker down, as the leader does when it is silent."""
        assert self.node.memory is not None
        worker = self.node.memory.view().node(WORKER_ID)
        assert worker is not None
        status = NodeStatus(state="down", message="heartbeat failure")
        self.node.memory.put(replace(worker, status=status))

    def give_secret(self, name: str) -> None:
        """Let the task have a secret of no stack."""
        assert self.node.memory is not None
        task = self.node.memory.view().task(TaskId(TASK_ID))
        assert task is not None
        assert task.spec.container_spec is not None
        secret = SecretReference(secret_id=SecretId("s" * 25), secret_name=name)
        container = replace(task.spec.container_spec, secrets=(secret,))
        self.node.memory.put(replace(task, spec=replace(task.spec, container_spec=container)))


@asynccontextmanager
async def remote_engine(
    directory: Path,
    *,
    forbidden: frozenset[str] = frozenset(),
    tcp: tuple[TcpEndpoint, ...] = (),
) -> AsyncIterator[RemoteEngine]:
    """Serve the API of a manager whose task shop_web.2 runs on the worker."""
    node, clock = RemoteAccessNode(), SystemClock()
    await node.init(InitRequest())
    assert node.memory is not None
    service = make_service("shop_web", labels={NAMESPACE_LABEL: "shop"})
    service = replace(service, spec=replace(service.spec, name="shop_web"))
    task = replace(
        make_task(TASK_ID, service, slot=2, node=WORKER_ID),
        service_labels={NAMESPACE_LABEL: "shop"},
        status=TaskStatus(
            state=TaskState.RUNNING, container=ContainerStatus(container_id=CONTAINER_ID)
        ),
    )
    node.memory.put(make_node(WORKER_ID, hostname="h2"), service, task)
    labels = {TASK_ID_LABEL: TASK_ID, CLUSTER_LABEL: CLUSTER_ID}
    far = SmallEngine({CONTAINER_ID: labels, PLAIN_ID: {}})
    here = SmallEngine({"own": {}})

    async def order_line(node_id: NodeId) -> None:
        assert node_id == WORKER_ID
        lines.receive((LineOrder(id="1", addr=addr),))

    requests = NodeRequests(node.memory, order_line, counting_ids())
    node.reached = Containers(requests, node)
    server = RpcServer(credentials(MANAGER_ID, "manager"), clock=clock, leader_addr=str)
    requests.serve_on(server)
    worker = credentials(WORKER_ID, "worker")
    client = EngineClient(directory / "far.sock")
    access = ContainerAccess(client, CLUSTER_ID, forbidden, inside)
    steps = VolumeSteps(Engine(directory / "far.sock"))
    lines = NodeLines(lambda to: NodeChannel(to, worker), access.open, steps.carry_out, steps.kinds)
    api = ApiServer(node, directory / "here.sock", clock, counting_ids())
    async with (
        far.serving(directory / "far.sock"),
        here.serving(directory / "here.sock"),
        client,
        server,
        open_multiplexer("127.0.0.1", 0, {}, server.serve_connection) as (host, port),
        _running(requests.run, lines.run),
        api.serving(directory / "stackd.sock", tcp) as ports,
    ):
        addr = f"{host}:{port}"
        lines.follow((addr,))
        yield RemoteEngine(node, directory / "stackd.sock", here, far, ports, lines)


@asynccontextmanager
async def _running(*works: Callable[[], Awaitable[None]]) -> AsyncIterator[None]:
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(work()) for work in works]  # type: ignore[arg-type]
        await asyncio.sleep(0)
        yield
        for task in tasks:
            task.cancel()
