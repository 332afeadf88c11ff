"""Serves HTTP/1.1 on a unix socket, for the engine's plugin calls and the node's agent.

`cluster.network.netd_process` has one server for each. Both clients send small JSON requests.
Those of one connection are handled in order, and connections are independent.
A library would delay the start of `stack-netd`, for which the engine waits at boot.
"""

import asyncio
import contextlib
import os
import stat
from collections.abc import AsyncIterator, Awaitable, Callable
from http import HTTPStatus
from pathlib import Path
from typing import Final

import msgspec

from cluster.errors import ClusterError, FailedPrecondition
from cluster.runtime.log import log

MAX_HEAD_BYTES: Final = 1 << 16
MAX_BODY_BYTES: Final = 1 << 28
REASONS: Final = {200: "OK", 400: "Bad Request", 404: "Not Found", 500: "Internal Server Error"}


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
            with contextlib.suppress(ConnectionError, asyncio.IncompleteReadError):
                await _serve_connection(reader, writer, handle)
        finally:
            connections.discard(writer)
            writer.close()

    try:
        server = await asyncio.start_unix_server(connected, temporary, limit=MAX_HEAD_BYTES)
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


async def _serve_connection(
    reader: asyncio.StreamReader, writer: asyncio.StreamWriter, handle: Handler
) -> None:
    while True:
        try:
            head = await reader.readuntil(b"\r\n\r\n")
        except asyncio.LimitOverrunError:
            return
        lines = head.decode("latin-1").split("\r\n")
        words = lines[0].split(" ")
        if len(words) != 3:
            return
        method, path, version = words
        headers = {
            name.strip().lower(): value.strip()
            for name, _, value in (line.partition(":") for line in lines[1:] if line)
        }
        body = await _body(reader, headers)
        if body is None:
            return
        response = await _respond(Request(method, path, body), handle)
        is_persistent = headers.get("connection", "").lower() != "close" and version == "HTTP/1.1"
        writer.write(
            f"HTTP/1.1 {response.status} {REASONS.get(response.status, 'Error')}\r\n"
            f"Content-Type: {response.content_type}\r\n"
            f"Content-Length: {len(response.body)}\r\n"
            f"Connection: {'keep-alive' if is_persistent else 'close'}\r\n\r\n".encode("latin-1")
            + response.body
        )
        await writer.drain()
        if not is_persistent:
            return


async def _body(reader: asyncio.StreamReader, headers: dict[str, str]) -> bytes | None:
    if headers.get("transfer-encoding", "").lower() == "chunked":
        parts: list[bytes] = []
        while size := int((await reader.readline()).split(b";")[0].strip() or b"0", 16):
            if size + sum(map(len, parts)) > MAX_BODY_BYTES:
                return None
            parts.append(await reader.readexactly(size))
            await reader.readline()
        await reader.readline()
        return b"".join(parts)
    length = headers.get("content-length", "0")
    if not length.isdecimal() or int(length) > MAX_BODY_BYTES:
        return None
    return await reader.readexactly(int(length))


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
