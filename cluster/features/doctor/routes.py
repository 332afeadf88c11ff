"""Handles requests to diagnose all nodes, and for network statistics, an extension of the API."""

from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.convert.objects import all_members
from cluster.api.error_response import json_response
from cluster.api.query import lenient_flag
from cluster.api.request import ApiRequest
from cluster.api.routing import NOT_AUDITED, Routes
from cluster.commands.lookup import find_network
from cluster.features.doctor.leader.queries import Doctor
from stack.engine_api.repetitions import joined_findings

ROUTES = Routes()


@ROUTES.add("POST", "/stackyard/diagnosis", audit=NOT_AUDITED, dashboard="look", is_plain=True)
async def diagnose(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Run a diagnosis on all nodes, which takes some seconds, and return its findings."""
    found = await api.node.diagnose(lambda: api.node.part(Doctor).diagnose())
    rows = [all_members(finding) for finding in found]
    if lenient_flag(request.query, "joined"):
        return json_response(joined_findings(rows))
    return json_response(rows)


@ROUTES.add("GET", "/stackyard/networks/{id}/counters", dashboard="look", is_plain=True)
async def show_counters(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Query the nodes in a network for its statistics, and list those that did not respond."""
    network = find_network(api.state, request.parameter("id"))
    return json_response(await api.node.leading_part(Doctor).count(network.id))
