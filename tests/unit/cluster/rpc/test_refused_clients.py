"""Which clients of the public port are logged as refused, with real TLS connections."""

import asyncio
import socket
import ssl
import struct
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import grpc
import msgspec
import pytest

from cluster.ca.credentials import NodeCredentials
from cluster.errors import Unavailable
from cluster.rpc import methods
from cluster.rpc import server as server_module
from cluster.rpc.channel import NodeChannel
from cluster.rpc.messages import HeartbeatRequest, HeartbeatResponse
from cluster.rpc.multiplexer import open_multiplexer
from cluster.rpc.server import HANDSHAKE_FAILED, RpcServer
from cluster.rpc.settings import MANAGER_SERVER_NAME
from cluster.rpc.tls_context import client_context, unverified_client_context
from cluster.runtime.clock import SystemClock
from tools.support.identities import credentials, expired_credentials, root_ca

HTTP2_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + b"\0\0\0\4\0\0\0\0\0"
MEMBER = credentials("w1", "worker")
FOREIGN = credentials("w1", "worker", root="theirs")
FOREIGN_WITH_OUR_ROOT = msgspec.structs.replace(FOREIGN, root_ca_pem=MEMBER.root_ca_pem)
EXPIRED = expired_credentials("w1", "worker")


@pytest.fixture(autouse=True)
def patience(monkeypatch: pytest.MonkeyPatch) -> None:
    """On a busy machine a handshake takes longer than a second."""
    monkeypatch.setattr(server_module, "REFUSED_WITHIN_S", 60.0)


class Manager:
    """A manager's public port."""

    def __init__(self, addr: tuple[str, int]) -> None:
        self.addr = addr
        self.ended = asyncio.Semaphore(0)  # released for each connection that is over

    async def beat(self, who: NodeCredentials) -> None:
        """Send a heartbeat as a node does."""
        async with NodeChannel("{}:{}".format(*self.addr), who) as channel:
            request = HeartbeatRequest(session_id="s")
            await channel.call(methods.HEARTBEAT, request, timeout_s=60)


@asynccontextmanager
async def manager() -> AsyncIterator[Manager]:
    async def beat(_caller, _request):
        return HeartbeatResponse(period_ns=1)

    async def serve(connection, client):
        try:
            await server.serve_connection(connection, client)
        finally:
            it.ended.release()

    server = RpcServer(credentials("m1", "manager"), clock=SystemClock(), leader_addr=str)
    server.handle(methods.HEARTBEAT, beat)
    async with server, open_multiplexer("127.0.0.1", 0, {}, serve) as addr:
        it = Manager(addr)
        yield it


def refusals(capsys: pytest.CaptureFixture[str]) -> list[str]:
    return [line for line in capsys.readouterr().err.splitlines() if "refused" in line]


def assert_logged(lines: list[str]) -> None:
    (line,) = lines
    assert "level=warning" in line
    assert f'event="client refused" peer=127.0.0.1 reason="{HANDSHAKE_FAILED}"' in line


def context(tmp_path: Path, who: NodeCredentials | None, version: ssl.TLSVersion) -> ssl.SSLContext:
    """TLS of a client that speaks HTTP/2, with a certificate or without."""
    made = unverified_client_context()
    made.set_alpn_protocols(["h2"])
    made.maximum_version = version
    if who is not None:
        pem = tmp_path / "client.pem"
        pem.write_text(who.key_pem + who.certificate_pem)
        made.load_cert_chain(pem)
    return made


@pytest.mark.parametrize(
    "who",
    [FOREIGN_WITH_OUR_ROOT, EXPIRED, FOREIGN],
    ids=["foreign authority", "expired", "node of another cluster"],
)
async def test_a_node_with_a_wrong_certificate_is_logged_once_with_its_address(
    who: NodeCredentials, capsys: pytest.CaptureFixture[str]
) -> None:
    async with manager() as it:
        for _ in range(3):
            with pytest.raises(Unavailable):
                await it.beat(who)
            await it.ended.acquire()
    assert_logged(refusals(capsys))


async def test_a_grpc_client_without_certificate_is_logged(
    capsys: pytest.CaptureFixture[str],
) -> None:
    async with (
        manager() as it,
        grpc.aio.secure_channel(
            "{}:{}".format(*it.addr),
            grpc.ssl_channel_credentials(MEMBER.root_ca_pem.encode()),
            options=[("grpc.ssl_target_name_override", MANAGER_SERVER_NAME)],
        ) as channel,
    ):
        with pytest.raises(grpc.aio.AioRpcError):
            await channel.unary_unary(methods.HEARTBEAT.path)(b"\x80", timeout=60)
        await it.ended.acquire()
    assert_logged(refusals(capsys))


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
@pytest.mark.parametrize(
    "who", [None, FOREIGN, EXPIRED], ids=["no certificate", "foreign authority", "expired"]
)
@pytest.mark.parametrize("waits", [True, False])
async def test_clients_with_other_tls_libraries_are_logged_too(
    who: NodeCredentials | None,
    version: ssl.TLSVersion,
    waits: bool,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
) -> None:
    async with manager() as it:
        with suppress(ConnectionResetError):
            reader, writer = await asyncio.open_connection(
                *it.addr, ssl=context(tmp_path, who, version), server_hostname=MANAGER_SERVER_NAME
            )
            writer.write(HTTP2_PREFACE)
            if waits:  # until gRPC has closed the connection
                await reader.read(1)
                writer.transport.abort()  # a TLS client would wait for the end of gRPC's side
            writer.close()
        await it.ended.acquire()
    assert_logged(refusals(capsys))


async def test_a_client_that_rejects_the_managers_certificate_is_logged(
    capsys: pytest.CaptureFixture[str],
) -> None:
    async with manager() as it:
        with pytest.raises(ssl.SSLCertVerificationError):
            await asyncio.open_connection(
                *it.addr,
                ssl=client_context(root_ca("theirs").cert_pem),
                server_hostname=MANAGER_SERVER_NAME,
            )
        await it.ended.acquire()
    assert_logged(refusals(capsys))


async def test_members_and_health_checks_are_not_logged(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async with manager() as it:
        await it.beat(MEMBER)
        await it.ended.acquire()
        # a health check
        _, writer = await asyncio.open_connection(*it.addr)
        writer.close()
    assert refusals(capsys) == []


async def test_a_client_that_gives_up_waiting_is_not_refused(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(server_module, "REFUSED_WITHIN_S", 0.05)
    async with manager() as it:
        connection = socket.create_connection(it.addr)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        reader, writer = await asyncio.open_connection(
            sock=connection,
            ssl=context(tmp_path, MEMBER, ssl.TLSVersion.TLSv1_3),
            server_hostname=MANAGER_SERVER_NAME,
        )
        await reader.read(1)
        await asyncio.sleep(server_module.REFUSED_WITHIN_S)
        writer.transport.abort()
        await it.ended.acquire()
    assert refusals(capsys) == []
