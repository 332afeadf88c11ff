"""Calls between nodes over real sockets: who may call, and how errors are returned."""

import asyncio
from contextlib import AsyncExitStack, aclosing, asynccontextmanager

import grpc
import msgspec
import pytest

from cluster.errors import (
    FatalStorageError,
    InvalidArgument,
    NotFound,
    NotLeader,
    OutOfSequence,
    PermissionDenied,
    Unauthenticated,
    Unavailable,
    Unimplemented,
)
from cluster.model.ids import ClusterId, TaskId
from cluster.model.meta import Meta
from cluster.model.nodes.node import Node, NodeDescription
from cluster.model.spec_struct import ObjectStruct
from cluster.rpc import methods
from cluster.rpc.channel import NodeChannel
from cluster.rpc.connection_limit import ConnectionLimit, UnauthenticatedClient
from cluster.rpc.error_status import LeaderRedirect
from cluster.rpc.messages import (
    Empty,
    GoodbyeRequest,
    HeartbeatRequest,
    HeartbeatResponse,
    PlainContainersRequest,
    PlainContainersResponse,
    SessionMessage,
    SessionRequest,
    UpdateTaskStatusRequest,
)
from cluster.rpc.methods import MANAGERS, Method
from cluster.rpc.multiplexer import open_multiplexer
from cluster.rpc.server import RpcServer
from cluster.rpc.settings import CHANNEL_OPTIONS, SESSION_OPTIONS
from cluster.runtime.clock import SystemClock
from tests.support.manual_clock import ManualClock
from tools.support.identities import credentials

META = Meta()
ONLY_MANAGERS = Method("Test/OnlyManagers", GoodbyeRequest, Empty, roles=MANAGERS)


@asynccontextmanager
async def serving(handlers=(), streams=(), node="m1", leader=""):
    server = RpcServer(
        credentials(node, "manager"), clock=SystemClock(), leader_addr=lambda: leader
    )
    for method, handler in handlers:
        server.handle(method, handler)
    for method, handler in streams:
        server.handle_stream(method, handler)
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(server)
        host, port = await stack.enter_async_context(
            open_multiplexer("127.0.0.1", 0, {}, server.serve_connection)
        )
        yield server, f"{host}:{port}"


@pytest.mark.parametrize("is_in_group", [False, True])
async def test_a_failed_disk_in_a_handler_reaches_the_owner_of_the_server(is_in_group):
    failure = FatalStorageError("log: cannot write")
    error = ExceptionGroup("tasks", [failure]) if is_in_group else failure

    async def fail(caller, request):
        raise error

    async with serving([(methods.HEARTBEAT, fail)]) as (server, addr), asyncio.timeout(60):
        with pytest.raises(Unavailable, match="see the log"):
            await call_heartbeat(addr, credentials("w1", "worker"))
        with pytest.raises(type(error)) as raised:
            await server.raise_fatal_error()
    assert raised.value is error


async def beat(caller, request):
    return HeartbeatResponse(period_ns=len(caller.node_id))


async def call_heartbeat(addr, who, session="s", timeout_s=60):
    async with NodeChannel(addr, who, options=SESSION_OPTIONS) as channel:
        return await channel.call(
            methods.HEARTBEAT, HeartbeatRequest(session_id=session), timeout_s=timeout_s
        )


class Nested(ObjectStruct, frozen=True, kw_only=True):
    """A heartbeat with a member that no version knows."""

    unknown: msgspec.Raw


async def test_a_deeply_nested_request_is_invalid() -> None:
    method = Method(methods.HEARTBEAT.name, Nested, HeartbeatResponse, roles=methods.ANY_NODE)
    request = Nested(unknown=msgspec.Raw(b"\x91" * 100_000 + b"\xc0"))
    async with (
        serving([(methods.HEARTBEAT, beat)]) as (_, addr),
        NodeChannel(addr, credentials("w1", "worker")) as channel,
    ):
        with pytest.raises(InvalidArgument, match="invalid request"):
            await channel.call(method, request, timeout_s=60)


