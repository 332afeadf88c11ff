"""Forwards requests that only the leader can handle.

A follower answers reads from its own copy of the state, once that is current. Requests that write,
or that need connections which only the leader has, go to the leader.

On the leader `ForwardedRequests` sends a forwarded request to the node's own socket, like any
client. So there is one way in which requests are handled, and `authentication` learns the original
caller from headers. The header `FORWARDED` also keeps a request from being forwarded twice.
"""

from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from functools import partial
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote

import aiohttp
import msgspec
from aiohttp import web
from yarl import URL

from cluster.api.callers.authentication import (
    CALLER,
    FORWARDED,
    NEWEST_VERSION,
    ORIGIN,
    Caller,
    token_of,
)
from cluster.api.local_node import LocalNode
from cluster.api.request import ApiRequest
from cluster.ca.identity import NodeIdentity
from cluster.errors import CutOff, NotLeader, Unavailable
from cluster.rpc import methods
from cluster.rpc.messages import ForwardPart, ForwardRequest
from cluster.rpc.server import RpcServer
from stack.engine_api.well_known import (
    LEASE_HEADER,
    PAGE_HEADER,
    REGISTRY_AUTH_HEADER,
)

_FORWARDED_HEADERS: Final = (
    "content-type",
    REGISTRY_AUTH_HEADER.lower(),
    "accept",
    LEASE_HEADER.lower(),
    "user-agent",
)
_RETURNED_HEADERS: Final = ("content-type", "content-length")
_CHUNK_BYTES: Final = 256 * 1024


def is_forwarded(request: ApiRequest) -> bool:
    """Whether another manager has forwarded the request."""
    return FORWARDED in request.http.headers


async def query_leader(node: LocalNode, request: ApiRequest, caller: Caller) -> tuple[int, Any]:
    """Send a request to the leader, and return the response's status and decoded body.

    Raises:
        NotLeader: there is no leader; the request was not carried out.
        CutOff: the leader failed; the request may have been carried out.
    """
    status = 0
    body = bytearray()
    async with aclosing(node.manager().forward(await _forwarded(request, caller))) as parts:
        async for part in parts:
            status = status or part.status
            body += part.body
    if not status:
        raise CutOff("the leader stopped responding: check before you retry")
    return status, msgspec.json.decode(bytes(body))


async def _forwarded(request: ApiRequest, caller: Caller) -> ForwardRequest:
    """Return a request as it is sent to the leader."""
    http = request.http
    headers = [(str(n), v) for n, v in http.headers.items() if n.lower() in _FORWARDED_HEADERS]
    if caller.credential is not None:  # from the header, or from the cookie of the dashboard
        headers.append(("Authorization", f"Bearer {token_of(http)}"))
    if caller.is_dashboard:
        headers.append((PAGE_HEADER, "1"))
    # The leader takes this for the version of a request whose path names none.
    newest = max(request.newest, request.version)
    return ForwardRequest(
        method=http.method,
        target=http.raw_path,
        caller=caller.name,
        origin=caller.origin.place,
        newest=str(newest),
        headers=tuple(headers),
        body=await request.body(),
    )


async def forward_to_leader(
    node: LocalNode, request: ApiRequest, caller: Caller
) -> web.StreamResponse:
    """Send a request to the leader, and its response to the client as a stream.

    Raises:
        NotLeader: there is no leader; the request was not carried out.
        CutOff: the leader failed; the request may have been carried out.
    """
    async with aclosing(node.manager().forward(await _forwarded(request, caller))) as parts:
        if (head := await anext(parts, None)) is None:
            raise CutOff("the leader stopped responding: check before you retry")
        response = web.StreamResponse(status=head.status, reason=head.reason or None)
        response.headers.update(dict(head.headers))
        await request.start(response)
        try:
            async for part in parts:
                await response.write(part.body)
        except Unavailable:  # after the head, an error response would pass for the body
            request.abort()
        else:
            await response.write_eof()
    return response


class ForwardedRequests:
    """Handles on the leader what other managers forward."""

    def __init__(self, socket: Path, is_leader: Callable[[], bool]) -> None:
        """Send requests to the API at `socket`, this node's own, as long as this manager leads."""
        self._socket = socket
        self._is_leader = is_leader

    def serve_on(self, server: RpcServer) -> None:
        """Add the handler to a server that is not started yet."""
        server.handle_stream(methods.FORWARD, self.handle)

    async def handle(
        self, caller: NodeIdentity, request: ForwardRequest
    ) -> AsyncGenerator[ForwardPart]:
        """Yield the response to a request that another manager forwards.

        Raises:
            NotLeader: this manager does not lead; the request was not carried out.
            Unavailable: this node's API does not respond.
        """
        if not self._is_leader():
            raise NotLeader("this manager is not the leader")
        connector = aiohttp.UnixConnector(str(self._socket), force_close=True)
        session = aiohttp.ClientSession(
            connector=connector,
            auto_decompress=False,
            timeout=aiohttp.ClientTimeout(total=None),
            skip_auto_headers=("Accept", "Accept-Encoding", "User-Agent", "Content-Type"),
        )
        url = URL(f"http://localhost{request.target}", encoded=True)
        headers = [
            *request.headers,
            (FORWARDED, caller.node_id),
            (CALLER, quote(request.caller or f"manager {caller.node_id}")),
            (ORIGIN, quote(request.origin)),
            (NEWEST_VERSION, request.newest),
        ]
        with Unavailable.wraps("the leader's API does not respond", aiohttp.ClientError, OSError):
            send = partial(session.request, headers=headers, data=request.body or None)
            async with session, send(request.method, url) as answer:
                fields = answer.headers.items()
                returned = tuple((str(n), v) for n, v in fields if n.lower() in _RETURNED_HEADERS)
                yield ForwardPart(
                    status=answer.status, reason=answer.reason or "", headers=returned
                )
                async for chunk in answer.content.iter_any():
                    for start in range(0, len(chunk), _CHUNK_BYTES):
                        yield ForwardPart(body=chunk[start : start + _CHUNK_BYTES])
