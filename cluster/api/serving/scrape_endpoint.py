"""Serves only ``/metrics``, for Prometheus, on the addresses that ``stackd --metrics`` opens.

Behind TLS the server authenticates clients as on any other address. Without it no client
authenticates, so each one is counted as unauthenticated for as long as its one scrape takes.
"""

from http import HTTPStatus
from typing import Final

from aiohttp import web

from cluster.api.transport.request_gate import HttpHandler

PATH: Final = "/metrics"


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
