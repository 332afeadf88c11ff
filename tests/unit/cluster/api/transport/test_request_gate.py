"""The gate before a plain HTTP port, on a real socket."""

import asyncio
import contextlib
import ssl

import pytest
from aiohttp import web

from cluster.api.transport.request_gate import gated


async def test_a_client_that_tries_tls_learns_that_the_port_speaks_plain_http():
    """The Docker Engine pulls from a node's registry only after this response."""

    async def handle(_):
        return web.Response()

    hello = ssl.MemoryBIO()
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_bio(
        ssl.MemoryBIO(), hello, server_hostname="node"
    )
    with pytest.raises(ssl.SSLWantReadError):
        client.do_handshake()
    loop = asyncio.get_running_loop()
    async with await loop.create_server(gated(web.Server(handle)), "127.0.0.1") as server:
        reader, writer = await asyncio.open_connection(*server.sockets[0].getsockname())
        with contextlib.closing(writer):
            writer.write(hello.read())
            assert b" 400 " in await reader.readline()
