"""A manager that may open only a few files stays available while others keep connections open."""

import asyncio
import contextlib
import socket
import ssl
from collections.abc import Callable
from contextlib import AsyncExitStack
from pathlib import Path

import aiohttp
import pytest

from cluster.rpc.settings import MANAGER_SERVER_NAME
from cluster.rpc.tls_context import unverified_client_context
from tests.unit.cluster.daemon.manager_process import HOST, manager, status_of
from tools.support.free_port import free_port

ANYBODY = unverified_client_context()
CLIENTS = 200


def half_sent_request(port: int) -> socket.socket:
    """Begin a request to the API and leave it at that; the server may hang up at any point."""
    connection = socket.create_connection((HOST, port), timeout=60)
    try:
        secured = ANYBODY.wrap_socket(connection, server_hostname=HOST)
    except OSError:
        return connection
    with contextlib.suppress(OSError):
        secured.sendall(b"GET /info HTTP/1.1\r\n")
    return secured


def half_done_handshake(port: int) -> socket.socket:
    """Send the first words of a TLS handshake to the port for nodes, and no more."""
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    tls = ANYBODY.wrap_bio(incoming, outgoing, server_hostname=MANAGER_SERVER_NAME)
    with pytest.raises(ssl.SSLWantReadError):
        tls.do_handshake()
    connection = socket.create_connection((HOST, port), timeout=60)
    with contextlib.suppress(OSError):
        connection.sendall(outgoing.read())
    return connection


async def keep_open(
    begin: Callable[[int], socket.socket], port: int, opened: AsyncExitStack
) -> None:
    """Begin something and leave it open."""
    opened.callback((await asyncio.to_thread(begin, port)).close)


@pytest.mark.slow
async def test_unauthenticated_clients_neither_stop_nor_block_a_manager(tmp_path: Path) -> None:
    node_port, api_port = free_port(), free_port()
    url = f"https://{HOST}:{api_port}"

    def trusted() -> ssl.SSLContext:
        context = ssl.create_default_context(cafile=str(tmp_path / "client/ca.pem"))
        context.load_cert_chain(tmp_path / "client/cert.pem", tmp_path / "client/key.pem")
        return context

    async with (
        asyncio.timeout(240),
        manager(tmp_path, node_port, api_port) as process,
        AsyncExitStack() as opened,
    ):
        own = str(tmp_path / "s.sock")
        assert await status_of("http://d", aiohttp.UnixConnector(own), "/nodes") == 200
        async with asyncio.TaskGroup() as group:
            for _ in range(CLIENTS):
                group.create_task(keep_open(half_sent_request, api_port, opened))
                group.create_task(keep_open(half_done_handshake, node_port, opened))
        # what the node itself does goes on, and whoever proves something gets in
        assert await status_of("http://d", aiohttp.UnixConnector(own), "/nodes") == 200
        assert await status_of(url, aiohttp.TCPConnector(ssl=trusted()), "/nodes") == 200
        assert process.returncode is None
