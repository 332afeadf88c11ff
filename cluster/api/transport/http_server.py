"""Makes the HTTP server of the API, and gives each response the headers that all must have.

A whole response gets them when it is sent, also one that aiohttp makes for an invalid request. A
response whose body follows as a stream must begin with `start_stream`.
"""

import asyncio
from email.utils import formatdate
from typing import Any, Final

from aiohttp import web

from cluster.api.transport.request_gate import HttpHandler
from cluster.model.units import SECOND_NS
from cluster.runtime.clock import Clock

_SERVER: Final = "Stackyard"
"""Without this header, aiohttp would tell everybody its own release and that of Python."""


class HttpServer(web.Server):
    """The factory of the HTTP protocols of connections."""

    def __init__(self, handle: HttpHandler, clock: Clock, **options: Any) -> None:
        """Serve with `handle`; the `options` are those of aiohttp's `RequestHandler`."""
        super().__init__(handle, handler_cancellation=True)
        self._clock = clock
        self._options = options

    def __call__(self) -> web.RequestHandler:
        """Return the protocol for a new connection."""
        return _HttpProtocol(self, self._clock, **self._options)


async def start_stream(response: web.StreamResponse, http: web.BaseRequest) -> None:
    """Send the head of a response whose body follows as a stream."""
    if isinstance(http.protocol, _HttpProtocol):
        http.protocol.add_headers(response)
    await response.prepare(http)


class _HttpProtocol(web.RequestHandler):
    def __init__(self, server: web.Server, clock: Clock, **options: Any) -> None:
        super().__init__(server, loop=asyncio.get_running_loop(), **options)
        self._clock = clock
        self._has_had_body = False

    def add_headers(self, response: web.StreamResponse) -> None:
        response.headers["Date"] = formatdate(self._clock.now() // SECOND_NS, usegmt=True)
        response.headers["X-Content-Type-Options"] = "nosniff"
        response.headers.setdefault("Server", _SERVER)

    async def finish_response(
        self, request: web.BaseRequest, resp: web.StreamResponse, start_time: float | None
    ) -> tuple[web.StreamResponse, bool]:
        if not resp.prepared:
            self.add_headers(resp)
        finished = await super().finish_response(request, resp, start_time)
        self._has_had_body |= request.body_exists
        if self._has_had_body and request.content.is_eof():
            # After a body that came in parts, aiohttp 3.14 stops parsing at the 31st pipelined
            # request, and goes on only when more data arrives.
            self.data_received(b"")
        return finished
