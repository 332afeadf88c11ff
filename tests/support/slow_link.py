"""A TCP proxy with the bandwidth and latency of a link between data centers."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

CHUNK_BYTES = 16 << 10
QUEUE_BYTES = 256 << 10
"""Size of the queue in front of the link."""


class SlowLink:
    """A link that all connections through it share.

    Attributes:
        rate_bytes_s: bandwidth in each direction.
        delay_s: latency in each direction.
    """

    def __init__(self, rate_bytes_s: float, delay_s: float) -> None:
        self.rate_bytes_s = rate_bytes_s
        self.delay_s = delay_s
        self._free_at_s = {True: 0.0, False: 0.0}

    @asynccontextmanager
    async def to(self, host: str, port: int) -> AsyncIterator[tuple[str, int]]:
        """Listen on a port that forwards to a host and port."""

        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            ends = [writer]
            try:
                far_reader, far_writer = await asyncio.open_connection(host, port)
                ends.append(far_writer)
                async with asyncio.TaskGroup() as both:
                    both.create_task(self._carry(reader, far_writer, is_there=True))
                    both.create_task(self._carry(far_reader, writer, is_there=False))
            finally:
                for end in ends:
                    end.transport.abort()

        connections: set[asyncio.Task[None]] = set()
        async with asyncio.TaskGroup() as group:
            server = await asyncio.start_server(
                lambda reader, writer: connections.add(group.create_task(serve(reader, writer))),
                "127.0.0.1",
                0,
            )
            async with server:
                yield server.sockets[0].getsockname()
                for connection in connections:
                    connection.cancel()

    async def _carry(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, *, is_there: bool
    ) -> None:
        loop = asyncio.get_running_loop()
        held_bytes = QUEUE_BYTES + self.rate_bytes_s * self.delay_s
        on_the_way: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(
            round(held_bytes / CHUNK_BYTES)
        )

        async def take() -> None:
            data = b"-"
            while data:
                try:
                    data = await reader.read(CHUNK_BYTES)
                except ConnectionError:
                    data = b""
                begins_s = max(loop.time(), self._free_at_s[is_there])
                leaves_s = self._free_at_s[is_there] = begins_s + len(data) / self.rate_bytes_s
                await asyncio.sleep(max(0.0, leaves_s - loop.time()))
                await on_the_way.put((leaves_s + self.delay_s, data))

        async def give() -> None:
            while True:
                arrives_s, data = await on_the_way.get()
                await asyncio.sleep(max(0.0, arrives_s - loop.time()))
                if not data or writer.is_closing():
                    writer.close()
                    return
                writer.write(data)

        async with asyncio.TaskGroup() as group:
            group.create_task(take())
            await give()
            # the closed connection stops a sender
