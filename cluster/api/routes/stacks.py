"""Handles requests for stacks, an extension of the API (docs/design/stacks.md)."""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from http import HTTPStatus
from typing import Any, Final

import msgspec
from aiohttp import web
from msgspec.structs import replace

from cluster.api.context import RequestContext
from cluster.api.convert import stacks
from cluster.api.convert.hidden_digests import shown_files_json
from cluster.api.convert.objects import rfc3339
from cluster.api.error_response import empty_response, json_response, raw_json_response
from cluster.api.guarded_store import GuardedStore
from cluster.api.log_stream import stream_logs
from cluster.api.payloads.decoding import decode_body
from cluster.api.payloads.services import decode_login
from cluster.api.payloads.stacks import LeaseRequest, RollbackRequest, decode_deployment
from cluster.api.query import read_number, strict_flag
from cluster.api.request import ApiRequest
from cluster.api.routes.networks import is_local_name
from cluster.api.routing import NOT_AUDITED, Routes, computed
from cluster.commands.access.preview_tokens import narrowed
from cluster.commands.deployments.leases import (
    break_lease,
    release_lease,
    respond_once,
    stored_response,
    take_lease,
)
from cluster.commands.deployments.rollbacks import (
    find_revision,
    known_revisions,
    renew_logins,
    roll_back_stack,
)
from cluster.commands.deployments.stack_removal import Removal, remove_from_stack
from cluster.commands.deployments.stack_trial import Outcome, Refusal, try_deployment
from cluster.commands.deployments.stacks import Deployed, Deployment, Watch, deploy_stack
from cluster.commands.deployments.way_back import way_back
from cluster.commands.images.image_scope import pinned
from cluster.commands.lookup import find_each, find_network, find_service
from cluster.commands.node_needs import Lack, NodeNeeds, paths_to_find, record_paths
from cluster.commands.path_choice import choose_nodes, with_new_paths
from cluster.commands.stack_revisions import has_services, services_of_stack
from cluster.errors import (
    AlreadyExists,
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    Unaccepted,
)
from cluster.locality.mount_conflicts import other_writers
from cluster.model.ids import ServiceId
from cluster.model.messages.logs import LogSelection
from cluster.model.messages.node_paths import PathsOrder
from cluster.model.networks.network import NetworkSpec
from cluster.model.services.service import ServiceSpec, TaskSpec
from cluster.model.stack import StackRevision, stack_of
from cluster.runtime.computation import compute
from cluster.store.previews import previews_in
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.losses import Loss
from stack.engine_api.well_known import taken_by_local_network

ROUTES = Routes()

_MAX_REQUEST_ID_LENGTH: Final = 64
"""The ID is stored with the lease."""


