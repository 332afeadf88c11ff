"""Sends one request over a unix socket, without a library.

`network_process` uses it for every view, where a session of aiohttp would cost several times as
much, and ``stack-netd`` for the engine, as it has no aiohttp. The request is HTTP/1.0, so that the
server sends the body unchunked and ends it by closing.
"""

import asyncio
from contextlib import closing
from pathlib import Path


async def single_request(
    socket: Path, method: str, path: str, body: bytes = b"", *, timeout_s: float
) -> tuple[int, bytes]:
    """Return the status and the body of the response.

    Raises:
        OSError: there is none; a `TimeoutError` if not in time.
    """
    head = f"{method} {path} HTTP/1.0\r\nHost: local\r\nContent-Length: {len(body)}\r\n\r\n"
    async with asyncio.timeout(timeout_s):
        reader, writer = await asyncio.open_unix_connection(socket)
        with closing(writer):
            writer.write(head.encode() + body)
            response = await reader.read()
    status = response[len("HTTP/1.0 ") :][:3]
    if not status.isdigit():
        raise ConnectionError("it closed the connection")
    return int(status), response.partition(b"\r\n\r\n")[2]
