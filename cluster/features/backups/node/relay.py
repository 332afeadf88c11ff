"""Offers restic on a worker the repository that `leader.relay` serves, in restic's REST protocol.

Requests go to the leader one at a time, on the stream of the step. Each is a `Head` and a body, and
so is its response. A request with a body adds a file; one without reads a file or a directory.
"""

import asyncio
import contextlib
import io
import secrets
from base64 import b64encode
from collections.abc import AsyncIterator
from http import HTTPStatus
from typing import Final

import msgspec
from aiohttp import web

from cluster.api.transport.request_gate import closing_unauthenticated, gated, release_client
from cluster.errors import Unavailable
from cluster.features.volumes.node.child_process import CHUNK_BYTES
from cluster.features.volumes.node.handlers import Received
from cluster.features.volumes.node.programs import Send
from cluster.runtime.task_group import listen

_KEPT_FILES: Final = 3  # restic reads a file in parts, and the leader sends it whole
_REST_V2: Final = "application/vnd.x.restic.rest.v2"
_SHUTDOWN_S: Final = 0.1  # restic has ended by then, so no request is worth waiting for


class Head(msgspec.Struct):
    """A path as in restic's REST protocol, and the size of the body that follows."""

    path: str
    size_bytes: int


async def send_message(send: Send, path: str, body: bytes) -> None:
    """Send a request or a response."""
    await send(msgspec.msgpack.encode(Head(path, len(body))))
    for start in range(0, len(body), CHUNK_BYTES):
        await send(body[start : start + CHUNK_BYTES])


async def receive_body(received: Received, head: Head) -> bytes:
    """Return the body that follows a head; raises `Unavailable` if it has another size."""
    body = io.BytesIO()
    while body.tell() < head.size_bytes:
        chunk = await anext(received, b"")
        if not chunk:
            break
        body.write(chunk)
    if body.tell() != head.size_bytes:
        raise Unavailable(f"{head.path} has not arrived as announced")
    return body.getvalue()


@contextlib.asynccontextmanager
async def relayed(received: Received, send: Send) -> AsyncIterator[str]:
    """Listen on the loopback; yield the address for restic, with a password against other users."""
    login = f"restic:{secrets.token_hex()}"
    turn = asyncio.Lock()
    kept = dict[str, bytes]()  # the files that were read last, the newest last
    expected = b"Basic " + b64encode(login.encode())

    async def ask(path: str, body: bytes) -> bytes:
        async with turn:
            if (answer := kept.pop(path, None)) is None:
                await send_message(send, path, body)
                head = msgspec.msgpack.decode(await anext(received), type=Head)
                answer = await receive_body(received, head)
            if answer and not path.endswith("/"):
                kept[path] = answer
            if len(kept) > _KEPT_FILES:
                del kept[next(iter(kept))]
            return answer

    async def handle(request: web.BaseRequest) -> web.StreamResponse:
        given = request.headers.get("Authorization", "").encode(errors="replace")
        if not secrets.compare_digest(given, expected):
            return web.Response(status=HTTPStatus.UNAUTHORIZED)
        release_client(request)
        path = request.path[1:]
        body = await request.content.read()
        if path.startswith("locks/"):  # the leader has one run at a time for each repository
            return web.Response(body=b"[]", content_type=_REST_V2)
        if request.method == "DELETE":
            return web.Response(status=HTTPStatus.FORBIDDEN)
        answer = await ask(path, body)
        status = HTTPStatus.PARTIAL_CONTENT if "Range" in request.headers else HTTPStatus.OK
        return web.Response(body=answer[request.http_range], status=status, content_type=_REST_V2)

    server = web.Server(closing_unauthenticated(handle), access_log=None)
    listener = await listen(asyncio.get_running_loop().create_server, gated(server), "127.0.0.1", 0)
    try:
        _, port = listener.sockets[0].getsockname()
        yield f"rest:http://{login}@127.0.0.1:{port}/"
    finally:
        listener.close()
        await server.shutdown(_SHUTDOWN_S)
