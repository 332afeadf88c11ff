"""Multiplexes a manager's one public TCP port between gRPC, joining nodes and heartbeats.

Nodes authenticate with a certificate, but a joining node has none yet, and gRPC's server can only
require one from every client. The multiplexer therefore reads the server name from the TLS
ClientHello (`cluster.rpc.client_hello`), leaves the bytes in the socket, and hands the connection
to the handler of that name, which does the handshake: `cluster.rpc.server`, `join_server` or
`heartbeat_connection`.
"""

import asyncio
import contextlib
import itertools
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from typing import Final

from cluster.errors import FailedPrecondition
from cluster.rpc.client_hello import RECORD_HEADER_BYTES, NotTls, record_bytes, server_name
from cluster.rpc.connection_limit import ConnectionLimit, UnauthenticatedClient
from cluster.rpc.heartbeat_connection import wait_readable
from cluster.runtime.log import log
from cluster.runtime.task_group import TaskGroup
from cluster.system.open_files import is_reserved

ConnectionHandler = Callable[[socket.socket, UnauthenticatedClient], Awaitable[None]]
"""Serves one accepted, non-blocking connection until it ends; the multiplexer closes it.

The handler reports to the `UnauthenticatedClient` what is sent and received, and releases it once
the client has authenticated.
"""

_ACCEPT_RETRY_S: Final = 0.2
_ACCEPT_BATCH: Final = 16
_MAX_CONNECTIONS: Final = 16384
"""Thousands of nodes have two connections each, and may connect again before their old ones are
known to be dead."""

_SEGMENT_BYTES: Final = 1220
"""The largest TCP segment in either direction, which fits every IPv6 path. So nodes stay
connected, and can be diagnosed, where a path silently drops packets that their links allow."""

_BACKLOG: Final = 4096
"""Thousands of nodes may connect at once, as after an election; those that do not fit into the
queue would retry after seconds."""


@asynccontextmanager
async def open_multiplexer(
    host: str, port: int, routes: Mapping[str, ConnectionHandler], default: ConnectionHandler
) -> AsyncIterator[tuple[str, int]]:
    """Listen while the context lasts; its end ends every connection.

    Args:
        host: IP address to listen on; "0.0.0.0" or "::" for all.
        port: TCP port, 0 for any free one.
        routes: the handler for each TLS server name.
        default: the handler for any other name.

    Yields:
        The address and port it listens on.

    Raises:
        FailedPrecondition: the port is in use, or the address is not one of this machine.
    """
    with contextlib.closing(listen(host, port)) as listener:
        bound = listener.getsockname()
        failure: Exception | None = None
        async with TaskGroup() as group:
            accepting = group.create_task(_accept(listener, routes, default))
            try:
                yield bound[0], bound[1]
            except Exception as error:  # noqa: BLE001 - raised again below
                failure = error  # the group would wrap it
            finally:
                accepting.cancel()
                listener.shutdown(socket.SHUT_RD)  # before nodes lose their sessions and try it
        if failure is not None:
            raise failure


def listen(host: str, port: int) -> socket.socket:
    """Return a non-blocking socket that listens; raises as `open_multiplexer`."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    is_dual = host == "::" and socket.has_dualstack_ipv6()
    try:
        listener = socket.create_server(
            (host, port), family=family, backlog=_BACKLOG, dualstack_ipv6=is_dual
        )
    except OSError as error:
        raise FailedPrecondition(
            f"cannot listen on {host} port {port}: {error.strerror or error};"
            " free the port or choose another listen address"
        ) from error
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, _SEGMENT_BYTES)
    listener.setblocking(False)  # noqa: FBT003 - the socket module's own signature
    return listener


async def _accept(
    listener: socket.socket, routes: Mapping[str, ConnectionHandler], default: ConnectionHandler
) -> None:
    serving: set[asyncio.Task[None]] = set()
    limit = ConnectionLimit()
    async with TaskGroup() as group:
        for number in itertools.count(1):
            if number % _ACCEPT_BATCH == 0:
                await asyncio.sleep(0)  # let other tasks run
            if len(serving) >= _MAX_CONNECTIONS or not limit.ensure_room():
                # New connections wait in the kernel's queue and are not refused, as all may be
                # nodes.
                await asyncio.sleep(_ACCEPT_RETRY_S)
                continue
            try:
                connection, address = listener.accept()
            except BlockingIOError:
                await wait_readable(listener)
                continue
            except OSError as error:
                # most likely too many open files; the kernel's queue keeps the connection
                log.warning("cannot accept a connection", error=str(error))
                await asyncio.sleep(_ACCEPT_RETRY_S)
                continue
            task = group.create_task(_admit(connection, address[0], limit, routes, default))
            serving.add(task)
            task.add_done_callback(serving.remove)


async def _admit(
    connection: socket.socket,
    address: str,
    limit: ConnectionLimit,
    routes: Mapping[str, ConnectionHandler],
    default: ConnectionHandler,
) -> None:
    """Serve a connection until it ends or is too slow; close it at once if there are too many."""
    with contextlib.closing(connection):
        if is_reserved(connection.fileno()):
            limit.log_refused(address, "too many open files")
            return
        serving = asyncio.current_task()
        assert serving is not None
        client = limit.admit(address, serving.cancel)
        if client is None:
            return
        try:
            await _serve(connection, client, routes, default)
        finally:
            client.release()


async def _serve(
    connection: socket.socket,
    client: UnauthenticatedClient,
    routes: Mapping[str, ConnectionHandler],
    default: ConnectionHandler,
) -> None:
    try:
        connection.setblocking(False)  # noqa: FBT003 - the socket module's own signature
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        name = server_name(await _peek_record(connection))
        client.received()
        handler = routes.get(name) or routes.get(name.lower(), default)
        await handler(connection, client)
    except* (NotTls, TimeoutError, OSError) as group:
        log.debug("connection closed", error=str(group.exceptions[0]))
    except* Exception:
        log.exception("connection handler failed")


async def _peek_record(connection: socket.socket) -> bytes:
    """Return the first TLS record and leave it in the socket."""
    header = await _peek(connection, RECORD_HEADER_BYTES)
    record = await _peek(connection, record_bytes(header))
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, 1)
    return record


async def _peek(connection: socket.socket, size: int) -> bytes:
    # with this low-water mark the socket is readable only when that much has arrived
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, size)
    await wait_readable(connection)
    data = connection.recv(size, socket.MSG_PEEK)
    if len(data) < size:
        raise NotTls("the connection ended before the TLS ClientHello")
    return data
