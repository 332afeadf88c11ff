"""Serves the Docker Engine API of a node, on a unix socket and on TCP.

This module opens and closes the sockets; `request_handler` handles the requests, and
`client_connection` relays upgraded connections to the engine.
"""

import asyncio
import logging
import os
import socket
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Protocol

from aiohttp import web
from aiohttp.http_exceptions import HttpProcessingError

from cluster.api.client_connection import ClientConnection, ConnectionSettings
from cluster.api.context import RequestContext
from cluster.api.event_stream import ClusterEvents
from cluster.api.local_node import LocalNode
from cluster.api.routes import task_containers
from cluster.api.routing import Route, RouteTable
from cluster.api.serving.request_handler import RequestHandler
from cluster.api.serving.scrape_endpoint import only_metrics
from cluster.api.serving.token_port import serve_remote_tokens
from cluster.api.transport.http_server import HttpServer
from cluster.api.transport.request_gate import (
    HttpHandler,
    PlainRequestGate,
    RequestGate,
    closing_unauthenticated,
)
from cluster.api.transport.tcp_endpoint import TcpEndpoint, serve_when_free
from cluster.api.transport.tls_files import TlsFiles
from cluster.api.transport.tls_protocol import TlsProtocol
from cluster.api.versions import NEWEST, check_version
from cluster.engine.api_version import split_path
from cluster.engine.client import EngineClient
from cluster.errors import InvalidArgument
from cluster.model.ids import NewId
from cluster.rpc.connection_limit import ConnectionLimit
from cluster.rpc.refusal_log import RefusalLog
from cluster.runtime.clock import Clock
from cluster.runtime.log import log
from cluster.runtime.task_group import TaskGroup

_MAX_FIELD_BYTES = 128 * 1024
_READ_AHEAD_BYTES = 32 * 1024
_KEEP_ALIVE_S = 300.0
_SHUTDOWN_S = 1.0
_SOCKET_MODE = 0o660
_BACKLOG = 128


class ServedNode(LocalNode, Protocol):
    """A node as the server needs it; handlers get only the `LocalNode`, which knows no routes."""

    @property
    def feature_routes(self) -> Sequence[Route]:
        """The routes that features add to those of the core; the first use loads them."""


@dataclass(frozen=True)
class ApiServer:
    """Serves the API on a unix socket and on TCP addresses, which `serve` or `serving` opens."""

    node: ServedNode
    engine_socket: Path
    clock: Clock
    new_id: NewId

    async def serve(self, socket_path: Path, tcp: Sequence[TcpEndpoint] = ()) -> None:
        """Serve on a unix socket, and on TCP addresses, until cancelled.

        Raises:
            OSError: an address is not available, or another process serves on it.
        """
        async with self.serving(socket_path, tcp):
            await asyncio.Event().wait()

    @asynccontextmanager
    async def serving(
        self, socket_path: Path, tcp: Sequence[TcpEndpoint] = ()
    ) -> AsyncIterator[tuple[int, ...]]:
        """Serve on a unix socket, and on TCP addresses, as long as the context is open.

        Yields:
            The TCP ports: those of `tcp`, with 0 replaced by the chosen one.

        Raises:
            OSError: an address is not available, or another process serves on it.
        """
        listener = listen(socket_path)
        try:
            async with EngineClient(self.engine_socket) as engine, TaskGroup() as group:
                context = RequestContext(
                    node=self.node,
                    engine=engine,
                    clock=self.clock,
                    new_id=self.new_id,
                    events=ClusterEvents(self.node, self.clock),
                    group=group,
                )
                with context.background(context.events.run()):
                    async with self._serve(listener, tcp, context) as ports:
                        yield ports
        finally:
            listener.close()
            socket_path.unlink(missing_ok=True)  # noqa: ASYNC240 - it takes no time

    @asynccontextmanager
    async def _serve(
        self, listener: socket.socket, tcp: Sequence[TcpEndpoint], context: RequestContext
    ) -> AsyncIterator[tuple[int, ...]]:
        own_socket = Path(listener.getsockname())
        handler = RequestHandler(context, lambda: self.node.feature_routes, own_socket)
        http = _http_server(handler.handle, self.clock)
        scrapes = _http_server(only_metrics(handler.handle), self.clock)
        group = context.group
        routes = handler.routes
        settings = ConnectionSettings(
            http, context.engine, group, partial(_is_relayed, routes), partial(_is_handled, routes)
        )
        for_scrapes = ConnectionSettings(scrapes, context.engine, group)
        limit = ConnectionLimit()
        scrape_limit = ConnectionLimit()
        token_limit = ConnectionLimit()
        refusals = RefusalLog(self.clock)
        loop = asyncio.get_running_loop()
        servers: list[asyncio.Server] = []
        protocol_of = partial(_protocol_of, refusals=refusals, clock=self.clock)
        remote = partial(protocol_of, settings=settings, limit=token_limit)
        waiting = [group.create_task(serve_remote_tokens(context, remote), name="token port")]
        ports: list[int] = []
        try:
            for endpoint in tcp:
                if endpoint.is_for_metrics:
                    protocol = protocol_of(endpoint, for_scrapes, scrape_limit)
                else:
                    protocol = protocol_of(endpoint, settings, limit)
                try:
                    server = await loop.create_server(protocol, endpoint.host, endpoint.port)
                except OSError as error:
                    is_member = context.node.info().node_id
                    if not (endpoint.is_for_metrics or is_member):
                        raise  # 'stackd install' reports it
                    opening = serve_when_free(endpoint, protocol, error)
                    waiting.append(group.create_task(opening, name="TCP address"))
                    ports.append(endpoint.port)
                else:
                    servers.append(server)
                    ports.append(server.sockets[0].getsockname()[1])
            # last, as a response there means that the daemon has started
            local = await loop.create_unix_server(lambda: ClientConnection(settings), sock=listener)
            servers.append(local)
            yield tuple(ports)
        finally:
            for task in waiting:
                task.cancel()
            for server in servers:
                server.close()
            await http.shutdown(_SHUTDOWN_S)
            await scrapes.shutdown(_SHUTDOWN_S)
            for connection in (*settings.connections, *for_scrapes.connections):
                connection.abort()
            for server in servers:
                await server.wait_closed()


