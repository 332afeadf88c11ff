"""Handles requests for the volumes of all nodes, an extension of the API.

``/volumes`` belongs to the local engine, as with Docker Swarm.

A volume's *home* is the node that has its current data. A *fill* creates a volume from a client's
archive before a deployment. A *mirror* is a local snapshot that a transfer reads.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from http import HTTPStatus
from typing import Any

from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.error_response import empty_response, json_response
from cluster.api.payloads.stacks import decode_deployment
from cluster.api.query import lenient_flag, read_number
from cluster.api.request import ApiRequest
from cluster.api.routing import NOT_AUDITED, Routes
from cluster.commands.access.name_owners import OtherStacks
from cluster.commands.access.token_scope import denied
from cluster.commands.deployments.leases import check_lease
from cluster.commands.deployments.stack_trial import Outcome, try_deployment
from cluster.commands.deployments.stacks import Deployment
from cluster.commands.lookup import find_node
from cluster.errors import (
    ClusterError,
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    Unavailable,
)
from cluster.features.volumes.asides import about_present_data, check_no_old_copy
from cluster.features.volumes.choices import choose_path, choose_volume
from cluster.features.volumes.convert import Sizes, paths_json, volumes_json
from cluster.features.volumes.directory_rules import about_directories
from cluster.features.volumes.first_fills import FirstFill
from cluster.features.volumes.leader.control import Listing, VolumeControl
from cluster.features.volumes.leader.replacements import NewData, Replacement
from cluster.features.volumes.path_table import table_of
from cluster.features.volumes.paths import forget_path
from cluster.features.volumes.take_overs import SHOWN_PATH_LETTERS
from cluster.locality.fronts.warnings import drain_warnings, move_warnings
from cluster.locality.homes import forget_home, home_node, homes_of, load_target
from cluster.model.audit import Deed
from cluster.model.nodes.node import Node
from cluster.model.spec_struct import Labels
from cluster.model.stack import stack_of
from cluster.model.token import DeployToken
from cluster.model.units import Timestamp
from cluster.model.volumes.volume import SaveOptions, VolumeJob
from cluster.orchestrator.waiting_parts import parts_that_would_wait
from cluster.runtime.computation import compute
from cluster.store.audit_log import record_volume
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.anonymous_volumes import is_anonymous
from stack.engine_api.spare_volumes import spare_volumes

ROUTES = Routes()


@ROUTES.add(
    "GET",
    "/stackyard/volumes",
    audit=lambda query: NOT_AUDITED if "sizes" in query else None,
    tokens="stack",
    dashboard="look",
)
async def list_volumes(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """List the named volumes of all nodes; with ``sizes`` the nodes add up their files.

    A deploy token gets those of its stacks, without sizes, which are expensive to measure.
    """
    token = api.caller.token
    sizes: Sizes = {}
    if not api.is_limited and lenient_flag(request.query, "sizes"):
        sizes = await api.node.leading_part(VolumeControl).sizes(request.query.get("name", ""))
    state = api.node.replica().view() if api.is_limited else api.state
    now = api.clock.now()
    listings = tuple(api.node.part(VolumeControl).listings)
    if token is not None and api.is_limited:
        return json_response(await compute(lambda: _answer_for_token(state, now, listings, token)))
    return json_response(await compute(lambda: _answer(state, now, listings, sizes)))


@ROUTES.add("DELETE", "/stackyard/volumes/{name}", audit="volume rm", tokens="stack")
async def delete_volume(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Remove a volume from one node; on a removed node only what is known of it.

    With ``spare`` no user has named the volume, so it is refused unless a prune may take it. A
    deploy token may remove only anonymous volumes.
    """
    store = api.store
    name = request.parameter("name")
    home = homes_of(store.view()).get(name)
    node = home_node(store.view(), name)
    node_text = request.query.get("node", "")
    is_spare = lenient_flag(request.query, "spare")
    if is_spare:
        listed = volumes_json(store.view(), api.clock.now(), {})
        spare = ((one, reason) for one, reason in spare_volumes(listed) if one["Name"] == name)
        if not any(one["NodeID"] == node_text and not reason for one, reason in spare):
            raise FailedPrecondition(
                f"volume {name} was not removed, as no prune may take it now",
                "`stack volume rm` removes a volume by its name",
            )
    is_on_home_node = node is not None and node.has_volume(name)
    if home is not None and home.node_id == node_text and not is_on_home_node:
        # The node may have made the volume after its last report. Its labels are unknown then, so
        # only an administrator who has named it may remove it.
        may_remove = api.caller.token is None and not is_spare
        if may_remove and node is not None and node.status.state == "ready":
            await api.node.leading_part(VolumeControl).remove(name, node)
        else:
            await store.update(lambda tx: forget_home(tx, name, home.node_id))
        await record(api, name, "removed", None)
        return empty_response(HTTPStatus.NO_CONTENT)
    node = find_node(store.view(), node_text)
    volume = next((one for one in node.volumes or () if one.name == name), None)
    if volume is None:
        raise NotFound(f"node {node.shown_name} has no volume {name}")
    token = api.caller.token
    if token is not None and not _may_remove(token, name, volume.labels):
        raise denied(token, f"remove volume {name}", "ask an administrator")
    await api.node.leading_part(VolumeControl).remove(name, node)
    await record(api, name, "removed", node)
    return empty_response(HTTPStatus.NO_CONTENT)