async def test_a_method_of_another_release_is_unimplemented_and_the_node_stays() -> None:
    """Nodes of the release before still ask for orders about volumes."""
    method = Method("Volumes/Orders", Empty, Empty, roles=methods.ANY_NODE)
    async with (
        serving([(methods.HEARTBEAT, beat)]) as (_, addr),
        NodeChannel(addr, credentials("w1", "worker")) as channel,
    ):
        request = HeartbeatRequest(session_id="s")
        await channel.call(methods.HEARTBEAT, request, timeout_s=60)
        with pytest.raises(Unimplemented):
            await channel.call(method, Empty(), timeout_s=60)
        await channel.call(methods.HEARTBEAT, request, timeout_s=60)


async def test_a_description_that_managers_would_not_store_is_refused() -> None:
    request = SessionRequest(description=NodeDescription(hostname="x" * 5_000_000))

    async def session(_caller, _request):
        yield SessionMessage(session_id="s", node=Node(id="n", meta=META))

    async with (
        serving(streams=[(methods.SESSION, session)]) as (_, addr),
        NodeChannel(addr, credentials("w1", "worker")) as channel,
        aclosing(channel.stream(methods.SESSION, request)) as stream,
    ):
        with pytest.raises(InvalidArgument, match="exceeds the limit of 4 MiB"):
            await anext(stream)


async def test_writes_of_a_node_are_limited() -> None:
    clock = ManualClock()
    server = RpcServer(credentials("m1", "manager"), clock=clock, leader_addr=str)

    async def report(_caller, _request):
        return PlainContainersResponse()

    async def accept(_caller, _request):
        return Empty()

    server.handle(methods.PLAIN_CONTAINERS, report)
    server.handle(methods.UPDATE_TASK_STATUS, accept)
    server.handle(methods.HEARTBEAT, beat)
    status = UpdateTaskStatusRequest(session_id="s", updates=())
    large = PlainContainersRequest(released=(TaskId("x" * 4_000_000),))
    async with (
        server,
        open_multiplexer("127.0.0.1", 0, {}, server.serve_connection) as (host, port),
        NodeChannel(f"{host}:{port}", credentials("w1", "worker")) as one,
        NodeChannel(f"{host}:{port}", credentials("w2", "worker")) as other,
    ):

        async def send(channel: NodeChannel, request: PlainContainersRequest) -> None:
            await channel.call(methods.PLAIN_CONTAINERS, request, timeout_s=60)

        for _ in range(17):  # 64 MiB
            await send(one, large)
        with pytest.raises(Unavailable, match="node w1 has reported too much") as refusal:
            await send(one, large)
        await send(other, large)
        await one.call(methods.HEARTBEAT, HeartbeatRequest(session_id="s"), timeout_s=60)
        await one.call(methods.UPDATE_TASK_STATUS, status, timeout_s=60)
        clock.advance(int(str(refusal.value).split()[-2]))
        await send(one, PlainContainersRequest())


async def test_the_first_accepted_call_authenticates_the_client() -> None:
    released: list[UnauthenticatedClient] = []

    class RecordingClient(UnauthenticatedClient):
        def release(self) -> None:
            released.append(self)
            super().release()

    async def greet(connection, client):
        client = RecordingClient(ConnectionLimit(), client.address, connection.close)
        clients.append(client)
        await server.serve_connection(connection, client)

    clients: list[UnauthenticatedClient] = []
    released_at_call: list[bool] = []

    async def handler(caller, request):
        released_at_call.append(released == clients)
        return await beat(caller, request)

    server = RpcServer(credentials("m1", "manager"), clock=SystemClock(), leader_addr=str)
    server.handle(methods.HEARTBEAT, handler)
    async with server, open_multiplexer("127.0.0.1", 0, {}, greet) as (host, port):
        await call_heartbeat(f"{host}:{port}", credentials("w1", "worker"))
        foreign = credentials("w1", "worker", cluster_id=ClusterId("x" * 25))
        with pytest.raises(Unauthenticated):
            await call_heartbeat(f"{host}:{port}", foreign)
    assert released_at_call == [True]
    assert len(clients) == 2
    assert released == clients[:1]


async def test_the_handler_gets_the_callers_identity() -> None:
    seen = []

    async def handler(caller, request):
        seen.append((caller.node_id, caller.role, request.session_id))
        return HeartbeatResponse(period_ns=7)

    async with serving([(methods.HEARTBEAT, handler)]) as (_, addr):
        answer = await call_heartbeat(addr, credentials("w1", "worker"), "abc")
    assert answer == HeartbeatResponse(period_ns=7)
    assert seen == [("w1", "worker", "abc")]