def _http_server(handle: HttpHandler, clock: Clock) -> web.Server:
    return HttpServer(
        closing_unauthenticated(handle),
        clock,
        access_log=None,
        logger=http_logger(),
        keepalive_timeout=_KEEP_ALIVE_S,
        auto_decompress=False,
        read_bufsize=_READ_AHEAD_BYTES,
        max_line_size=_MAX_FIELD_BYTES,
        max_field_size=_MAX_FIELD_BYTES,
    )


def _protocol_of(
    endpoint: TcpEndpoint,
    settings: ConnectionSettings,
    limit: ConnectionLimit,
    refusals: RefusalLog,
    clock: Clock,
) -> Callable[[], asyncio.BaseProtocol]:
    context = endpoint.context
    if context is None and endpoint.is_for_metrics:
        return lambda: PlainRequestGate(ClientConnection(settings), limit)
    if context is None:
        return lambda: ClientConnection(settings)

    def with_tls() -> TlsProtocol:
        tls = context.refresh(clock.now()).context if isinstance(context, TlsFiles) else context
        return TlsProtocol(tls, limit, refusals, lambda: RequestGate(ClientConnection(settings)))

    return with_tls


def listen(path: Path) -> socket.socket:
    """Return a socket that listens at a path, which only its owner and group may use.

    A socket that a dead process left behind is replaced.

    Raises:
        OSError: another process listens there, or the path is not a socket.
    """
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        try:
            probe.connect(str(path))
        except ConnectionRefusedError:  # the kernel reports it for any file
            if path.exists() and not path.is_socket():
                problem = f"{path}: is not a socket; remove it or choose another path"
                raise OSError(problem) from None
            path.unlink(missing_ok=True)
        except FileNotFoundError:
            pass
        else:
            raise OSError(f"{path}: another process serves on this socket")
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    # The mode must be right when the socket appears: clients could connect before a chmod.
    old_mask = os.umask(0o777 & ~_SOCKET_MODE)
    try:
        listener.bind(str(path))
    except BaseException:
        listener.close()
        raise
    finally:
        os.umask(old_mask)
    listener.listen(_BACKLOG)
    listener.setblocking(False)  # noqa: FBT003 - the standard library takes no keyword
    return listener


def _is_relayed(routes: RouteTable, method: str, target: str) -> bool:
    """Whether a connection with an upgrade of this request goes to the engine.

    A request that this server refuses is handled as HTTP, which reports why.
    """
    text, path = split_path(target.partition("?")[0])
    try:
        check_version(text, NEWEST)
    except InvalidArgument:
        return False
    return (
        path.startswith("/")
        and not routes.is_cluster_path(path)
        and routes.find(method, path) is None
    )


def _is_handled(routes: RouteTable, method: str, target: str) -> bool:
    """Whether a handler decides about an upgrade of this request."""
    _, path = split_path(target.partition("?")[0])
    match = routes.find(method, path)
    return match is not None and match.route.handler in task_containers.UPGRADING


def http_logger() -> logging.Logger:
    """Return a logger for the HTTP library that keeps back the bytes which clients sent.

    The library logs each malformed message as an error of its own, with a traceback and with the
    bytes, which may be a header with credentials or part of a secret. Any client that reaches the
    socket can cause as many as it likes.
    """
    logger = logging.Logger(__name__, logging.INFO)  # noqa: LOG001 - a parent would log its records, too
    logger.addHandler(_HttpLogHandler())
    return logger


class _HttpLogHandler(logging.Handler):
    """Logs errors of clients at the level debug without details, and all others as errors."""

    def emit(self, record: logging.LogRecord) -> None:
        error = record.exc_info[1] if record.exc_info else None
        if isinstance(error, HttpProcessingError):
            log.debug("invalid HTTP from a client", kind=type(error).__name__)
        elif isinstance(error, ConnectionError):
            log.debug("client closed the connection before the response")
        else:
            log.error("HTTP server failed", what=record.getMessage(), exc_info=error)
