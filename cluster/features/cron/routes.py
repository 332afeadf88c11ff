"""Handles the requests to run a cron job now and to pull its images, extensions of the API."""

from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.error_response import json_response
from cluster.api.request import ApiRequest
from cluster.api.routing import NOT_AUDITED, Routes
from cluster.commands.lookup import find_service
from cluster.dispatcher.dispatcher import Dispatcher
from cluster.features.cron.admission import run_now
from cluster.model.hooks import extensions_of, images_of
from cluster.model.image_origin import registry_host
from cluster.model.node_images import ImagesOrder, ImagesReport
from cluster.orchestrator.global_services import fitting_nodes

ROUTES = Routes()
_PULL_WAIT_S = 5.0  # pulls go on after it, and the next request waits for the same ones


@ROUTES.add(
    "POST", "/stackyard/services/{id}/run", audit="service run", tokens="stack", dashboard="act"
)
async def run_service(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Start a run of a scheduled service now."""
    text = request.parameter("id")
    number = await api.leased_store(request).update(lambda tx: run_now(tx, text))
    return json_response({"Number": number})


@ROUTES.add("POST", "/stackyard/services/{id}/pull", audit=NOT_AUDITED, tokens="stack")
async def pull_images(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Have the nodes that may run a cron job pull the images that need its login."""
    state = api.store.view()  # only the leader reaches all nodes
    job = find_service(api.state, request.parameter("id"))
    template, registry = job.spec.task_template, registry_host(job.spec.image)
    images = tuple(one for one in images_of(template) if one and registry_host(one) == registry)
    is_due = job.timetable and job.registry_auth and extensions_of(template).pull_policy != "never"
    nodes = {n.id: n.shown_name for n in fitting_nodes(state, job) if is_due and n.accepts_tasks}
    orders = dict.fromkeys(nodes, ImagesOrder(id=api.new_id(), pull=images, auth=job.registry_auth))
    queries = api.node.leading_part(Dispatcher).queries
    done = await queries.run(orders, ImagesReport, timeout_s=_PULL_WAIT_S)
    errors = {nodes[key]: one.content.error for key, one in done.items() if one.content.error}
    return json_response({"Pending": [nodes[n] for n in nodes if n not in done], "Errors": errors})
