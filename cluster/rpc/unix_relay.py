"""Relays a client's TCP connection to the unix socket on which gRPC listens.

`cluster.rpc.server` starts one relay for each connection from `cluster.rpc.multiplexer`. Every
message between nodes passes through here, so the relay uses protocols: streams take almost twice
the CPU time.
"""

import asyncio
import errno
import functools
import os
import socket
from collections.abc import Callable

from cluster.rpc.connection_limit import UnauthenticatedClient
from cluster.runtime.task_group import TaskGroup
from cluster.system.open_files import is_reserved

_BUFFER = memoryview(bytearray(120 << 10))
"""For all reads in the event loop. asyncio would have the kernel map 256 KiB anew for each."""


async def relay_to_unix(
    connection: socket.socket, unix_path: str, client: UnauthenticatedClient, *, name: str = ""
) -> None:
    """Relay bytes in both directions between a connection and a unix socket until both are closed.

    Args:
        connection: the client's.
        unix_path: path of the unix socket.
        client: the client's time limits, as long as it is unauthenticated.
        name: the path that the server sees as the client's address, "" for none.

    Raises:
        OSError: the unix socket does not accept, or too many files are open.
    """
    # Only the first data, with the ServerHello, counts as a response. What gRPC sends later must
    # not start the client's timeout again: gRPC may be slow to handle the client's first call.
    responded_once = functools.cache(client.responded)
    client_side = _Side(client.received)
    server_side = _Side(responded_once)
    client_side.other = server_side
    server_side.other = client_side
    loop = asyncio.get_running_loop()
    try:
        inner = await _connected(unix_path, name)
        # Together, so that both sides have their transports before either receives something.
        async with TaskGroup() as group:
            group.create_task(loop.create_unix_connection(lambda: server_side, sock=inner))
            group.create_task(loop.create_connection(lambda: client_side, sock=connection))
        await client_side.lost.wait()
        await server_side.lost.wait()
    finally:
        client_side.abort()
        server_side.abort()


class _Side(asyncio.BufferedProtocol):
    """One of the two connections: what it receives is written to the other."""

    other: _Side
    transport: asyncio.Transport

    def __init__(self, on_data: Callable[[], None]) -> None:
        self._on_data = on_data
        self.has_ended = False  # received all there is
        self.lost = asyncio.Event()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self.transport = transport

    def get_buffer(self, _size_hint: int) -> memoryview:
        return _BUFFER

    def buffer_updated(self, size: int) -> None:
        self._on_data()
        self.other.transport.write(bytes(_BUFFER[:size]))

    def eof_received(self) -> bool:
        self.has_ended = True
        if self.other.has_ended:
            return False  # both transports are closed once they have sent what they hold
        self.other.transport.write_eof()
        return True  # the other direction goes on

    def pause_writing(self) -> None:
        self.other.transport.pause_reading()

    def resume_writing(self) -> None:
        self.other.transport.resume_reading()

    def connection_lost(self, error: Exception | None) -> None:
        del error  # both ends notice by themselves
        self.lost.set()
        if hasattr(self.other, "transport"):
            self.other.transport.close()

    def abort(self) -> None:
        if hasattr(self, "transport"):
            self.transport.abort()


async def _connected(unix_path: str, name: str) -> socket.socket:
    inner = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        if is_reserved(inner.fileno()):
            raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))
        inner.setblocking(False)  # noqa: FBT003 - the socket module's own signature
        if name:
            inner.bind(name)
        await asyncio.get_running_loop().sock_connect(inner, unix_path)
    except BaseException:
        inner.close()
        raise
    return inner