async def test_a_caller_without_certificate_is_refused() -> None:
    async with serving([(methods.HEARTBEAT, beat)]) as (_, addr):
        root = credentials("w1", "worker").root_ca_pem.encode()
        async with grpc.aio.secure_channel(
            addr,
            grpc.ssl_channel_credentials(root),
            options=[("grpc.ssl_target_name_override", "swarm-manager")],
        ) as channel:
            with pytest.raises(grpc.aio.AioRpcError) as caught:
                await channel.unary_unary(methods.HEARTBEAT.path)(b"\x80", timeout=60)
    assert caught.value.code() is grpc.StatusCode.UNAVAILABLE


async def test_a_caller_of_another_ca_is_refused() -> None:
    ours = credentials("w1", "worker")
    theirs = credentials("w1", "worker", root="theirs")
    mixed = type(ours)(
        key_pem=theirs.key_pem,
        certificate_pem=theirs.certificate_pem,
        root_ca_pem=ours.root_ca_pem,
    )
    async with serving([(methods.HEARTBEAT, beat)]) as (_, addr):
        with pytest.raises(Unavailable):
            await call_heartbeat(addr, mixed)


async def test_a_server_of_another_ca_is_rejected() -> None:
    async with serving([(methods.HEARTBEAT, beat)]) as (_, addr):
        with pytest.raises(Unavailable, match="cannot be reached"):
            await call_heartbeat(addr, credentials("w1", "worker", root="theirs"))


async def test_a_worker_that_poses_as_a_manager_is_rejected() -> None:
    server = RpcServer(credentials("w9", "worker"), clock=SystemClock(), leader_addr=str)
    server.handle(methods.HEARTBEAT, beat)
    async with (
        server,
        open_multiplexer("127.0.0.1", 0, {}, server.serve_connection) as (host, port),
    ):
        with pytest.raises(Unavailable):
            await call_heartbeat(f"{host}:{port}", credentials("w1", "worker"))


async def test_a_node_of_another_cluster_under_the_same_root_is_refused() -> None:
    foreign = credentials("w1", "worker", cluster_id=ClusterId("other"))
    async with serving([(methods.HEARTBEAT, beat)]) as (_, addr):
        with pytest.raises(Unauthenticated, match="of cluster other"):
            await call_heartbeat(addr, foreign)


async def test_a_refused_certificate_is_logged_once_with_its_address(
    capsys: pytest.CaptureFixture[str],
) -> None:
    foreign = credentials("w1", "worker", cluster_id=ClusterId("other"))
    async with serving([(methods.HEARTBEAT, beat)]) as (_, addr):
        for _ in range(3):
            with pytest.raises(Unauthenticated):
                await call_heartbeat(addr, foreign)
        await call_heartbeat(addr, credentials("w1", "worker"))
    lines = [line for line in capsys.readouterr().err.splitlines() if "refused" in line]
    assert len(lines) == 1
    assert "127.0.0.1" in lines[0]
    assert "is of cluster other" in lines[0]


async def test_a_worker_may_not_call_manager_only_methods() -> None:
    async def handler(caller, request):
        return Empty()

    request = GoodbyeRequest(session_id="s")
    async with serving([(ONLY_MANAGERS, handler)]) as (_, addr):
        async with NodeChannel(addr, credentials("w1", "worker")) as channel:
            with pytest.raises(PermissionDenied, match="is for a manager: node w1 is a worker"):
                await channel.call(ONLY_MANAGERS, request, timeout_s=60)
        async with NodeChannel(addr, credentials("m2", "manager")) as channel:
            assert await channel.call(ONLY_MANAGERS, request, timeout_s=60) == Empty()


@pytest.mark.parametrize("kind", [InvalidArgument, NotFound, PermissionDenied, Unavailable])
async def test_an_error_keeps_its_kind(kind) -> None:
    async def handler(caller, request):
        raise kind("services.web: no")

    async with serving([(methods.HEARTBEAT, handler)]) as (_, addr):
        with pytest.raises(kind, match=r"^services\.web: no$"):
            await call_heartbeat(addr, credentials("w1", "worker"))


