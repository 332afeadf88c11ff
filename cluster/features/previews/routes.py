"""Handles requests for previews, an extension of the API."""

from http import HTTPStatus
from typing import Final

from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.convert.stacks import preview_json
from cluster.api.error_response import empty_response, json_response
from cluster.api.payloads.decoding import decode_body
from cluster.api.request import ApiRequest
from cluster.api.routing import Routes
from cluster.commands.deployments.leases import check_lease
from cluster.commands.deployments.previews import WantedPreview, keep_preview
from cluster.errors import NotFound
from cluster.features.previews.rules import end_preview
from cluster.runtime.state_waits import wait_for_state
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction

ROUTES = Routes()

_REMOVAL_WAIT_S: Final = 30.0  # for a preview of the same name that has just ended
_PAUSE_S: Final = 0.25


@ROUTES.add("POST", "/stacks/{name}/preview", audit="preview begin", tokens="stack")
async def begin_preview(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Make a free name that of a preview, or move the expiry of an existing one."""
    store = api.store
    name = request.parameter("name")
    wanted = await request.decoded(decode_body, WantedPreview)

    def is_free(state: ClusterState) -> bool:
        api.node.store()  # raises once another manager leads, which then gets the request
        return not _is_about_to_go(state, name)

    await wait_for_state(api.node.store(), is_free, limit_s=_REMOVAL_WAIT_S, pause_s=_PAUSE_S)

    def begin(tx: Transaction) -> object:
        keep_preview(tx, name, wanted, api.new_id, lease=request.lease)
        return preview_json(tx.state, name)

    return json_response(await store.update(begin))


@ROUTES.add("DELETE", "/stacks/{name}/preview", audit="stack rm", tokens="stack")
async def remove_preview(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """End a preview; the leader then removes it with all its data."""
    store = api.store
    name = request.parameter("name")

    def end(tx: Transaction) -> None:
        if api.caller.token is not None and not api.caller.token.covers(name):
            raise NotFound(f"preview {name} not found").naming_no_others()
        check_lease(tx, name, request.lease)
        end_preview(tx, name)

    await store.update(end)
    return empty_response(HTTPStatus.NO_CONTENT)


def _is_about_to_go(state: ClusterState, name: str) -> bool:
    """Whether a preview is being removed, and nothing stands in the way of that."""
    shown = preview_json(state, name) or {}
    return "EndedAt" in shown and not (shown["IsRemoved"] or shown["Error"])
