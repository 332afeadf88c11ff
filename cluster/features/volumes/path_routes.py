"""Handles requests about the paths of projects: their table, and the volumes that hold them.

A *delivery* writes the project's files into a volume when a task starts.
"""

from aiohttp import web
from msgspec.structs import replace

from cluster.api.context import RequestContext
from cluster.api.error_response import json_response
from cluster.api.payloads.decoding import decode_body
from cluster.api.query import lenient_flag
from cluster.api.request import ApiRequest
from cluster.api.routing import NOT_AUDITED, Routes
from cluster.commands.deployments.leases import check_lease
from cluster.features.volumes import path_table
from cluster.features.volumes.leader.control import VolumeControl
from cluster.features.volumes.routes import record
from cluster.features.volumes.take_overs import SetAside, TakeOver, check_token
from cluster.model.spec_struct import SpecStruct
from cluster.store.audit_log import record_paths
from cluster.store.transaction import Transaction
from stack.engine_api.path_records import PathRecord

ROUTES = Routes()


class _Records(SpecStruct, frozen=True, kw_only=True, gc=False):
    paths: tuple[PathRecord, ...] = ()


@ROUTES.add("PUT", "/stackyard/project-paths/{name}", audit="stack deploy", tokens="stack")
async def store_paths(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Replace the records of a stack's paths."""
    store = api.store
    stack = request.parameter("name")
    records = (await request.decoded(decode_body, _Records)).paths
    path_table.check_records(stack, records)

    def work(tx: Transaction) -> None:
        token = api.caller.token
        allowed = path_table.allowed_records(tx.state, stack, records, token) if token else records
        if path_table.store_records(tx, stack, allowed):
            record_paths(tx, api.author, api.action, stack)

    await store.update(work)
    return json_response({})


@ROUTES.add("POST", "/stackyard/volumes/{name}/compare", audit=NOT_AUDITED, tokens="stack")
async def compare_files(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Say what a delivery of the project's ``path`` would do to a volume.

    The body goes to the volume's node as it came: no manager unpacks it.
    """
    control = api.node.leading_part(VolumeControl)
    name = request.parameter("name")
    path = request.query.get("path", "")
    comparison = await control.compare(name, path, await request.body(is_json=False))
    return json_response(comparison)


@ROUTES.add(
    "POST",
    "/stackyard/volumes/{name}/take-over",
    audit=lambda query: NOT_AUDITED if lenient_flag(query, "try") else "volume take over",
    tokens="stack",
)
async def take_over(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Make a directory of a node the data of a volume; with ``try``, only check that.

    The response names the volumes in which former data is kept ("set aside").
    """
    control = api.node.leading_part(VolumeControl)
    wanted = replace(await request.decoded(decode_body, TakeOver), volume=request.parameter("name"))
    state = api.node.store().view()
    if api.caller.token is not None:
        check_token(state, wanted, api.caller.token)

    async def carry_out() -> list[SetAside]:
        set_aside = await control.take_overs.carry_out(wanted)
        await record(api, wanted.volume, "updated", state.node(wanted.node_id))
        return set_aside

    if lenient_flag(request.query, "try"):
        found = await control.take_overs.try_out(wanted)
    else:
        check_lease(Transaction(state, api.clock.now()), wanted.stack, wanted.lease)
        found = await api.run_to_completion(carry_out())
    return json_response({"SetAside": [{"Node": one.node_name, "Name": one.name} for one in found]})
