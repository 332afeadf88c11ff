"""Handles requests to fill a new preview's volumes from the backups of another stack."""

from functools import partial
from http import HTTPStatus

from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.error_response import json_response
from cluster.api.payloads.stacks import decode_deployment
from cluster.api.request import ApiRequest
from cluster.api.routing import NOT_AUDITED, Routes
from cluster.commands.access.token_scope import denied
from cluster.commands.deployments.leases import check_lease, held_lease
from cluster.commands.deployments.previews import follow_deployment
from cluster.features.backups.leader.preview_data import PreviewData
from cluster.features.backups.rules.preview_data import (
    WantedData,
    has_own_data,
    plan_data,
    present_preview,
)
from cluster.features.volumes.routes import check_deployment, record
from cluster.runtime.computation import compute
from cluster.store.transaction import Transaction
from stack.engine_api.previews import DATA_FROM

ROUTES = Routes()


@ROUTES.add("POST", "/stacks/{name}/data-from/{source}", audit="preview data", tokens="stack")
async def fill_preview(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Begin to fill a new preview's volumes; the body is the deployment that is to follow.

    ``Omissions`` name the volumes that get no data. A preview that has data of its own keeps
    it: then there is no ``ID`` of a job, and ``KeepsDataFrom`` is the source that it had, if any.
    """
    previews = api.node.leading_part(PreviewData)
    name = request.parameter("name")
    source = request.parameter("source")
    token = api.caller.token
    _check_may_copy(api, source)
    deployment = await request.decoded(decode_deployment, request.version)
    state = api.node.store().view()
    now = api.clock.now()
    preview = present_preview(state, name)
    if has_own_data(state, name):
        return json_response({"ID": "", "KeepsDataFrom": preview.data_from})
    if token is not None:
        await check_deployment(api, name, deployment, token)
    check_lease(Transaction(state, now), name, deployment.lease)
    wanted = WantedData(name, source, deployment)
    plan = await compute(partial(plan_data, state, wanted, now, api.new_id))
    job_id = previews.begin(wanted, plan, token)
    for part in plan.parts:
        await record(api, part.target, "created", None)
    return json_response({"ID": job_id, "Omissions": plan.omissions}, status=HTTPStatus.CREATED)


@ROUTES.add("POST", "/stacks/{name}/data-from/{source}/try", audit=NOT_AUDITED, tokens="stack")
async def try_fill(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Refuse what a fill would refuse, and list its ``Volumes``; the preview need not exist.

    The other members are those of a fill. Nothing is changed.
    """
    store = api.node.store()
    name = request.parameter("name")
    source = request.parameter("source")
    _check_may_copy(api, source)
    deployment = await request.decoded(decode_deployment, request.version)
    if api.caller.token is not None:
        await check_deployment(api, name, deployment, api.caller.token)
    tx = Transaction(store.view(), api.clock.now())
    lease = held_lease(tx.state.stack_by_name(name), tx.now)

    def attempt() -> dict[str, object]:
        token = lease.token if lease else ""
        follow_deployment(tx, name, deployment.preview, api.new_id, lease=token)
        if has_own_data(tx.state, name):
            return {"Volumes": [], "KeepsDataFrom": present_preview(tx.state, name).data_from}
        plan = plan_data(tx.state, WantedData(name, source, deployment), tx.now, api.new_id)
        return {"Volumes": [part.target for part in plan.parts], "Omissions": plan.omissions}

    return json_response(await compute(attempt))


def _check_may_copy(api: RequestContext, source: str) -> None:
    token = api.caller.token
    if token is not None and not token.may_copy(source):
        way_out = f"ask an administrator for a token with --allow {DATA_FROM}{source}"
        raise denied(token, f"copy the data of stack {source}", way_out)
