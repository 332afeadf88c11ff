"""Handles requests about the paths of projects: their table, and the volumes that hold them."""

from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.error_response import json_response
from cluster.api.payloads.decoding import decode_body
from cluster.api.request import ApiRequest
from cluster.api.routing import NOT_AUDITED, Routes
from cluster.features.volumes import path_table
from cluster.features.volumes.leader.control import VolumeControl
from cluster.model.spec_struct import SpecStruct
from cluster.store.audit_log import record_paths
from cluster.store.formats import can_use_format
from cluster.store.transaction import Transaction
from stack.engine_api.path_records import PathRecord

ROUTES = Routes()


class _Records(SpecStruct, frozen=True, kw_only=True, gc=False):
    paths: tuple[PathRecord, ...] = ()


@ROUTES.add("PUT", "/stackyard/project-paths/{name}", audit="deploy", tokens="stack")
async def store_paths(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Replace the records of a stack's paths, unless a manager is too old to keep them."""
    store, stack = api.store, request.parameter("name")
    records = decode_body(await request.body(), _Records).paths
    path_table.check_records(stack, records)

    def work(tx: Transaction) -> bool:
        if not can_use_format(tx.state, path_table.FORMAT):
            return False
        token = api.caller.token
        allowed = path_table.allowed_records(tx.state, stack, records, token) if token else records
        if path_table.store_records(tx, stack, allowed):
            record_paths(tx, api.author, api.action, stack)
        return True

    return json_response({"IsStored": await store.update(work)})


@ROUTES.add("POST", "/stackyard/volumes/{name}/compare", audit=NOT_AUDITED, tokens="stack")
async def compare_files(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Say what a delivery of the project's ``path`` would do to a volume.

    The body goes to the volume's node as it came: no manager unpacks it.
    """
    control = api.node.leading_part(VolumeControl)
    name, path = request.parameter("name"), request.query.get("path", "")
    comparison = await control.compare(name, path, await request.body(is_json=False))
    return json_response(comparison)
