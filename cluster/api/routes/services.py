"""Handles requests for services."""

from collections.abc import Callable, Mapping
from http import HTTPStatus

import msgspec
from aiohttp import web
from msgspec.structs import replace

from cluster.api.context import RequestContext
from cluster.api.convert.conditions import condition_json
from cluster.api.convert.services import down_nodes, service_json, service_status_json
from cluster.api.error_response import empty_response, json_response, raw_json_response
from cluster.api.filters import Filters
from cluster.api.json_cache import json_list, with_members
from cluster.api.log_stream import stream_logs
from cluster.api.payloads.services import decode_login, decode_service_spec, without_newer_members
from cluster.api.payloads.swap import SWAP_SINCE
from cluster.api.query import object_version, read_number, strict_flag, wants_rollback
from cluster.api.request import ApiRequest
from cluster.api.routing import Routes, computed
from cluster.commands import services
from cluster.commands.deployments.previews import check_not_from_stack_file, expiry_warnings
from cluster.commands.deployments.rollouts import watch_update
from cluster.commands.images.database_images import with_kept_image
from cluster.commands.images.image_scope import pinned
from cluster.commands.lookup import find_service
from cluster.commands.path_choice import Reports, choose_nodes, with_new_paths
from cluster.commands.service_validation import validate_service_spec
from cluster.conditions.condition import condition_of
from cluster.engine.api_version import ApiVersion
from cluster.errors import InvalidArgument
from cluster.model.messages.logs import LogSelection
from cluster.model.messages.node_paths import PathsOrder
from cluster.model.services.service import Service, ServiceSpec
from cluster.model.spec_struct import kept
from cluster.model.units import SECOND_NS
from cluster.store.service_domains import domains_of
from cluster.store.transaction import Transaction
from stack.engine_api.rollout_rules import LONGEST_ROLLOUT_S
from stack.engine_api.well_known import IMAGE_LABEL, REGISTRY_AUTH_HEADER

ROUTES = Routes()

_FILTERS = ("id", "name", "label", "mode", "runtime")
_MODES = ("replicated", "global", "replicated-job", "global-job")
_STATUS_SINCE = ApiVersion(1, 41)
_DOCKER_CLIENT = "Docker-Client/"


