"""Handles the requests to run a cron job now and to pull images ahead, extensions of the API."""

from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.error_response import json_response
from cluster.api.payloads.services import decode_login
from cluster.api.request import ApiRequest
from cluster.api.routes.images import check_registry
from cluster.api.routing import NOT_AUDITED, Routes
from cluster.commands.lookup import find_service
from cluster.dispatcher.dispatcher import Dispatcher
from cluster.errors import InvalidArgument
from cluster.features.cron.admission import run_now
from cluster.model.hooks import extensions_of, images_of
from cluster.model.image_origin import registry_host
from cluster.model.node_images import ImagesOrder, ImagesReport
from cluster.model.volume_mounts import volumes_of_service
from cluster.orchestrator.global_services import fitting_nodes
from stack.engine_api.well_known import REGISTRY_AUTH_HEADER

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
    """Have nodes pull a service's next `image`, or else those of a cron job that need its login."""
    state = api.store.view()  # only the leader reaches all nodes
    service = find_service(api.state, request.parameter("id"))
    template = service.spec.task_template
    registry = registry_host(service.spec.image)
    images = tuple(one for one in images_of(template) if one and registry_host(one) == registry)
    nodes = {n.id: n.shown_name for n in fitting_nodes(state, service) if n.accepts_tasks}
    auth = service.registry_auth
    if image := request.query.get("image"):
        if "@" not in image:  # pulling a tag would change it for other services
            raise InvalidArgument(f"image: {image} has no digest: write NAME@sha256:DIGEST")
        if api.caller.token is not None:
            check_registry(api.caller.token, api.state, image)
        images = (image,)
        auth = decode_login(request.http.headers.get(REGISTRY_AUTH_HEADER, ""))
        used = {task.node_id for task in state.tasks_of_service(service.id) if task.is_active}
        if len(nodes) > 3 * len(used) or volumes_of_service(service):  # most will get no task
            nodes = {key: name for key, name in nodes.items() if key in used}
    is_due = image or (service.timetable and auth)
    if not is_due or extensions_of(template).pull_policy == "never":
        nodes = {}
    orders = dict.fromkeys(nodes, ImagesOrder(id=api.new_id(), pull=images, auth=auth))
    queries = api.node.leading_part(Dispatcher).queries
    done = await queries.run(orders, ImagesReport, timeout_s=_PULL_WAIT_S)
    errors = {nodes[key]: one.content.error for key, one in done.items() if one.content.error}
    return json_response({"Pending": [nodes[n] for n in nodes if n not in done], "Errors": errors})
