"""Handles requests for previews, an extension of the API."""

from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.convert.stacks import preview_json
from cluster.api.error_response import json_response
from cluster.api.payloads.decoding import decode_body
from cluster.api.request import ApiRequest
from cluster.api.routing import Routes
from cluster.commands.previews import WantedPreview, keep_preview
from cluster.store.transaction import Transaction

ROUTES = Routes()


@ROUTES.add("POST", "/stacks/{name}/preview", audit="preview begin", tokens="stack")
async def begin_preview(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Make a free name that of a preview, or move the expiry of an existing one."""
    store = api.store
    name = request.parameter("name")
    wanted = await request.decoded(decode_body, WantedPreview)

    def begin(tx: Transaction) -> object:
        keep_preview(tx, name, wanted, api.new_id, lease=request.lease)
        return preview_json(tx.state, name)

    return json_response(await store.update(begin))
