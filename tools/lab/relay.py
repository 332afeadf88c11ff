"""Forwards a port of the machine's loopback to a host of a lab.

`Lab.open_port` starts it as a program in the host's network. The port was opened before, and so
belongs to the machine's network.
"""

import asyncio
import contextlib
import socket
import sys

CHUNK_BYTES = 64 << 10


async def serve(listener: socket.socket, port: int) -> None:
    """Connect each client of the listener with a port of this network's loopback."""

    async def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError):
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port)
            with contextlib.closing(far_writer):
                async with asyncio.TaskGroup() as both:
                    both.create_task(_carry(reader, far_writer))
                    both.create_task(_carry(far_reader, writer))

    async with await asyncio.start_server(accept, sock=listener) as server:
        await server.serve_forever()


async def _carry(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    try:
        while data := await reader.read(CHUNK_BYTES):
            writer.write(data)
            await writer.drain()
        writer.write_eof()  # the other direction may go on
    except OSError:
        writer.close()


if __name__ == "__main__":
    descriptor, to = map(int, sys.argv[1:])
    asyncio.run(serve(socket.socket(fileno=descriptor), to))