@ROUTES.add("GET", "/services", tokens="stack", dashboard="look", is_plain=True)
@computed
def list_services(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """List the services that match the filters, with counts and conditions if requested."""
    state = api.state
    filters = Filters.parse(request.query.get("filters"), _FILTERS)
    filters.check("mode", _MODES, ", ".join(_MODES))
    shows_status = strict_flag(request.query, "status") and request.version >= _STATUS_SINCE
    shows_conditions = strict_flag(request.query, "conditions")
    down = down_nodes(state)
    shown = []
    for service in state.services:
        if not _fits(service, filters):
            continue
        encoded = _encoded(api, request, service)
        if shows_status:
            counts = service_status_json(service, state, down, api.clock.now())
            encoded = with_members(encoded, {"ServiceStatus": msgspec.json.encode(counts)})
            answered = [one.address for one in domains_of(state, service) if one.has_answered]
            if answered:
                encoded = with_members(encoded, {"AnsweredDomains": msgspec.json.encode(answered)})
        if shows_conditions:
            condition = condition_json(state, condition_of(state, service, api.clock.now()))
            encoded = with_members(encoded, {"Condition": msgspec.json.encode(condition)})
        shown.append(encoded)
    return raw_json_response(json_list(shown))


@ROUTES.add("GET", "/services/{id}", tokens="stack", dashboard="look", is_plain=True)
@computed
def inspect_service(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Show one service, with the defaults of missing settings if requested."""
    insert_defaults = strict_flag(request.query, "insertDefaults")
    service = find_service(api.state, request.parameter("id"))
    return raw_json_response(_encoded(api, request, service, insert_defaults=insert_defaults))


@ROUTES.add("POST", "/services/create", audit="service create", tokens="stack")
async def make_service(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Create a service."""
    store = api.leased_store(request)
    spec = await _requested_spec(request)
    api.check_own("service", spec.name, spec.labels)
    auth = _credentials(request).given
    named = api.node.manager().pushed_images
    reports = await _reports_of_new_paths(api, spec)
    is_of_file = _is_of_docker_stack_deploy(request, spec)

    def create(tx: Transaction) -> services.Accepted:
        check_not_from_stack_file(tx.state, spec)
        wanted = pinned(tx.state, named, spec, api.caller.token)
        wanted, notes = with_kept_image(tx.state, named, wanted) if is_of_file else (wanted, ())
        accepted = services.create_service(tx, wanted, api.new_id, auth)
        choose_nodes(tx, [find_service(tx.state, accepted.service_id).spec.name], reports)
        return replace(accepted, warnings=(*accepted.warnings, *notes))

    accepted = await store.update(create)
    return json_response(
        kept(ID=accepted.service_id, Warnings=accepted.warnings), status=HTTPStatus.CREATED
    )


def _update_action(query: Mapping[str, str]) -> str:
    return "service rollback" if query.get("rollback") == "previous" else "service update"


@ROUTES.add("POST", "/services/{id}/update", audit=_update_action, tokens="stack", dashboard="act")
async def change_service(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Update a service's spec, or restore the previous one.

    With ``timeout`` in seconds, the leader watches the update if it may have to undo it then.
    """
    store = api.leased_store(request)
    version = object_version(request.query, "service")
    change = await _requested_change(api, request, version)
    text = request.query.get("timeout", "0")
    timeout_s = read_number("timeout", text, "seconds", high=LONGEST_ROLLOUT_S)

    def change_and_watch(tx: Transaction) -> services.Accepted:
        accepted = change(tx)
        if timeout_s:
            watch_update(tx, find_service(tx.state, accepted.service_id), timeout_s * SECOND_NS)
        return accepted

    accepted = await store.update(change_and_watch)
    return json_response({"Warnings": accepted.warnings or None})


@ROUTES.add("DELETE", "/services/{id}", audit="service rm", tokens="stack")
async def delete_service(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Remove a service and its tasks."""
    service_text = request.parameter("id")
    await api.leased_store(request).update(lambda tx: services.remove_service(tx, service_text))
    return empty_response()


@ROUTES.add("GET", "/services/{id}/logs", tokens="stack", dashboard="look", is_plain=True)
async def service_logs(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Stream the logs of a service's tasks from all nodes."""
    service = find_service(api.state, request.parameter("id"))
    selection = LogSelection(service_id=service.id)
    return await stream_logs(api, request, selection, service.spec.task_template)


def _encoded(
    api: RequestContext, request: ApiRequest, service: Service, *, insert_defaults: bool = False
) -> bytes:
    swap = request.version >= SWAP_SINCE
    return api.encode(
        service,
        lambda: (
            service_json(service, api.state, insert_defaults=insert_defaults, with_swap=swap)
            | api.node.extensions.members_of(service)
        ),
        variant=f"defaults={insert_defaults} swap={swap}",
    )


def _fits(service: Service, filters: Filters) -> bool:
    return (
        filters.one_starts("id", service.id)
        and filters.one_starts("name", service.spec.name)
        and filters.labels_fit("label", service.spec.labels)
        and filters.one_is("mode", service.spec.mode_name)
        and filters.one_is("runtime", "container")
    )


async def _requested_change(
    api: RequestContext, request: ApiRequest, version: int
) -> Callable[[Transaction], services.Accepted]:
    service_text = request.parameter("id")
    rolls_back = wants_rollback(request.query)
    if api.caller.is_dashboard and not rolls_back:
        # The dashboard sees placeholders instead of values, and would store these.
        raise InvalidArgument(
            "the dashboard does not see whole specs: use /stackyard/services/ID/scale, restart or "
            "redeploy"
        )
    auth_from = request.query.get("registryAuthFrom", "")
    if auth_from not in {"", "spec", "previous-spec"}:
        raise InvalidArgument(
            f"unsupported registryAuthFrom value {auth_from}; expected spec or previous-spec"
        )
    if rolls_back:
        return lambda tx: services.roll_back_service(tx, service_text, version)
    spec = await _requested_spec(request)
    credentials = _credentials(request, from_previous_spec=auth_from == "previous-spec")
    named = api.node.manager().pushed_images
    reports = await _reports_of_new_paths(api, spec)
    is_of_file = _is_of_docker_stack_deploy(request, spec)

    def change(tx: Transaction) -> services.Accepted:
        former = find_service(tx.state, service_text).spec
        # An update that changes nothing is a redeployment, so the tag is resolved anew.
        is_same = validate_service_spec(tx.state, spec, former) == former
        token = api.caller.token
        wanted = pinned(tx.state, named, spec, token, None if is_same else former)
        wanted, notes = with_kept_image(tx.state, named, wanted) if is_of_file else (wanted, ())
        accepted = services.update_service(tx, service_text, version, wanted, credentials)
        choose_nodes(tx, [former.name], reports)
        warnings = expiry_warnings(tx.state, former, find_service(tx.state, service_text).spec)
        return replace(accepted, warnings=(*accepted.warnings, *warnings, *notes))

    return change


def _is_of_docker_stack_deploy(request: ApiRequest, spec: ServiceSpec) -> bool:
    """Whether Docker's client has made a spec from a stack's file.

    For ``docker service update`` it sends back the spec that it has read, which names a runtime.
    """
    is_of_docker = request.http.headers.get("User-Agent", "").startswith(_DOCKER_CLIENT)
    return is_of_docker and IMAGE_LABEL in spec.labels and not spec.task_template.runtime


async def _reports_of_new_paths(api: RequestContext, spec: ServiceSpec) -> Reports:
    """Ask the nodes whether they have files at the paths that a spec begins to write to."""
    state = api.node.store().view()
    order = with_new_paths(PathsOrder(), state, [spec])
    return await api.node.manager().find_paths(state.nodes, order, api.caller.token)


async def _requested_spec(request: ApiRequest) -> ServiceSpec:
    spec = await request.decoded(decode_service_spec, request.version)
    return without_newer_members(spec, request.members_version)


def _credentials(request: ApiRequest, *, from_previous_spec: bool = False) -> services.Credentials:
    """Return a request's registry credentials; an empty object removes those of the service."""
    encoded = request.http.headers.get(REGISTRY_AUTH_HEADER, "")
    if not encoded:
        return services.Credentials(from_previous_spec=from_previous_spec)
    return services.Credentials(given=decode_login(encoded), is_given=True)
