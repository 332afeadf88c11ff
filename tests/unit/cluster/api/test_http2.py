"""HTTP/2 without TLS, as BuildKit's clients speak it to Docker 29, is relayed to the engine."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import NamedTuple

import grpc
import pytest

from cluster.api.serving.server import ApiServer
from cluster.api.transport.tcp_endpoint import TcpEndpoint
from tests.compat.memory_node import MemoryNode, counting_ids
from tests.support.manual_clock import ManualClock
from tests.unit.cluster.api.http2_peer import PREFACE, SETTINGS, TALK, other_process

LARGE = 3_000_000

CALL = """
import sys, grpc
with grpc.insecure_channel(f"unix://{sys.argv[1]}") as channel:
    call = channel.stream_stream("/test.Echo/Talk")
    for answer in call(iter((b"one", b"x" * int(sys.argv[2]))), timeout=60):
        print(len(answer), answer[:8].decode())
"""


class Node(NamedTuple):
    socket: Path
    port: int
    calls: list[str]  # what its engine was called for


class _Echo(grpc.GenericRpcHandler):
    """Answers each message in capitals, on whatever it is called for."""

    def __init__(self, calls: list[str]) -> None:
        self._calls = calls

    def service(self, details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler:
        self._calls.append(details.method)

        async def talk(
            messages: AsyncIterator[bytes], context: grpc.aio.ServicerContext
        ) -> AsyncIterator[bytes]:
            async for message in messages:
                yield message.upper()

        return grpc.stream_stream_rpc_method_handler(talk)


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[Node]:
    """A server before an engine that speaks HTTP/2, on its socket and on plain TCP."""
    calls: list[str] = []
    engine = grpc.aio.server()
    engine.add_generic_rpc_handlers((_Echo(calls),))
    engine.add_insecure_port(f"unix://{tmp_path / 'engine.sock'}")
    await engine.start()
    server = ApiServer(MemoryNode(), tmp_path / "engine.sock", ManualClock(), counting_ids())
    socket = tmp_path / "stackd.sock"
    async with server.serving(socket, [TcpEndpoint("127.0.0.1", 0, None)]) as (port,):
        yield Node(socket, port, calls)
    await engine.stop(None)


async def test_a_grpc_call_is_relayed_to_the_engine(node: Node) -> None:
    said = await other_process(CALL, str(node.socket), str(LARGE))
    assert said.decode().splitlines() == ["3 ONE", f"{LARGE} XXXXXXXX"]
    assert node.calls == ["/test.Echo/Talk"]


async def test_the_preface_may_arrive_in_parts(node: Node) -> None:
    """The engine's first frame is its settings."""
    said = await other_process(TALK, str(node.socket), (PREFACE + SETTINGS).hex())
    assert said[3:4] == b"\4"
    script = TALK.replace("sendall(", "send(").replace("connection.recv(65536)", "b''")
    end = "\nsys.stdout.buffer.write(connection.recv(65536))"
    pieces = [PREFACE[:5].hex(), PREFACE[5:20].hex(), (PREFACE[20:] + SETTINGS).hex()]
    said = await other_process(script + end, str(node.socket), *pieces)
    assert said[3:4] == b"\4"


async def test_a_connection_with_earlier_requests_cannot_switch_to_http_2(node: Node) -> None:
    """The earlier requests may come from a client with fewer rights."""
    ping = b"GET /_ping HTTP/1.1\r\nHost: d\r\n\r\n"
    said = await other_process(TALK, str(node.socket), ping.hex(), (PREFACE + SETTINGS).hex())
    assert said.startswith(b"HTTP/1.1 200 OK\r\n")
    assert b"HTTP/1.0 400 Bad Request" in said or b"HTTP/1.1 400 Bad Request" in said


async def test_http_2_is_refused_over_tcp_and_from_this_process(node: Node) -> None:
    """Over TCP, and from this process itself, which passes on what other nodes were asked."""
    for opening in (
        asyncio.open_connection("127.0.0.1", node.port),
        asyncio.open_unix_connection(str(node.socket)),
    ):
        reader, writer = await opening
        writer.write(PREFACE + SETTINGS)
        async with asyncio.timeout(60):
            said = await reader.read()
        writer.close()
        assert said.split(b"\r\n")[0].endswith(b" 400 Bad Request")
    assert node.calls == []
