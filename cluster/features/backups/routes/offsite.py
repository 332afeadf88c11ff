"""Serves the API's routes for off-site backups, an extension that only administrators may use."""

import hashlib
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from http import HTTPStatus
from typing import Final

from aiohttp import web
from msgspec.structs import replace

from cluster.api.context import RequestContext
from cluster.api.convert.objects import rfc3339
from cluster.api.error_response import empty_response, json_response
from cluster.api.local_node import NodeDirectories, already_in_swarm
from cluster.api.payloads.decoding import decode_body
from cluster.api.payloads.swarm import decode_restore_from
from cluster.api.query import lenient_flag
from cluster.api.request import ApiRequest
from cluster.api.routing import NOT_AUDITED, Routes
from cluster.errors import FailedPrecondition, InvalidArgument, NotFound
from cluster.features.backups.convert import offsite_test_json
from cluster.features.backups.leader.control import BackupControl
from cluster.features.backups.leader.offsite import OffsiteBackups
from cluster.features.backups.leader.offsite_fetches import fetch_cluster
from cluster.features.backups.rehearsal.rehearsal import Rehearsal
from cluster.features.backups.rehearsal.spare_node import SpareNode, run_on_spare_node
from cluster.features.backups.rules import offsite as rules
from cluster.features.backups.rules.groups import restoring_service
from cluster.features.backups.rules.health import offsite_statuses
from cluster.features.backups.rules.offsite_gaps import (
    OFFSITE_ADVICE,
    forgotten_warnings,
    offsite_gaps,
)
from cluster.features.volumes.leader.transfers import Report
from cluster.features.volumes.routes import job_begun
from cluster.locality.homes import homes_of
from cluster.model.spec_struct import Json, SpecStruct
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.offsite import CLUSTER, Destination, Saved
from cluster.model.volumes.volume import VolumeJob
from cluster.runtime.log import log
from cluster.store.state import ClusterState

ROUTES = Routes()
_JOB_ID_CHARACTERS: Final = 25  # as in all other IDs


class _Setting(SpecStruct, frozen=True, kw_only=True, gc=False):
    destination: Destination = Destination()
    keep: Mapping[str, int] = {}


