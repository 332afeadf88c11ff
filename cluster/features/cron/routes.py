"""Handles the request to run a cron job now, an extension of the API."""

from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.error_response import json_response
from cluster.api.request import ApiRequest
from cluster.api.routing import Routes
from cluster.features.cron.admission import run_now

ROUTES = Routes()


@ROUTES.add(
    "POST", "/stackyard/services/{id}/run", audit="service run", tokens="stack", dashboard="act"
)
async def run_service(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Start a run of a scheduled service now."""
    text = request.parameter("id")
    number = await api.leased_store(request).update(lambda tx: run_now(tx, text))
    return json_response({"Number": number})
