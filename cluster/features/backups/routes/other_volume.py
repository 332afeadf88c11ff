"""Handles requests to restore a backup into another volume, which only administrators may make.

The target is part of the path. An older manager would ignore a new parameter of the usual restore,
and overwrite the source.
"""

from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.convert.objects import rfc3339
from cluster.api.error_response import json_response
from cluster.api.query import lenient_flag
from cluster.api.request import ApiRequest
from cluster.api.routing import NOT_AUDITED, Routes
from cluster.commands.lookup import find_node
from cluster.errors import FailedPrecondition
from cluster.features.backups.leader.other_volume import OtherVolumeRestores, Reader
from cluster.features.backups.rules.other_volume import (
    OtherVolumePlan,
    consequences,
    has_data,
    plan_restore,
)
from cluster.features.volumes.routes import job_begun, named_node

ROUTES = Routes()


@ROUTES.add("GET", "/stackyard/volumes/{name}/restore-to/{target}", audit=NOT_AUDITED)
async def plan_restore_to(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Say which backup the target would get, and what that means.

    The backup is the one with the ``id`` or else the newest, on the node ``from`` or ``offsite``.
    ``node`` is the place for a target that is new or lost.
    """
    reader, plan = await _plan(api, request)
    state = api.store.view()
    return json_response(
        {
            "Volumes": list(plan.targets),
            "Target": plan.node.shown_name,
            "TakenAt": rfc3339(reader.source.taken_at),
            "ReplacesData": has_data(state, plan),
            "Consequences": consequences(state, reader.source, plan),
        }
    )


@ROUTES.add("POST", "/stackyard/volumes/{name}/restore-to/{target}", audit="backup restore --to")
async def restore_to(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Begin to give the target the data of a backup; one that exists needs ``replace``."""
    reader, plan = await _plan(api, request)
    if has_data(api.store.view(), plan) and not lenient_flag(request.query, "replace"):
        raise FailedPrecondition(
            f"volume {plan.targets[0]} exists, and its data would be deleted",
            "add --yes to replace it",
        )
    job_id = api.node.leading_part(OtherVolumeRestores).begin(reader, plan)
    return await job_begun(api, job_id, (reader.source.volume, *plan.targets), plan.node)


async def _plan(api: RequestContext, request: ApiRequest) -> tuple[Reader, OtherVolumePlan]:
    restores = api.node.leading_part(OtherVolumeRestores)
    name = request.parameter("name")
    backup_id = request.query.get("id", "")
    if lenient_flag(request.query, "offsite"):
        reader = await restores.offsite(name, backup_id)
    else:
        keeper_text = request.query.get("from")
        keeper = find_node(api.store.view(), keeper_text) if keeper_text else None
        reader = restores.on_node(name, backup_id, keeper)
    state = api.store.view()
    node = named_node(state, request)
    return reader, plan_restore(state, reader.source, request.parameter("target"), node)
