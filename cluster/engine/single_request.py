"""Sends one request over a unix socket, on a connection of its own.

`network_process` uses it for every view, where a session of aiohttp would cost several times as
much, and ``stack-netd`` for the engine, as it has no aiohttp.
"""

import asyncio
from contextlib import closing
from pathlib import Path

import h11

from cluster.runtime.http_peer import HttpPeer


async def single_request(
    socket: Path, method: str, path: str, body: bytes = b"", *, timeout_s: float
) -> tuple[int, bytes]:
    """Return the status and the body of the response.

    Raises:
        OSError: there is none; a `TimeoutError` if not in time.
    """
    headers = [("Host", "local"), ("Connection", "close")]
    async with asyncio.timeout(timeout_s):
        reader, writer = await asyncio.open_unix_connection(socket)
        with closing(writer):
            peer = HttpPeer(h11.CLIENT, reader, writer)
            response = await peer.request(method, path, headers, body)
            return response.status_code, await peer.body()
