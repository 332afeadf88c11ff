"""Handles the dashboard's actions on a service: scale, restart, redeploy; an API extension.

`cluster.commands.service_actions` says why these are not updates with a whole spec.
"""

from collections.abc import Callable
from functools import partial

from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.error_response import json_response
from cluster.api.payloads.decoding import decode_body
from cluster.api.request import ApiRequest
from cluster.api.routes.images import newest_image
from cluster.api.routing import Routes
from cluster.commands.limited_ports import as_shown
from cluster.commands.lookup import find_service
from cluster.commands.service_actions import restarted, scaled, tag_of, with_image
from cluster.commands.services import Accepted, update_service
from cluster.errors import FailedPrecondition, InvalidArgument
from cluster.model.services.service import ServiceSpec
from cluster.model.spec_struct import SpecStruct
from cluster.model.stack import stack_of
from cluster.store.transaction import Transaction

ROUTES = Routes()
_action = partial(ROUTES.add, "POST", tokens="stack", dashboard="act")


class _Scale(SpecStruct, frozen=True, kw_only=True, gc=False):
    replicas: int | None = None


@_action("/stackyard/services/{id}/scale", audit="service scale")
async def scale_service(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Change the number of a service's tasks."""
    work = await scaling_work(request)
    return _response(await api.leased_store(request).update(work))


async def scaling_work(request: ApiRequest) -> Callable[[Transaction], Accepted]:
    """Return the change that a request for scaling stands for."""
    replicas = (await request.decoded(decode_body, _Scale)).replicas
    if replicas is None or replicas < 0:
        raise InvalidArgument("Replicas: give the number of tasks, 0 or more")
    return _work(request, lambda spec: scaled(spec, replicas))


@_action("/stackyard/services/{id}/restart", audit="service restart")
async def restart_service(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Replace all tasks of a service, with the same settings."""
    return _response(await _change(api, request, restarted))


@_action("/stackyard/services/{id}/redeploy", audit="service redeploy")
async def redeploy_service(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Let a service run what its image's tag stands for now.

    Raises:
        FailedPrecondition: the registry does not say what that is.
    """
    service = find_service(api.leased_store(request).view(), request.parameter("id"))
    image = tag_of(service.spec)
    login = service.registry_auth.encoded if service.registry_auth is not None else ""
    newest = await newest_image(api, stack_of(service.spec.labels), image, login)
    if newest is None:
        raise FailedPrecondition(
            f"image {image}: its registry gave no digest, and nothing was changed: check the name "
            "and the login, or restart the service to keep its image"
        )
    accepted = await _change(api, request, lambda spec: with_image(spec, *newest))
    is_new = with_image(service.spec, *newest) != service.spec
    return _response(accepted, Image=f"{image}@{newest.digest}", IsNew=is_new)


async def _change(
    api: RequestContext, request: ApiRequest, change: Callable[[ServiceSpec], ServiceSpec]
) -> Accepted:
    return await api.leased_store(request).update(_work(request, change))


def _work(
    request: ApiRequest, change: Callable[[ServiceSpec], ServiceSpec]
) -> Callable[[Transaction], Accepted]:
    text = request.parameter("id")

    def work(tx: Transaction) -> Accepted:
        service = find_service(tx.state, text)
        spec = change(as_shown(tx.state, service.spec))
        return update_service(tx, service.id, service.meta.version, spec)

    return work


def _response(accepted: Accepted, **more: object) -> web.Response:
    return json_response({"Warnings": list(accepted.warnings), **more})
