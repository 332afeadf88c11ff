"""Serves HTTP/1.1 on a unix socket, for the engine's plugin calls and the node's agent.

`cluster.network.netd_process` has one server for each. Both clients send small JSON requests.
Those of one connection are handled in order, and connections are independent.
aiohttp would delay the start of `stack-netd`, for which the engine waits at boot.
"""

import asyncio
import contextlib
import os
import stat
from collections.abc import AsyncIterator, Awaitable, Callable
from http import HTTPStatus
from pathlib import Path

import h11
import msgspec

from cluster.errors import ClusterError, FailedPrecondition
from cluster.runtime.http_peer import HttpPeer
from cluster.runtime.log import log


class Request(msgspec.Struct, frozen=True):
    """A request from a client."""

    method: str
    path: str
    body: bytes


class Response(msgspec.Struct, frozen=True):
    """The response to a client."""

    status: int
    body: bytes
    content_type: str = "application/json"


Handler = Callable[[Request], Awaitable[Response]]


@contextlib.asynccontextmanager
async def serving(path: Path, handle: Handler) -> AsyncIterator[None]:
    """Serve on a unix socket that only root may use, for as long as the context is open.

    A `ClusterError` of a handler becomes a response with status 400; any other error is logged and
    becomes status 500. A socket of an earlier process is replaced. The file stays when the context
    ends, since a new process may have replaced it already.

    Raises:
        FailedPrecondition: there is another kind of file at the path, or the path is too long.
    """
    temporary = _prepare(path)
    connections: set[asyncio.StreamWriter] = set()

    async def connected(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connections.add(writer)
        try:
            with contextlib.suppress(ConnectionError):
                await _serve_connection(HttpPeer(h11.SERVER, reader, writer), handle)
        finally:
            connections.discard(writer)
            writer.close()

    try:
        server = await asyncio.start_unix_server(connected, temporary)
    except OSError as error:
        raise FailedPrecondition(f"{path}: cannot listen: {error.strerror or error}") from error
    temporary.chmod(0o600)
    temporary.replace(path)  # atomic: there is always a socket
    try:
        yield
    finally:
        server.close()
        for writer in connections:
            writer.close()


def _prepare(path: Path) -> Path:
    """Create the directory; return a temporary path for the socket."""
    path.parent.mkdir(parents=True, exist_ok=True)
    if path.exists() and not stat.S_ISSOCK(path.stat().st_mode):
        raise FailedPrecondition(f"{path}: not a socket; remove it or choose another path")
    temporary = path.with_name(f".{path.name}.{os.getpid()}")
    temporary.unlink(missing_ok=True)
    return temporary


async def _serve_connection(peer: HttpPeer, handle: Handler) -> None:
    while head := await peer.next_request():
        request = Request(head.method.decode(), head.target.decode(), await peer.body())
        response = await _respond(request, handle)
        headers = [("Content-Type", response.content_type)]
        await peer.respond(response.status, headers, response.body)


async def _respond(request: Request, handle: Handler) -> Response:
    try:
        return await handle(request)
    except ClusterError as error:
        return _error(HTTPStatus.BAD_REQUEST, str(error))
    except Exception as error:  # it must not end other connections
        log.exception("request failed", method=request.method, path=request.path)
        return _error(HTTPStatus.INTERNAL_SERVER_ERROR, f"{request.method} {request.path}: {error}")


def _error(status: int, text: str) -> Response:
    return Response(status, msgspec.json.encode({"Err": text, "message": text}))
