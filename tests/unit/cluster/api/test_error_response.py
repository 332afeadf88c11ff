"""Large responses, which are sent in parts."""

import asyncio
from pathlib import Path

from aiohttp import web

from cluster.api.error_response import sent, size_of


async def test_a_large_response_is_released_when_its_client_hangs_up(tmp_path: Path) -> None:
    """The error refers to it, and those of many clients could fill the memory."""
    response = web.Response(body=bytes(8 << 20))
    sizes: asyncio.Queue[int] = asyncio.Queue()

    async def answer(http: web.BaseRequest) -> web.StreamResponse:
        try:
            return await sent(response, http)
        finally:
            sizes.put_nowait(size_of(response))

    runner = web.ServerRunner(web.Server(answer, handler_cancellation=True))
    await runner.setup()
    try:
        await web.UnixSite(runner, tmp_path / "s").start()
        reader, writer = await asyncio.open_unix_connection(tmp_path / "s")
        writer.write(b"GET / HTTP/1.1\r\nHost: d\r\n\r\n")
        assert await reader.readline() == b"HTTP/1.1 200 OK\r\n"
        writer.transport.abort()
        assert await sizes.get() == 0
    finally:
        await runner.cleanup()
