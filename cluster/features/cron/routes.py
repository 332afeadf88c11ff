"""Handles the requests to run a cron job now and to pull images ahead, extensions of the API."""

from typing import Final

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
from cluster.model.ids import NodeId
from cluster.model.images.image_origin import registry_host
from cluster.model.messages.node_images import ImagesOrder, ImagesReport
from cluster.model.services.service import Service
from cluster.model.tasks.hooks import extensions_of, images_of
from cluster.model.tasks.volume_mounts import volumes_of_service
from cluster.orchestrator.global_services import fitting_nodes
from cluster.store.state import ClusterState
from stack.engine_api.well_known import REGISTRY_AUTH_HEADER

ROUTES = Routes()
_PULL_WAIT_S: Final = 5.0  # pulls go on after it, and the next request waits for the same ones
_PULL_START_S: Final = 0.1  # with ``wait=false``: the orders reach the nodes in this time
_NODES_PER_USED_NODE: Final = 3  # with more fitting nodes than this, most will get no task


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
    """Have nodes pull a service's next `image`, or else those of a cron job that need its login.

    With `image`, the nodes that are likely to run the service pull that image. Without it, a cron
    job's nodes pull those of its images that need its registry login.
    """
    state = api.store.view()  # only the leader reaches all nodes
    service = find_service(api.state, request.parameter("id"))
    template = service.spec.task_template
    registry = registry_host(service.spec.image)
    images = tuple(name for name in images_of(template) if name and registry_host(name) == registry)
    nodes = {n.id: n.shown_name for n in fitting_nodes(state, service) if n.accepts_tasks}
    auth = service.registry_auth
    if image := request.query.get("image"):
        if "@" not in image:  # pulling a tag would change it for other services
            raise InvalidArgument(f"image: {image} has no digest: write NAME@sha256:DIGEST")
        if api.caller.token is not None:
            check_registry(api.caller.token, api.state, image)
        images = (image,)
        auth = decode_login(request.http.headers.get(REGISTRY_AUTH_HEADER, ""))
        nodes = _likely_nodes(state, service, nodes)
    is_due = image or (service.timetable and auth)
    if not is_due or extensions_of(template).pull_policy == "never":
        nodes = {}
    orders = dict.fromkeys(nodes, ImagesOrder(id=api.new_id(), pull=images, auth=auth))
    queries = api.node.leading_part(Dispatcher).queries
    wait_s = _PULL_START_S if request.query.get("wait") == "false" else _PULL_WAIT_S
    done = await queries.run(orders, ImagesReport, timeout_s=wait_s)
    pending = [name for node_id, name in nodes.items() if node_id not in done]
    errors = {
        nodes[node_id]: response.content.error
        for node_id, response in done.items()
        if response.content.error
    }
    return json_response({"Pending": pending, "Errors": errors})


def _likely_nodes(
    state: ClusterState, service: Service, fitting: dict[NodeId, str]
) -> dict[NodeId, str]:
    """Return those of the `fitting` nodes that are likely to get the service's next tasks."""
    used = {task.node_id for task in state.tasks_of_service(service.id) if task.is_active}
    if len(fitting) > _NODES_PER_USED_NODE * len(used) or volumes_of_service(service):
        return {node_id: name for node_id, name in fitting.items() if node_id in used}
    return fitting