@ROUTES.add("GET", "/stackyard/elsewhere")
async def show(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Show the destination without its secrets, and the newest snapshots there."""
    state = api.state
    setting = rules.the_offsite(state)
    homes = homes_of(state)
    awaited = {name for name, home in homes.items() if home.is_awaited}
    saved = {status.name: status.saved for status in offsite_statuses(state, api.clock.now())}
    return json_response(
        {
            "Url": setting.destination.url,
            "Keep": dict(setting.keep),
            "IsPaused": setting.is_paused,
            "Saved": [
                _saved_json(state, name, saved[name], is_awaited=name in awaited)
                for name in sorted(saved)
            ],
            "NotSaved": [
                {
                    "Name": gap.name,
                    "Kind": gap.kind,
                    "HasData": gap.has_data,
                    "NodeID": homes[gap.name].node_id if gap.name in homes else "",
                }
                for gap in offsite_gaps(state)
            ],
            "Warnings": _gap_warnings(state),
        }
    )


@ROUTES.add("POST", "/stackyard/elsewhere", audit="backup offsite set")
async def set_destination(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Set the destination once it has been opened; the warnings name nodes without restic."""
    control = api.node.leading_part(OffsiteBackups)
    given = await request.decoded(decode_body, _Setting)
    rules.check_destination(given.destination, given.keep)
    setting = await control.setup.prepare(given.destination, given.keep)
    await api.store.update(lambda tx: rules.write_offsite(tx, setting))
    return json_response(
        {"Warnings": [*await control.setup.check_nodes(), *_gap_warnings(api.store.view())]}
    )


@ROUTES.add("DELETE", "/stackyard/elsewhere", audit="backup offsite unset")
async def remove_destination(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Forget the destination and its secrets; what is there stays."""
    await api.store.update(lambda tx: rules.write_offsite(tx, None))
    return empty_response(HTTPStatus.NO_CONTENT)


@ROUTES.add("POST", "/stackyard/elsewhere/pause", audit="backup offsite pause")
async def pause(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Begin nothing more that writes to the destination."""
    await api.store.update(rules.pause)
    return empty_response(HTTPStatus.NO_CONTENT)


@ROUTES.add("POST", "/stackyard/elsewhere/resume", audit="backup offsite resume")
async def resume(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Write to the destination again."""
    await api.store.update(rules.resume)
    return empty_response(HTTPStatus.NO_CONTENT)


@ROUTES.add("POST", "/stackyard/elsewhere/save", audit=NOT_AUDITED)
async def save(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Save the ``volumes`` now, or all and the cluster's backup; respond when that is done.

    With ``job`` the response comes at once, and has the ID of a job.
    """
    control = api.node.leading_part(OffsiteBackups)
    if "job" in request.query:
        return json_response(
            {"ID": control.begin_save(_volumes(request))}, status=HTTPStatus.CREATED
        )
    await api.run_to_completion(control.save_now(_volumes(request)))
    return empty_response(HTTPStatus.NO_CONTENT)


@ROUTES.add("GET", "/stackyard/elsewhere/generations", audit=NOT_AUDITED)
async def list_snapshots(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """List the snapshots of the first of ``volumes``, or of the cluster; the newest is last."""
    names = _volumes(request)
    found = await api.node.leading_part(BackupControl).repositories.snapshots(
        names[0] if names else CLUSTER
    )
    return json_response([{"ID": snapshot.id, "Time": rfc3339(snapshot.at)} for snapshot in found])


@ROUTES.add("DELETE", "/stackyard/elsewhere/generations", audit="backup offsite delete")
async def delete_snapshots(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Begin to delete the snapshots ``generations``, or ``all``, of ``volume`` or the cluster."""
    control = api.node.leading_part(OffsiteBackups)
    name = request.query.get("volume", CLUSTER)
    wanted = [one for one in request.query.get("generations", "").split(",") if one]
    if bool(wanted) == lenient_flag(request.query, "all"):
        raise InvalidArgument("name the snapshots to delete, or pass all, but not both")
    setting = rules.the_offsite(api.store.view(), writes=True)
    setting.destination.repository(name)  # an invalid name must not reach the audit log
    return await job_begun(api, control.begin_delete(name, wanted), [name or "(cluster)"], None)


@ROUTES.add("POST", "/stackyard/elsewhere/restore-cluster", audit="backup cluster restore")
async def restore_cluster(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Restore the cluster and its images from a destination; its volumes follow.

    With ``job`` the response is the ID of a job. A client that repeats the request gets the same
    job, until some client has seen that the job has ended.
    """
    wanted = replace(await request.decoded(decode_restore_from), author=api.author)
    assert wanted.source is not None
    digest = hashlib.sha256(f"{wanted.source.url} {wanted.generation}".encode()).hexdigest()
    job_id = digest[:_JOB_ID_CHARACTERS]
    is_job = "job" in request.query
    is_member = api.node.info().local_state != "inactive"
    earlier = api.jobs.get(job_id) if is_job else None
    if earlier is not None:
        has_succeeded = is_member and not earlier.error
        if not earlier.is_done or has_succeeded:
            return json_response({"ID": job_id, "IsNew": False})
    if is_member:
        raise already_in_swarm()
    rules.check_destination(wanted.source, {})
    fetch = partial(fetch_cluster, wanted.source, wanted.generation)

    async def read(report: Report, directories: NodeDirectories) -> ClusterState:
        state = await fetch(report, directories)
        report("starting the manager")
        return state

    if not is_job:
        restoring = api.node.restore(wanted, partial(read, lambda _: None))
        return json_response(await api.run_to_completion(restoring))
    return _begin_job(api, job_id, lambda report: api.node.restore(wanted, partial(read, report)))


@ROUTES.add("POST", "/stackyard/elsewhere/rehearsal", audit=NOT_AUDITED, owner="node")
async def rehearse_restore(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Begin to test on this node, which is in no cluster, all that a destination has."""
    wanted = await request.decoded(decode_restore_from)
    source = wanted.source
    assert source is not None
    if api.node.info().local_state != "inactive":
        raise FailedPrecondition("this node is in a cluster: rehearse on a spare host")
    rules.check_destination(source, {})

    async def work(report: Report) -> None:
        async def rehearse_on(node: SpareNode) -> None:
            await Rehearsal(node, source, api.clock, api.new_id, report).run(wanted.generation)

        async with api.node.as_spare_host() as host:
            await run_on_spare_node(host, rehearse_on)

    return _begin_job(api, api.new_id(), work)


@ROUTES.add("GET", "/stackyard/elsewhere/restore-cluster/{id}", owner="node")
async def show_restore(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Show how far this node is with restoring the cluster."""
    job = api.jobs.get(request.parameter("id"))
    if job is None:
        raise NotFound("the restore has ended, or stackd has restarted: run the command again")
    if job.is_done:
        del api.jobs[request.parameter("id")]
    return json_response({"Steps": list(job.steps), "Error": job.error, "IsDone": job.is_done})


def _gap_warnings(state: ClusterState) -> list[str]:
    return [f"{text}: {OFFSITE_ADVICE}" for text in forgotten_warnings(state).values()]


def _begin_job(
    api: RequestContext, job_id: str, work: Callable[[Report], Awaitable[object]]
) -> web.Response:
    """Run work on this node beyond the request, as a job that `show_restore` shows."""

    def report(step: str) -> None:
        api.jobs[job_id] = VolumeJob(steps=(*api.jobs[job_id].steps, step))

    async def run() -> None:
        failure = ""
        try:
            await work(report)
        except Exception as error:  # noqa: BLE001 - the client is told, and the API goes on
            failure = str(error) or type(error).__name__
            log.warning("the cluster was not restored", error=failure)
        api.jobs[job_id] = replace(api.jobs[job_id], error=failure, is_done=True)

    api.jobs[job_id] = VolumeJob()
    api.group.create_task(run(), name="restore the cluster")
    return json_response({"ID": job_id, "IsNew": True}, status=HTTPStatus.CREATED)


def _saved_json(state: ClusterState, name: str, saved: Saved, *, is_awaited: bool) -> Json:
    whole_second = Timestamp(saved.at - saved.at % SECOND_NS)
    return {
        "Volume": name,
        "Time": rfc3339(whole_second) if saved.at else "",
        "NewerTime": rfc3339(saved.newer_at) if saved.newer_at > saved.at else "",
        "Size": saved.size_bytes,
        "Error": saved.error,
        "IsAwaited": is_awaited,
        "DumpReader": restoring_service(state, name) if saved.is_dump else "",
        **offsite_test_json(saved),
    }


def _volumes(request: ApiRequest) -> tuple[str, ...]:
    """Return the names in the parameter ``volumes``, each once."""
    names = request.query.get("volumes", "").split(",")
    return tuple(dict.fromkeys(name for name in names if name))
