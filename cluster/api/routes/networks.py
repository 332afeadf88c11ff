"""Handles requests for networks: those of the cluster and of the local engine share one path."""

import re
from http import HTTPStatus
from urllib.parse import quote

import msgspec
from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.convert import network_members
from cluster.api.convert.networks import network_json, predefined_network_json, status_json
from cluster.api.error_response import (
    empty_response,
    json_response,
    message_response,
    raw_json_response,
)
from cluster.api.filters import Filters
from cluster.api.local_node import not_manager
from cluster.api.passthrough import pass_through
from cluster.api.payloads.decoding import parse_body
from cluster.api.payloads.networks import decode_network_request, decode_network_spec
from cluster.api.query import strict_flag
from cluster.api.request import ApiRequest
from cluster.api.routes.pruning import is_used
from cluster.api.routing import Routes
from cluster.api.worker_networks import (
    find_worker_network,
    is_made_by_cluster,
    networks_of_worker,
    represents_cluster_network,
)
from cluster.commands.lookup import find_network
from cluster.commands.networks import create_network, remove_network
from cluster.errors import AlreadyExists, InvalidArgument, NotFound, PermissionDenied
from cluster.model.ids import NetworkId
from cluster.model.networks.network import Network
from cluster.model.networks.network_view import NETWORK_OPTION
from cluster.runtime.computation import compute
from cluster.store.encryption import encryption_warnings
from cluster.store.state import ClusterState
from stack.engine_api.well_known import PREDEFINED_NETWORKS

ROUTES = Routes()

_FILTERS = ("dangling", "driver", "id", "label", "name", "scope", "type")
_ENGINE_ID = re.compile(r"[0-9a-f]{64}")
_ON_WORKER = (
    "Cannot create a multi-host network from a worker node. "
    "Please create the network from a manager node."
)