async def test_out_of_sequence_keeps_its_kind() -> None:
    async def handler(caller, request):
        raise OutOfSequence

    async with serving([(methods.HEARTBEAT, handler)]) as (_, addr):
        with pytest.raises(OutOfSequence):
            await call_heartbeat(addr, credentials("w1", "worker"))


async def test_a_follower_names_the_leader() -> None:
    async def handler(caller, request):
        raise NotLeader("this manager is not the leader")

    async with serving([(methods.HEARTBEAT, handler)], leader="10.0.0.7:2377") as (_, addr):
        with pytest.raises(LeaderRedirect, match="is not the leader") as caught:
            await call_heartbeat(addr, credentials("w1", "worker"))
    assert caught.value.leader_addr == "10.0.0.7:2377"


async def test_an_invalid_request_is_refused() -> None:
    wrong = Method("Dispatcher/Heartbeat", dict, HeartbeatResponse, roles=MANAGERS)
    async with (
        serving([(methods.HEARTBEAT, beat)]) as (_, addr),
        NodeChannel(addr, credentials("w1", "worker")) as channel,
    ):
        with pytest.raises(InvalidArgument, match="session_id"):
            await channel.call(wrong, {"session_id": 5}, timeout_s=60)


async def test_a_bug_in_a_handler_is_reported_without_details() -> None:
    async def handler(caller, request):
        raise ZeroDivisionError("private")

    async with serving([(methods.HEARTBEAT, handler)]) as (_, addr):
        with pytest.raises(Unavailable, match="see the log of the manager") as caught:
            await call_heartbeat(addr, credentials("w1", "worker"))
    assert "private" not in str(caught.value)


async def test_a_stopped_manager_is_unavailable() -> None:
    async with serving() as (_, addr):
        pass
    with pytest.raises(Unavailable, match=f"manager {addr}"):
        await call_heartbeat(addr, credentials("w1", "worker"))


async def test_a_timeout_is_reported() -> None:
    async def handler(caller, request):
        await asyncio.Event().wait()

    async with serving([(methods.HEARTBEAT, handler)]) as (_, addr):
        with pytest.raises(Unavailable, match="did not respond in time"):
            await call_heartbeat(addr, credentials("w1", "worker"), timeout_s=0.2)


async def test_a_stream_delivers_in_order_and_its_end_reaches_the_handler() -> None:
    ended = asyncio.Event()

    async def handler(caller, request):
        try:
            for number in range(1000):
                yield SessionMessage(
                    session_id=f"s{number}", node=Node(id=caller.node_id, meta=META)
                )
                if number == 3:
                    await asyncio.Event().wait()
        finally:
            ended.set()

    request = SessionRequest(description=NodeDescription(hostname="w1"), addr="10.0.0.1")
    async with (
        serving(streams=[(methods.SESSION, handler)]) as (_, addr),
        NodeChannel(addr, credentials("w1", "worker")) as channel,
    ):
        got = []
        async with aclosing(channel.stream(methods.SESSION, request)) as stream:
            async for message in stream:
                got.append(message.session_id)
                if len(got) == 4:
                    break
        await ended.wait()
    assert got == ["s0", "s1", "s2", "s3"]


async def test_an_error_in_a_stream_arrives_after_what_was_sent() -> None:
    async def handler(caller, request):
        yield SessionMessage(session_id="s", node=Node(id=caller.node_id, meta=META))
        raise NotFound("session gone")

    request = SessionRequest(description=NodeDescription(hostname="w1"), addr="10.0.0.1")
    async with (
        serving(streams=[(methods.SESSION, handler)]) as (_, addr),
        NodeChannel(addr, credentials("w1", "worker")) as channel,
    ):
        stream = channel.stream(methods.SESSION, request)
        assert (await anext(stream)).session_id == "s"
        with pytest.raises(NotFound, match="session gone"):
            await anext(stream)


