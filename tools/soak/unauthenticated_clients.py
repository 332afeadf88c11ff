"""Keeps as many unauthenticated connections open to a token port as one address may have.

`tools.soak.stalls` runs it as a program in hosts of its lab, against one of the lab's managers. It
ends with its standard input, and then prints how many connections were open on average.
"""

import asyncio
import contextlib
import ssl
import statistics
import sys

from cluster.daemon.interpreter.process_settings import raise_file_limit
from stack.engine_api.well_known import TOKEN_PORT
from tools.soak.costly_requests import any_certificate

CONNECTIONS = 1024
HANDSHAKES = 8  # at the same time
BODY_BYTES = 1 << 20
PAUSE_S = 0.5  # before a closed connection is opened again
REFUSED_PAUSE_S = 10.0  # the same after a complete request, which gets its response at once

_SLOW_HEAD = b"GET /services HTTP/1.1\r\nHost: manager\r\n"
_UPGRADE = (
    b"POST /containers/x/attach HTTP/1.1\r\nHost: manager\r\nConnection: Upgrade\r\n"
    b"Upgrade: tcp\r\nContent-Length: %d\r\n\r\n" % BODY_BYTES
) + bytes(BODY_BYTES - 1)
_UPGRADE_EVERY = 32  # one in so many connections sends `_UPGRADE`

_HEAD_EVERY = 4
"""One in so many sends `_SLOW_HEAD`, and the rest stays silent. Each connection lasts ten seconds,
and handshakes for all of them would take one of the lab's cores on the side of the clients alone."""


class Clients:
    """The connections from this host."""

    def __init__(self, address: str, context: ssl.SSLContext) -> None:
        self._address = address
        self._context = context
        self._handshakes = asyncio.Semaphore(HANDSHAKES)
        self.open = 0

    async def keep(self, message: bytes, pause_s: float) -> None:
        """Send a message and wait until the server closes the connection, again and again.

        An empty message needs no TLS.
        """
        while True:
            with contextlib.suppress(OSError):
                await self._send(message)
            await asyncio.sleep(pause_s)

    async def _send(self, message: bytes) -> None:
        async with self._handshakes:
            reader, writer = await asyncio.open_connection(
                self._address, TOKEN_PORT, ssl=self._context if message else None
            )
        self.open += 1
        try:
            writer.write(message)
            await reader.read()
        finally:
            self.open -= 1
            writer.transport.abort()


async def _run(address: str) -> None:
    clients = Clients(address, any_certificate())
    counts = []
    async with asyncio.TaskGroup() as group:
        keeping = []
        for number in range(CONNECTIONS):
            if number % _HEAD_EVERY:
                keeping.append(group.create_task(clients.keep(b"", PAUSE_S)))
            elif number % _UPGRADE_EVERY:
                keeping.append(group.create_task(clients.keep(_SLOW_HEAD, PAUSE_S)))
            else:
                keeping.append(group.create_task(clients.keep(_UPGRADE, REFUSED_PAUSE_S)))
        ending = group.create_task(asyncio.to_thread(sys.stdin.read))
        while not ending.done():
            await asyncio.wait({ending}, timeout=1)
            counts.append(clients.open)
        for task in keeping:
            task.cancel()
    print(round(statistics.mean(counts)))


if __name__ == "__main__":
    raise_file_limit()
    asyncio.run(_run(sys.argv[1]))