@ROUTES.add("GET", "/stacks", tokens="stack", dashboard="look")
@computed
def list_stacks(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """List all stacks, also those that other clients deployed, and previews without services."""
    state = api.state
    now = api.clock.now()
    services: dict[str, list[str]] = {stack.name: [] for stack, _ in previews_in(state)}
    for service in state.services:
        if name := stack_of(service.spec.labels):
            services.setdefault(name, []).append(service.spec.name)
    return json_response([stacks.stack_json(state, n, services[n], now) for n in sorted(services)])


@ROUTES.add("GET", "/stacks/{name}", tokens="stack", dashboard="look")
async def inspect_stack(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Show one stack, or with ``try`` only what the caller needs to know before a deployment.

    With ``images`` it shows only the images of the stack's databases, those with which its removed
    services have left their data, and those of its services with a profile. ``data-from``
    adds the databases that a preview copies from that stack.
    """
    state = api.state
    name = request.parameter("name")
    if strict_flag(request.query, "images"):
        token = api.caller.token
        whole = api.node.replica().view()  # a deploy token's part of the state has no volumes
        is_visible = token is None or token.is_read_only or narrowed(token, whole).covers(name)
        shown = stacks.images_json(whole if is_visible else state, name)
        source = request.query.get("data-from", "")
        if source and (token is None or token.may_copy(source)):
            shown["Databases"] += stacks.copied_databases_json(whole, source, name)
        return json_response(shown)
    if strict_flag(request.query, "try"):
        abilities: dict[str, int] = {"CanTry": api.caller.sees_values}
        abilities |= {"CanTakeFiles": True, "CanPreview": True}  # The client of 0.7.0 reads this.
        token = api.caller.token
        if token is not None and token.previews is not None:
            abilities["DefaultMemory"] = token.previews.default_memory_bytes
        return json_response(abilities)
    services = [service.spec.name for service in services_of_stack(state, name)]
    if not services and state.stack_by_name(name) is None:
        raise NotFound(f"stack {name} not found")
    shown = stacks.stack_json(state, name, services, api.clock.now())
    way = way_back(state, name)
    if any(way):
        shown["WayBack"] = {"Revision": way.revision, "Services": way.services}
    return json_response(shown | stacks.inputs_json(state, name))


@ROUTES.add("GET", "/stacks/{name}/logs", tokens="stack", dashboard="look", is_plain=True)
async def stack_logs(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Stream the logs of a stack's services, in frames also where they have a terminal.

    ``services`` may choose some of them by their IDs.
    """
    name = request.parameter("name")
    if not has_services(api.state, name):
        raise NotFound(f"stack {name} not found")
    chosen = frozenset(filter(None, request.query.get("services", "").split(",")))
    selection = LogSelection(stack=name, chosen_services=chosen)
    return await stream_logs(api, request, selection, TaskSpec())


@ROUTES.add("GET", "/stacks/{name}/revisions", tokens="stack", dashboard="look")
@computed
def stack_history(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """List the kept revisions of a stack, also of a removed one, the newest first."""
    state = api.state
    name = request.parameter("name")
    revisions = known_revisions(state, name)
    if not revisions and not has_services(state, name):
        raise NotFound(f"stack {name} not found")
    whole = api.node.replica().view()  # a deploy token's part of the state has no pins of backups
    return json_response(
        [
            stacks.revision_json(state, one)
            | stacks.backups_json(whole, one)
            | _for_caller(api, one)
            for one in reversed(revisions)
        ]
    )


@ROUTES.add("GET", "/stacks/{name}/revisions/{number}", tokens="stack", dashboard="look")
@computed
def inspect_revision(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Show a revision with the specs of its services.

    With ``present``, it is compared with the stack's present services, whose specs are shown too.
    """
    state = api.state
    number = read_number("revision", request.parameter("number"), "a number from 1", low=1)
    revision = find_revision(state, request.parameter("name"), number)
    is_compared = strict_flag(request.query, "present")
    shown = stacks.compared_with_present if is_compared else stacks.full_revision_json
    return json_response(shown(state, revision) | _for_caller(api, revision))


def _for_caller(api: RequestContext, revision: StackRevision) -> dict[str, Any]:
    """Return the members of a revision that differ for a caller who may see no values."""
    return {} if api.caller.sees_values else shown_files_json(api.state, revision)


@ROUTES.add("POST", "/stacks/{name}/deploy", audit="stack deploy", tokens="stack")
async def make_revision(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Deploy a stack: create and update its objects in one transaction."""
    store = api.store
    name = request.parameter("name")
    wanted = await request.decoded(decode_deployment, request.version)
    wanted = replace(wanted, author=_author(api, wanted.author))
    # The checks below would refuse a repeated request for what it has created or removed.
    response = stored_response(api.node.store().view(), name, wanted.lease, _request_id(request))
    if response:
        return raw_json_response(response.encode())
    for secret in wanted.secrets:
        api.check_own("secret", secret.name, secret.labels)
    for config in wanted.configs:
        api.check_own("config", config.name, config.labels)
    for network in wanted.networks:
        await check_network(api, network)
    _check_named(api, wanted)
    specs = [one.spec for one in wanted.services]
    state = api.node.store().view()
    order = with_new_paths(PathsOrder(paths=paths_to_find(state, specs)), state, specs)
    reports = await api.node.manager().find_paths(state.nodes, order, api.caller.token)

    def deploy(tx: Transaction) -> Deployed:
        deployed = deploy_stack(tx, name, _with_pushed_images(api, tx.state, wanted), api.new_id)
        record_paths(tx, (spec.name for spec in specs), order.paths, reports)
        choose_nodes(tx, (spec.name for spec in specs), reports)
        return deployed

    return await _update_once(store, request, wanted.lease, deploy)


@ROUTES.add("POST", "/stacks/{name}/try", audit=NOT_AUDITED, tokens="stack")
async def try_revision(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """List what a deployment with this body would be refused for; nothing is changed.

    With ``nodes`` it also lists the paths and devices that the nodes lack for its services.
    With ``images`` the body has the final images and logins, and a deploy token gets the error of
    the deployment if it may not run them.
    """
    store = api.store
    name = request.parameter("name")
    token = api.caller.token
    wanted = await request.decoded(decode_deployment, request.version)
    refusals = {}
    holders: dict[str, Sequence[str]] = {}  # the local network or the containers that cause a text
    for network in wanted.networks:
        try:
            await check_network(api, network)
        except (AlreadyExists, PermissionDenied) as error:
            is_denied = isinstance(error, PermissionDenied)
            refusals["network", network.name] = Refusal("Name", str(error), is_denied)
            if not is_denied:
                holders[str(error)] = [network.name]
    await api.node.ensure_current()
    _check_named(api, wanted)
    state = api.node.store().view()

    def attempt(found: ClusterState) -> Outcome:
        found = replace(found, admission=api.node.extensions.admission)
        sent = _with_pushed_images(api, found, wanted)
        return try_deployment(found, api.clock.now(), name, sent, api.new_id, token, api.sizes)

    outcome = await store.trial(attempt, checks_images=strict_flag(request.query, "images"))
    refusals = {**outcome.refusals, **refusals}
    if denied := next((one for one in refusals.values() if one.is_denied), None):
        await api.record_refusal(denied.text)
    shown: list[dict[str, object]] = [
        {"Kind": kind, "Name": called, "Member": refusal.member, "Message": refusal.text}
        for (kind, called), refusal in refusals.items()
    ]
    losses = api.consent.unaccepted(outcome.losses)
    shown += (_loss_json(name, loss) for loss in losses)
    refused = {loss.text for loss in losses}
    for service in wanted.services:
        for _, volume, text, _ in other_writers(state, service.spec):
            if any(text in warning for warning in outcome.warnings):  # a token may not get it
                holders[text] = volume.writers
    answer: dict[str, object] = {
        "Refusals": shown,
        "Holders": holders,
        "Warnings": [text for text in outcome.warnings if text not in refused],
        "DataWarnings": [],  # The client of 0.7.0 reads this.
    }
    if outcome.tx is not None and strict_flag(request.query, "nodes"):
        names = (one.spec.name for one in wanted.services)
        needs = NodeNeeds(state, outcome.tx.state, names, api.clock.now())
        order = PathsOrder(paths=needs.paths)
        reports = await api.node.manager().find_paths(needs.nodes.values(), order, token)
        lacks = await asyncio.to_thread(list, needs.lacks(reports))  # long with many nodes
        answer["Lacks"] = [_lack_json(lack) for lack in lacks]
        specs = [one.spec for one in wanted.services]
        shown += await _refusals_for_paths(api, state, outcome.tx.state, specs)
    return json_response(answer)


async def _refusals_for_paths(
    api: RequestContext, before: ClusterState, state: ClusterState, specs: list[ServiceSpec]
) -> list[dict[str, object]]:
    """Return the refusal of a service whose new paths have files on several nodes, if any."""
    order = with_new_paths(PathsOrder(), before, specs)
    reports = await api.node.manager().find_paths(state.nodes, order, api.caller.token)
    tx = Transaction(state, api.clock.now())
    try:
        await compute(lambda: choose_nodes(tx, (spec.name for spec in specs), reports))
    except FailedPrecondition as error:
        kind, name = error.subject or ("service", "")
        return [{"Kind": kind, "Name": name, "Member": "", "Message": str(error)}]
    return []


def _loss_json(stack: str, loss: Loss) -> dict[str, object]:
    """Return a loss as a refusal of the whole stack."""
    message = str(Unaccepted([loss]))
    return {
        "Kind": "stack",
        "Name": stack,
        "Member": "",
        "Message": message,
        "Loss": loss.as_json(),
    }


def _lack_json(lack: Lack) -> dict[str, str]:
    return {
        "Name": lack.service,
        "Member": lack.member,
        "Message": lack.text,
        "Failure": lack.failure,
        "Path": lack.path,
    }


async def check_network(api: RequestContext, network: NetworkSpec) -> None:
    """Refuse a new network that is not the caller's, or whose name the leader's engine has."""
    api.check_own("network", network.name, network.labels)
    if await is_local_name(api, network.name):
        raise AlreadyExists(taken_by_local_network(network.name, "the leader"))


def _with_pushed_images(api: RequestContext, state: ClusterState, wanted: Deployment) -> Deployment:
    named = api.node.manager().pushed_images
    services = []
    for one in wanted.services:
        former = state.service(ServiceId(one.service_id))
        before = former.spec if former is not None else None
        services.append(replace(one, spec=pinned(state, named, one.spec, api.caller.token, before)))
    return replace(wanted, services=tuple(services))


def _check_named(api: RequestContext, wanted: Deployment) -> None:
    """Check that the caller's token may use and remove the objects that a deployment names.

    The leader removes some of them only later. The error does not reveal whether an object of
    another stack exists.
    """
    for service in wanted.services:
        if service.service_id:
            find_service(api.state, service.service_id)
    watch = wanted.watch or Watch()
    for place, texts in (
        ("Remove", wanted.giving_way),
        ("Outgoing", wanted.outgoing),
        ("Atomic.PruneServices", watch.prune_services),
    ):
        for found in find_each(find_service, api.state, texts, place):
            api.check_own("service", found.spec.name, found.spec.labels)
    for network in find_each(find_network, api.state, watch.prune_networks, "Atomic.PruneNetworks"):
        api.check_own("network", network.spec.name, network.spec.labels)


@ROUTES.add(
    "POST", "/stacks/{name}/rollback", audit="stack rollback", tokens="stack", dashboard="act"
)
async def return_to_revision(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Roll a stack back to a revision in one transaction."""
    store = api.store
    name = request.parameter("name")
    wanted = await request.decoded(decode_body, RollbackRequest)
    return await _update_once(store, request, wanted.lease, rollback_work(api, name, wanted))


def rollback_work(
    api: RequestContext, name: str, wanted: RollbackRequest
) -> Callable[[Transaction], Deployed]:
    """Return the change that a request for a rollback stands for."""
    logins = {image: decode_login(text) for image, text in wanted.registry_auth.items()}

    def roll_back(tx: Transaction) -> Deployed:
        by = _author(api, wanted.author)
        done = roll_back_stack(tx, name, wanted.revision, api.new_id, author=by, lease=wanted.lease)
        renew_logins(tx, name, logins)
        return done

    return roll_back


def _removal_action(query: Mapping[str, str]) -> str:
    return "stack prune" if query.get("prune") == "true" else "stack rm"


@ROUTES.add("POST", "/stacks/{name}/remove", audit=_removal_action, tokens="stack")
async def remove_objects(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Remove objects of a stack in one transaction."""
    store = api.leased_store(request)
    name = request.parameter("name")
    wanted = await request.decoded(decode_body, Removal)
    await store.update(lambda tx: remove_from_stack(tx, name, wanted))
    return empty_response(HTTPStatus.NO_CONTENT)


@ROUTES.add("POST", "/stacks/{name}/lease", audit=NOT_AUDITED, tokens="stack")
async def reserve_stack(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Acquire a stack's lease, or renew it."""
    store = api.store
    name = request.parameter("name")
    wanted = await request.decoded(decode_body, LeaseRequest)
    lease = await store.update(
        lambda tx: take_lease(
            tx,
            name,
            holder=_author(api, wanted.holder),
            token=wanted.token,
            seconds=wanted.seconds,
            new_id=api.new_id,
        )
    )
    # The client of 0.7.0 reads this.
    abilities = {"CanRemove": True, "CanHandOver": True, "CanKeepWritersApart": True}
    granted = {"Token": lease.token, "Until": rfc3339(lease.until), "CanRepeat": True}
    return json_response(granted | abilities)


@ROUTES.add("DELETE", "/stacks/{name}/lease", audit="stack unlock", tokens="stack")
async def release_stack(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Release a stack's lease, or with ``force`` break that of another client."""
    store = api.store
    name = request.parameter("name")
    token = request.query.get("token", "")
    if strict_flag(request.query, "force"):
        await store.update(lambda tx: break_lease(tx, name, api.caller.name))
    else:
        await store.update(lambda tx: release_lease(tx, name, token))
    return empty_response(HTTPStatus.NO_CONTENT)


def _author(api: RequestContext, given: str) -> str:
    """Return the author of a deployment: the name of a token, otherwise what the client says."""
    return api.caller.name if api.caller.credential is not None else given


async def _update_once(
    store: GuardedStore, request: ApiRequest, lease: str, work: Callable[[Transaction], Deployed]
) -> web.Response:
    """Deploy or roll back, unless the client repeats a request that has taken effect."""
    name = request.parameter("name")
    request_id = _request_id(request)

    def respond(tx: Transaction) -> str:
        return respond_once(tx, name, lease, request_id, lambda: _deployed_json(work(tx)))

    return raw_json_response((await store.update(respond)).encode())


def _request_id(request: ApiRequest) -> str:
    request_id = request.query.get("request", "")
    if len(request_id) > _MAX_REQUEST_ID_LENGTH:
        raise InvalidArgument(f"request: it may have {_MAX_REQUEST_ID_LENGTH} characters at most")
    return request_id


def _deployed_json(deployed: Deployed) -> str:
    shown = {
        "Services": list(deployed.service_ids),
        "Revision": deployed.revision,
        "FormerRevision": deployed.former_revision,
        "IsWatched": deployed.is_watched,
        "Warnings": list(deployed.warnings),
    }
    return msgspec.json.encode(shown).decode()
