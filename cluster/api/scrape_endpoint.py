"""Serves only ``/metrics``, for Prometheus, on the addresses that ``stackd --metrics`` opens.

Behind TLS the server authenticates clients as on any other address. Without it no client
authenticates, so each one is counted as unauthenticated for as long as its one scrape takes.
"""

import asyncio
from collections.abc import Awaitable, Callable
from http import HTTPStatus
from typing import Final

from aiohttp import web

from cluster.api.client_connection import ClientConnection, ConnectionSettings
from cluster.rpc.connection_limit import ConnectionLimit, UnauthenticatedClient

PATH: Final = "/metrics"

HttpHandler = Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]


def only_metrics(handle: HttpHandler) -> HttpHandler:
    """Return a handler that passes scrapes on to `handle`, and refuses all else."""

    async def answer(http: web.BaseRequest) -> web.StreamResponse:
        if (http.method, http.rel_url.raw_path) == ("GET", PATH):
            response = await handle(http)
        else:
            response = web.Response(
                status=HTTPStatus.NOT_FOUND, text=f"this address serves {PATH} only\n"
            )
        response.force_close()
        return response

    return answer


class ScrapeConnection(ClientConnection):
    """A plain connection for one scrape."""

    def __init__(self, settings: ConnectionSettings, limit: ConnectionLimit) -> None:
        """Wait for the connection, which `limit` may refuse."""
        super().__init__(settings)
        self._limit = limit
        self._client: UnauthenticatedClient | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        peer = transport.get_extra_info("peername")
        self._client = self._limit.admit(str(peer[0]) if peer else "", self.abort)
        if self._client is None:
            self.abort()

    def data_received(self, data: bytes) -> None:
        if self._client is not None:
            self._client.received()
        super().data_received(data)

    def connection_lost(self, exc: Exception | None) -> None:
        if self._client is not None:
            self._client.release()
        super().connection_lost(exc)