@ROUTES.add("GET", "/networks/?", owner="both", tokens="stack", dashboard="look")
async def list_networks(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """List the networks of both kinds that match the filters."""
    state = api.state_or_none()
    known = _own_networks(api) if state is None else state.networks
    if state is None and not known:
        return await _show_local(api, request)
    filters = Filters.parse(request.query.get("filters"), _FILTERS)
    fitting = (n for n in known if _fits(state, n, filters))
    clusters = [network_json(network, request.version) for network in fitting]
    if api.is_limited:
        return json_response(clusters)
    answer = await api.engine.request("GET", await api.engine.path_for(request.http.raw_path))
    if answer.status != HTTPStatus.OK:
        reason = answer.json().get("message", "the local engine refused")
        return message_response(answer.status, str(reason))
    return json_response(clusters + [n for n in answer.json() if not is_made_by_cluster(n)])


@ROUTES.add("GET", "/networks/{id}", owner="both", tokens="stack", dashboard="look")
async def inspect_network(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Show one network; the parameter ``scope`` selects the kind."""
    state = api.state_or_none()
    text = request.parameter("id")
    scope = request.query.get("scope", "")
    if state is None and scope != "local":
        own = find_worker_network(_own_networks(api), text)
        if own is not None:
            found = await _local_members(api, own)
            return json_response(network_json(own, request.version) | {"Containers": found or None})
    if state is None or scope == "local":
        _check_engine_is_visible(api, text)
        return await _show_local(api, request)
    network = _cluster_network(state, text) or await _represented_network(api, state, text)
    if network is not None:
        shown = network_json(network, request.version)
        shown |= status_json(network, state, request.version)
        node_id = api.node.info().node_id
        shown["Containers"] = network_members.containers_json(network, state, node_id) or None
        if network_members.is_in(network, node_id, state):
            shown["Peers"] = network_members.peers_json(network, state)
        if strict_flag(request.query, "verbose"):
            shown |= network_members.verbose_network_json(network, state)
        return json_response(shown)
    if scope == "swarm":
        if text in PREDEFINED_NETWORKS:
            return json_response(
                predefined_network_json(text, PREDEFINED_NETWORKS[text], request.version)
            )
        raise NotFound(f"network {text} not found")
    _check_engine_is_visible(api, text)
    return await _show_local(api, request)


async def _local_members(api: RequestContext, network: Network) -> dict[str, object]:
    """Return this node's containers in a network, which may have several parts on the engine."""
    listed = await api.engine.request("GET", "/networks")
    members: dict[str, object] = {}
    for part in listed.json() if listed.status == HTTPStatus.OK else ():
        if represents_cluster_network(part) and part["Options"][NETWORK_OPTION] == network.id:
            answer = await api.engine.request("GET", f"/networks/{quote(part['Name'], safe='')}")
            if answer.status == HTTPStatus.OK:
                members |= answer.json().get("Containers") or {}
    if network.spec.ingress:
        members |= await _linked_members(api)
    return members


async def _linked_members(api: RequestContext) -> dict[str, object]:
    """Return this node's containers whose ingress address the router of another network holds."""
    listed = await api.engine.request("GET", "/containers/json")
    members: dict[str, object] = {}
    for container in listed.json() if listed.status == HTTPStatus.OK else ():
        answer = await api.engine.request("GET", f"/containers/{container['Id']}/json")
        if answer.status == HTTPStatus.OK:
            members |= network_members.linked_container_json(answer.json())
    return members


async def _represented_network(
    api: RequestContext, state: ClusterState, text: str
) -> Network | None:
    """Return the cluster network whose local part has this ID in the node's engine.

    In Docker Swarm both IDs are the same, and proxies find their own networks by that.
    """
    if api.is_limited or not _ENGINE_ID.fullmatch(text):
        return None
    answer = await api.engine.request("GET", f"/networks/{text}")
    if answer.status != HTTPStatus.OK or not represents_cluster_network(answer.json()):
        return None
    return state.network(answer.json()["Options"][NETWORK_OPTION])


async def _show_local(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Show a network of the engine; only a whole response can be redacted."""
    if api.caller.sees_values:
        return await pass_through(api.engine, request)
    answer = await api.engine.request("GET", await api.engine.path_for(request.http.raw_path))
    return raw_json_response(answer.body, status=answer.status)


@ROUTES.add("POST", "/networks/create", owner="both", audit="network create", tokens="stack")
async def make_network(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Create a network in the cluster or on the local engine."""
    tree = await request.decoded(parse_body)
    wanted = await compute(lambda: decode_network_request(tree))
    if not wanted.is_for_cluster:
        _check_engine_is_visible(api, wanted.name)
        state = api.state_or_none()
        if state is not None and state.network_by_name(wanted.name) is not None:
            raise AlreadyExists(f"network with name {wanted.name} already exists")
        return await pass_through(api.engine, request)
    if wanted.config_only or wanted.config_from is not None:
        raise InvalidArgument("ConfigOnly: a configuration-only network is local to a node")
    if not api.node.info().control_available:
        if api.node.info().local_state == "active":
            raise PermissionDenied(_ON_WORKER)
        raise not_manager(api.node.info())
    spec = await compute(lambda: decode_network_spec(tree))
    api.check_own("network", spec.name, spec.labels)
    if await is_local_name(api, spec.name):
        raise AlreadyExists(f"network with name {spec.name} already exists")
    network_id = NetworkId(api.new_id())
    await api.leased_store(request).update(lambda tx: create_network(tx, spec, network_id))
    made = filter(None, [api.state.network(network_id)])
    warning = "; ".join(encryption_warnings(made, api.state))
    return json_response({"Id": network_id, "Warning": warning}, status=HTTPStatus.CREATED)


@ROUTES.add("DELETE", "/networks/{id}", owner="both", audit="network rm", tokens="stack")
async def delete_network(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Remove a network of either kind."""
    state = api.state_or_none()
    text = request.parameter("id")
    if state is None and find_worker_network(_own_networks(api), text) is not None:
        raise not_manager(api.node.info())
    if state is None or _cluster_network(state, text) is None:
        _check_engine_is_visible(api, text)
        return await pass_through(api.engine, request)
    await api.leased_store(request).update(lambda tx: remove_network(tx, text))
    return empty_response(HTTPStatus.NO_CONTENT)


def _check_engine_is_visible(api: RequestContext, name: str) -> None:
    """Hide the engine's own networks from callers with a deploy token."""
    if api.is_limited:
        raise NotFound(f"network {name} not found")


def _own_networks(api: RequestContext) -> tuple[Network, ...]:
    """Return the cluster's networks that this worker is in; deploy tokens see none."""
    if api.is_limited or api.node.info().local_state != "active":
        return ()
    return networks_of_worker(api.node.network_view())


def _cluster_network(state: ClusterState, text: str) -> Network | None:
    """Return the matching network of the cluster, None if it can only be a local one."""
    try:
        return find_network(state, text)
    except NotFound:
        return None


def _fits(state: ClusterState | None, network: Network, filters: Filters) -> bool:
    dangling = filters.flag("dangling")
    used = state is None or is_used(state, network)  # a worker only knows networks that it is in
    if dangling is not None and dangling == used:
        return False
    return (
        filters.one_is("driver", network.spec.driver)
        and filters.one_is_part_of("id", network.id)
        and filters.labels_fit("label", network.spec.labels)
        and filters.one_is_part_of("name", network.spec.name)
        and filters.one_is("scope", "swarm", "global")
        and filters.one_is("type", "custom")
    )


async def is_local_name(api: RequestContext, name: str) -> bool:
    """Whether the local engine has a network of that name."""
    filters = quote(msgspec.json.encode({"name": [name]}).decode())
    answer = await api.engine.request("GET", f"/networks?filters={filters}")
    return answer.status == HTTPStatus.OK and any(
        n.get("Name") == name and not is_made_by_cluster(n) for n in answer.json()
    )
