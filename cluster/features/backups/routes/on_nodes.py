"""Handles requests about the backups on other nodes: run, verify and remove."""

from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.error_response import json_response
from cluster.api.query import lenient_flag, read_number
from cluster.api.request import ApiRequest
from cluster.api.routing import Routes
from cluster.errors import NotFound, Unavailable
from cluster.features.backups.leader.control import BackupControl
from cluster.features.backups.leader.offsite import OffsiteBackups
from cluster.features.volumes.leader.control import VolumeControl
from cluster.features.volumes.routes import job_begun, record
from cluster.locality.homes import homes_of
from stack.engine_api.backup_policy import LONGEST_KEEP_S

ROUTES = Routes()


@ROUTES.add("DELETE", "/stackyard/volumes/{name}/copies", audit="backup rm")
@ROUTES.add("DELETE", "/stackyard/volumes/{name}/backups/{id}", audit="backup rm")
async def delete_backups(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Remove the backups of a volume on nodes, or one; with ``old`` those that are not renewed."""
    name = request.parameter("name")
    only_old = lenient_flag(request.query, "old")
    control = api.node.leading_part(BackupControl)
    try:
        nodes = await control.remove(name, only_left=only_old, backup_id=_backup_id(request))
    except Unavailable:  # those on the other nodes are gone
        await record(api, name, "updated", None)
        raise
    for node in nodes:
        await record(api, name, "updated", node)
    return json_response({"Nodes": [node.shown_name for node in nodes]})


@ROUTES.add("POST", "/stackyard/volumes/{name}/prove", audit="backup verify")
async def verify_volume(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Begin to check the newest backups of a volume, and to start its service on a clone."""
    name = _used_volume(api, request.parameter("name"))
    return await job_begun(api, api.node.leading_part(BackupControl).verify(name), [name], None)


@ROUTES.add("POST", "/stackyard/volumes/{name}/verify-offsite", audit="backup verify --offsite")
async def verify_snapshot(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Begin to download the newest off-site snapshot of a volume, and to test it likewise."""
    name = _used_volume(api, request.parameter("name"))
    job_id = api.node.leading_part(BackupControl).verify_offsite(name)
    return await job_begun(api, job_id, [name], None)


@ROUTES.add("POST", "/stackyard/volumes/{name}/backup", audit="backup run", dashboard="act")
async def back_up_volume(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Begin to back up a volume on other nodes now, and keep that backup for ``keep`` seconds.

    The volumes in ``with`` are kept with it, at the same moment.
    """
    others = filter(None, request.query.get("with", "").split(","))
    names = [_used_volume(api, name) for name in (request.parameter("name"), *others)]
    keep_s = None
    if "keep" in request.query:
        expected = "seconds, up to a year"
        keep_s = read_number("keep", request.query["keep"], expected, high=LONGEST_KEEP_S)
    await api.node.leading_part(VolumeControl).until_at_home(names)
    job_id = api.node.leading_part(BackupControl).back_up(names, keep_s)
    more = {"Volumes": names}  # The client of 0.7.0 reads this.
    return await job_begun(api, job_id, names, None, more)


@ROUTES.add(
    "POST", "/stackyard/volumes/{name}/offsite-backup", audit="backup offsite run", dashboard="act"
)
async def back_up_offsite(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Begin to back up one volume off-site now, with those that are backed up together with it."""
    name = _used_volume(api, request.parameter("name"))
    job_id = api.node.leading_part(OffsiteBackups).begin_save([name])
    return await job_begun(api, job_id, [name], None)


def _used_volume(api: RequestContext, name: str) -> str:
    if name not in homes_of(api.store.view()):
        raise NotFound(f"volume {name} not found, or no service with one task has used it")
    return name


def _backup_id(request: ApiRequest) -> str:
    return request.parameters.get("id", "")