@ROUTES.add("POST", "/stackyard/volumes/{name}/use", audit="volume use")
async def choose_node(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Let tasks use a volume on another node, as it is there."""
    name = request.parameter("name")
    node_text = request.query.get("node", "")

    def work(tx: Transaction) -> Node:
        node = find_node(tx.state, node_text)
        check_no_old_copy(tx.state, name, node)
        choose_volume(tx, name, node)
        return node

    node = await api.store.update(work)
    await record(api, name, "updated", node)
    return json_response({"NodeID": node.id})


@ROUTES.add("POST", "/stackyard/paths/use", audit="volume use")
async def choose_node_of_path(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Let tasks use the ``path`` of a bind mount on another node, as it is there."""
    path = _path(request)
    stack = request.query.get("stack")

    def work(tx: Transaction) -> dict[str, Any]:
        node = find_node(tx.state, request.query.get("node", ""))
        paths = choose_path(tx, path, node, stack)
        record_volume(tx, api.author, api.action, path, deed="updated", node=node)
        return {"NodeID": node.id, "Paths": paths}

    return json_response(await api.store.update(work))


@ROUTES.add("DELETE", "/stackyard/paths", audit="volume rm")
async def delete_path(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Forget that the ``node`` with an ID has the data of a ``path``; the files stay."""
    path = _path(request)
    node_id = request.query.get("node", "")
    await api.store.update(
        lambda tx: forget_path(tx, path, node_id, request.query.get("stack", ""))
    )
    await record(api, path, "removed", None)
    return empty_response(HTTPStatus.NO_CONTENT)


@ROUTES.add("POST", "/stackyard/volumes/{name}/move", audit="volume move")
async def move_volume(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Begin to move a volume to another node, with all that its services need there.

    If ``from`` has the ID of a node, and the volume is no longer there, it stays where it is.
    """
    name = request.parameter("name")
    await api.node.leading_part(VolumeControl).until_at_home([name])
    state = api.store.view()
    target = named_node(state, request)
    if name not in homes_of(state) and not any(node.has_volume(name) for node in state.nodes):
        raise NotFound(f"volume {name} not found")
    home = home_node(state, name)
    if home is not None and request.query.get("from", home.id) != home.id:
        target = home
    job_id = api.node.leading_part(VolumeControl).move(
        name, target, is_mirrored=_is_mirrored(request)
    )
    return await job_begun(api, job_id, [name], target)


@ROUTES.add("GET", "/stackyard/nodes/{id}/front-warnings")
async def warn_of_fronts(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Say which services a front proxy loses if a node is drained, or if it gets a ``volume``."""
    state = api.state
    node = find_node(state, request.parameter("id"))
    name = request.query.get("volume")

    def warnings() -> list[str]:
        return move_warnings(state, {name: node}) if name else list(drain_warnings(state, node))

    return json_response({"Warnings": await compute(warnings)})


@ROUTES.add("GET", "/stackyard/volumes/{name}/archive", audit="volume save")
async def save_volume(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Send an archive of a volume; a connection that breaks off means that it is incomplete.

    Archives of the volumes in ``with`` follow. ``job`` is an ID that the client has chosen, by
    which it can ask for the progress.
    """
    when = request.query.get("while", "paused")
    if when not in _STATES:
        raise InvalidArgument(f"invalid while {when!r}: expected {', '.join(_STATES)}")
    job_id = request.query.get("job", "")
    limit = request.query.get("max-pause-ms", "0")
    if job_id and not (job_id.isascii() and job_id.isalnum() and len(job_id) <= _MOST_ID_LETTERS):
        raise InvalidArgument(f"invalid job: expected up to {_MOST_ID_LETTERS} letters and digits")
    limit_ms = read_number("max-pause-ms", limit, "milliseconds, up to a day", high=_DAY_MS)
    options = SaveOptions(when=when, is_mirrored=_is_mirrored(request), max_pause_s=limit_ms / 1000)
    others = filter(None, request.query.get("with", "").split(","))
    names = tuple(dict.fromkeys((request.parameter("name"), *others)))
    response = web.StreamResponse(headers={"Content-Type": "application/octet-stream"})

    async def write(data: bytes) -> None:
        try:
            if not response.prepared:
                for name in names:
                    await record(api, name, "updated", home_node(api.store.view(), name))
                await request.start(response)
            await response.write(data)
        except ConnectionError as error:
            raise Unavailable("the client closed the connection") from error

    try:
        await api.node.leading_part(VolumeControl).save(names, options, write, job_id)
    except ClusterError:
        if not response.prepared:
            raise
        request.abort()
    else:
        await response.write_eof()
    return response


@ROUTES.add("GET", "/stackyard/volumes/{name}/load")
async def plan_load(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Say what loading an archive into a volume would mean."""
    state = api.store.view()
    name = request.parameter("name")
    node = load_target(state, name, named_node(state, request))
    api.node.leading_part(VolumeControl).replacements.check(Replacement([NewData(name, node, {})]))
    consequences = [
        f"Volume {name} on {node.shown_name} gets the data of the archive, and no other.",
        *about_present_data(state, {name: node}, keeps_former=True),
        *about_directories(state, {name: node}),
        *(f"The {warning}." for warning in move_warnings(state, {name: node})),
    ]
    return json_response({"Target": node.shown_name, "Consequences": consequences})


@ROUTES.add("POST", "/stackyard/volumes/{name}/load", audit="volume load")
async def load_volume(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Begin to replace the data of a volume; the data follows in chunks."""
    state = api.store.view()
    name = request.parameter("name")
    node = load_target(state, name, named_node(state, request))
    return await job_begun(api, api.node.leading_part(VolumeControl).load(name, node), [name], node)


@ROUTES.add(
    "POST",
    "/stackyard/volumes/{name}/fill",
    audit=lambda query: NOT_AUDITED if lenient_flag(query, "try") else "volume load",
    tokens="stack",
)
async def fill_volume(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Begin to load a new volume of ``size`` bytes, on a node that suits a ``stack``.

    The body is the deployment that is to follow. The response is empty if the volume exists, and
    with ``try`` it only names the node.
    """
    control = api.node.leading_part(VolumeControl)
    query = request.query
    now = api.clock.now()
    wanted = await request.decoded(decode_deployment, request.version)
    stack = query.get("stack", "")
    is_trial = lenient_flag(query, "try")
    size = read_number("size", query.get("size", "0"), "a number of bytes")
    fill = FirstFill(request.parameter("name"), size, stack, wanted, now, _deploy_token(api))
    if fill.token is not None:
        await check_deployment(api, stack, wanted, fill.token)
    if not is_trial:
        check_lease(Transaction(api.store.view(), now), stack, wanted.lease)
    begun = await control.first_fill(fill, is_trial=is_trial)
    if begun is None:
        return json_response({})
    if not is_trial:
        await record(api, fill.volume, "created", begun.node)
    return json_response({"ID": begun.job_id, "Node": begun.node.shown_name})


@ROUTES.add("POST", "/stackyard/volume-jobs/{id}/data", audit=NOT_AUDITED, tokens="stack")
async def take_data(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Take a chunk of the data for a volume that is loaded."""
    offset = read_number("offset", request.query.get("offset", ""), "a number of bytes")
    control = api.node.leading_part(VolumeControl)
    is_end = lenient_flag(request.query, "end")
    job_id = request.parameter("id")
    data = await request.body(is_json=False)
    await control.write(job_id, offset, data, is_end=is_end, token=_deploy_token(api))
    return empty_response(HTTPStatus.NO_CONTENT)


@ROUTES.add("GET", "/stackyard/volume-jobs/{id}", tokens="stack", dashboard="look", is_plain=True)
async def show_job(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Show how far a job on a volume is; with ``seen``, wait a while for a step after so many."""
    control = api.node.leading_part(VolumeControl)
    job_id = request.parameter("id")
    if "seen" in request.query:
        seen = read_number("seen", request.query["seen"], "a number of steps")
        await control.until_news(job_id, seen, _deploy_token(api))
    return json_response(_job_json(control.job(job_id, _deploy_token(api))))


@ROUTES.add("POST", "/stackyard/volume-jobs/{id}/cancel", audit=NOT_AUDITED, tokens="stack")
async def cancel_job(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Keep a job from replacing or moving data. If it is decided already, say what undoes it."""
    control = api.node.leading_part(VolumeControl)
    job_id = request.parameter("id")
    outcome = control.cancel(job_id, _deploy_token(api))
    shown = _job_json(control.job(job_id))
    return json_response({**shown, "IsDecided": outcome.is_decided, "Undo": outcome.undo})


def _job_json(job: VolumeJob) -> dict[str, Any]:
    return {"Steps": list(job.steps), "Error": job.error, "IsDone": job.is_done}


_STATES = ("paused", "stopped", "running")
_MOST_ID_LETTERS = 64
_DAY_MS = 24 * 3600 * 1000


def _deploy_token(api: RequestContext) -> DeployToken | None:
    """Return the caller's token, if that is limited to some stacks."""
    return api.caller.token if api.is_limited else None


async def check_deployment(
    api: RequestContext, stack: str, wanted: Deployment, token: DeployToken
) -> None:
    """Refuse a fill whose deployment the token may not make, without naming what others have."""
    if not token.covers(stack):
        raise denied(token, f"use stack {stack}")
    now = api.clock.now()

    def attempt(state: ClusterState) -> Outcome:
        outcome = try_deployment(state, now, stack, wanted, api.new_id, token, api.sizes)
        return outcome._replace(tx=None)  # the deployment itself counts toward the write rate

    for (kind, name), refusal in (await api.store.trial(attempt)).refusals.items():
        error = PermissionDenied if refusal.is_denied else FailedPrecondition
        raise error(f"{kind} {name}: {refusal.text}")


def _may_remove(token: DeployToken, name: str, labels: Labels | None) -> bool:
    """Whether a token may remove a volume: only an anonymous one of a stack that it covers.

    ``stack up -V`` needs that.
    """
    return is_anonymous(name, labels) and token.covers(stack_of(labels))


def _path(request: ApiRequest) -> str:
    path = request.query.get("path", "")
    if not path.startswith("/"):
        shown = path[:SHOWN_PATH_LETTERS]
        raise InvalidArgument(f"invalid path {shown!r}: expected an absolute one")
    return path


def _is_mirrored(request: ApiRequest) -> bool:
    return not lenient_flag(request.query, "no-mirror")


async def record(api: RequestContext, name: str, deed: Deed, node: Node | None) -> None:
    """Record a request in the audit log."""
    author = api.author
    action = api.action
    await api.store.update(lambda tx: record_volume(tx, author, action, name, deed=deed, node=node))


async def job_begun(
    api: RequestContext,
    job_id: str,
    names: Iterable[str],
    node: Node | None,
    more: Mapping[str, Any] = {},
) -> web.Response:
    """Record a request that has begun a job on volumes, and return its ID with `more` members."""
    for name in names:
        await record(api, name, "updated", node)
    return json_response({"ID": job_id, **more}, status=HTTPStatus.CREATED)


def named_node(state: ClusterState, request: ApiRequest) -> Node | None:
    """Return the ``node`` of a request, None if it names none."""
    text = request.query.get("node")
    return find_node(state, text) if text else None


def _answer_for_token(
    state: ClusterState, now: Timestamp, listings: Sequence[Listing], token: DeployToken
) -> dict[str, Any]:
    """Return what a deploy token may see of an answer, without the services of others."""
    own_services = {s.spec.name for s in state.services if token.covers(stack_of(s.spec.labels))}
    others = OtherStacks(state, token)

    def is_own(entry: dict[str, Any]) -> bool:
        return others.is_own_volume(entry["Name"])

    answer = _answer(state, now, listings, {}, is_own)
    answer["Volumes"] = [
        _entry_for_token(entry, token, own_services) for entry in answer["Volumes"] if is_own(entry)
    ]
    answer["ProjectPaths"] = {
        stack: records for stack, records in answer["ProjectPaths"].items() if token.covers(stack)
    }
    if paths := [entry for entry in answer.pop("Paths", ()) if token.covers(entry["Stack"])]:
        answer["Paths"] = paths
    return answer


def _entry_for_token(
    entry: dict[str, Any], token: DeployToken, own_services: set[str]
) -> dict[str, Any]:
    """Return the entry of a token's volume without the services and stacks of others."""
    shown = dict(entry)
    stacks = [stack for stack in shown.pop("RestorableBy", ()) if token.covers(stack)]
    shown["Services"] = [name for name in entry["Services"] if name in own_services]
    if not _may_remove(token, entry["Name"], entry.get("Labels")):
        shown["IsProtected"] = True
    if stacks:
        shown["RestorableBy"] = stacks
    return shown


def _answer(
    state: ClusterState,
    now: Timestamp,
    listings: Sequence[Listing],
    sizes: Sizes,
    is_own: Callable[[dict[str, Any]], bool] | None = None,
) -> dict[str, Any]:
    answer: dict[str, Any] = {"Volumes": volumes_json(state, now, sizes)}
    answer["ProjectPaths"] = table_of(state)
    answer["ArchiveFormat"] = 2  # The client of 0.7.0 reads this.
    if paths := list(paths_json(state)):
        answer["Paths"] = paths
    waiting = parts_that_would_wait(state) if is_own is None else ()  # tokens reboot no nodes
    if names := sorted(service.spec.name for service in waiting):
        answer["WaitingParts"] = names
    for listing in listings:
        answer |= listing(state, now, is_own)
    return answer | {"Unreported": sorted(n.shown_name for n in state.nodes if n.volumes is None)}