async def test_a_closed_channel_ends_its_streams() -> None:
    async def handler(caller, request):
        yield SessionMessage(session_id="s", node=Node(id=caller.node_id, meta=META))
        await asyncio.Event().wait()

    request = SessionRequest(description=NodeDescription(hostname="w1"), addr="10.0.0.1")
    async with serving(streams=[(methods.SESSION, handler)]) as (_, addr):
        channel = NodeChannel(addr, credentials("w1", "worker"))
        stream = channel.stream(methods.SESSION, request)
        await anext(stream)
        async with asyncio.TaskGroup() as group:
            group.create_task(channel.close())
            with pytest.raises(Unavailable, match="was closed meanwhile"):
                await anext(stream)


async def test_a_stopping_server_ends_streams() -> None:
    async def handler(caller, request):
        yield SessionMessage(session_id="s", node=Node(id=caller.node_id, meta=META))
        await asyncio.Event().wait()

    request = SessionRequest(description=NodeDescription(hostname="w1"), addr="10.0.0.1")
    async with AsyncExitStack() as outer:
        _, addr = await outer.enter_async_context(serving(streams=[(methods.SESSION, handler)]))
        async with NodeChannel(addr, credentials("w1", "worker")) as channel:
            stream = channel.stream(methods.SESSION, request)
            await anext(stream)
            await outer.aclose()
            with pytest.raises(Unavailable):
                await anext(stream)


async def test_new_connections_use_a_renewed_certificate() -> None:
    shown = []
    async with serving([(methods.HEARTBEAT, beat)]) as (server, addr):
        for node in ("m1", "m2"):
            if node == "m2":
                server.replace_credentials(credentials("m2", "manager"))
            root = credentials("w1", "worker")
            async with grpc.aio.secure_channel(
                addr,
                grpc.ssl_channel_credentials(
                    root.root_ca_pem.encode(), root.key_pem.encode(), root.certificate_pem.encode()
                ),
                # each certificate carries the node's ID as a name, too
                options=[
                    ("grpc.ssl_target_name_override", node),
                    ("grpc.use_local_subchannel_pool", 1),
                ],
            ) as channel:
                await channel.unary_unary(methods.HEARTBEAT.path)(
                    b"\x81\xaasession_id\xa1s", timeout=5
                )
                shown.append(node)
    assert shown == ["m1", "m2"]


@pytest.mark.slow  # some 5 s: what gRPC takes to give a silent peer up
async def test_many_nodes_may_connect_at_once() -> None:
    """With a certificate that is replaced at every connection gRPC ends the process."""
    async with serving([(methods.HEARTBEAT, beat)]) as (_, addr):
        for _ in range(4):
            async with asyncio.TaskGroup() as group:
                calls = [
                    group.create_task(
                        call_heartbeat(addr, credentials("w1", "worker"), timeout_s=30)
                    )
                    for _ in range(50)
                ]
            assert {call.result().period_ns for call in calls} == {2}


async def test_a_silent_peer_is_detected() -> None:
    silent = asyncio.Event()
    timeouts = {"grpc.keepalive_time_ms", "grpc.keepalive_timeout_ms", "grpc.http2.ping_timeout_ms"}
    sooner = tuple(
        (name, value // 4 if name in timeouts else value) for name, value in CHANNEL_OPTIONS
    )

    async def handler(caller, request):
        yield SessionMessage(session_id="s", node=Node(id=caller.node_id, meta=META))
        await asyncio.Event().wait()

    async def pump(reader, writer):
        while data := await reader.read(65536):
            if silent.is_set():
                await asyncio.Event().wait()
            writer.write(data)

    server = RpcServer(credentials("m1", "manager"), clock=SystemClock(), leader_addr=str)
    server.handle_stream(methods.SESSION, handler)

    async def relay(connection, client):
        near, far = (
            await asyncio.open_connection(sock=connection),
            await asyncio.open_unix_connection(f"\0{server._queues[True].name}"),
        )
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(pump(near[0], far[1]))
                group.create_task(pump(far[0], near[1]))
        finally:
            near[1].close()
            far[1].close()

    request = SessionRequest(description=NodeDescription(hostname="w1"), addr="10.0.0.1")
    async with (
        server,
        open_multiplexer("127.0.0.1", 0, {}, relay) as (host, port),
        NodeChannel(f"{host}:{port}", credentials("w1", "worker"), options=sooner) as channel,
    ):
        stream = channel.stream(methods.SESSION, request)
        await anext(stream)
        silent.set()
        with pytest.raises(Unavailable):
            await anext(stream)
