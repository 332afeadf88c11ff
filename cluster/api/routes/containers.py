"""Handles requests for plain containers (``docker run``) that may join networks of the cluster.

The local engine creates and connects the containers. For a network of the cluster the node first
gets an address there (`NetworkAttachments.attach`), which the engine's request then carries. This
reserved address is called the container's place in the network. A place must be confirmed once the
container has it, or else released.
"""

import contextlib
from collections.abc import Iterable
from http import HTTPStatus
from urllib.parse import quote

import msgspec
from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.error_response import JSON
from cluster.api.passthrough import pass_through
from cluster.api.request import ApiRequest
from cluster.api.routes.networks import is_local_name
from cluster.api.routing import NOT_AUDITED, Routes
from cluster.api.worker_networks import find_worker_network, networks_of_worker
from cluster.commands.lookup import find_network
from cluster.engine.api_version import ApiVersion
from cluster.engine.client import EngineResponse
from cluster.errors import ClusterError, FailedPrecondition, NotFound
from cluster.model.networks.attachment import PlainAttachment
from cluster.model.networks.dns_search import with_search_domain
from cluster.model.networks.ipv6_endpoint import ipv6_options, resolver_address
from cluster.model.networks.network_view import ADDRESS_OPTION, ATTACHMENT_OPTION, OWN_OPTIONS
from cluster.model.spec_struct import Json
from cluster.system.engine_files import read_engine_resolver
from stack.engine_api.well_known import PREDEFINED_NETWORKS

ROUTES = Routes()

CREATE_TIMEOUT_S = 300.0
"""Long: an engine may copy the files of a large image into volumes."""


class _Address(msgspec.Struct, rename="pascal"):
    ipv4: str | None = msgspec.field(default=None, name="IPv4Address")


class _Endpoint(msgspec.Struct, rename="pascal"):
    ipam: _Address | None = msgspec.field(default=None, name="IPAMConfig")
    driver_opts: dict[str, str] | None = None


class _Networking(msgspec.Struct, rename="pascal"):
    endpoints_config: dict[str, _Endpoint | None] | None = None


class _Host(msgspec.Struct, rename="pascal"):
    network_mode: str | None = None
    dns: list[str] | None = None
    dns_search: list[str] | None = None
    dns_options: list[str] | None = None


class _CheckedMembers(msgspec.Struct, rename="pascal"):
    """The members that are read here; only the engine checks all others."""

    container: str | None = None
    endpoint_config: _Endpoint | None = None
    networking_config: _Networking | None = None
    host_config: _Host | None = None


@ROUTES.add("POST", "/containers/create", owner="node", audit=NOT_AUDITED)
async def create_container(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Create a container on the local engine, with places in networks of the cluster."""
    body = await request.decoded(_decoded)
    if body is None or api.node.info().local_state != "active":
        return await pass_through(api.engine, request)
    places: dict[str, PlainAttachment] = {}
    try:
        for name, settings in _requested_networks(body).items():
            if (place := await _reserve_place(api, name, settings)) is not None:
                places[name] = place
        if not places:
            return await pass_through(api.engine, request)
        _insert_places(body, places, (await api.engine.running()).newest)
        answer = await _post(api, request.http.raw_path, body)
    except ClusterError:
        await _confirm_or_release(api, places.values(), is_made=False)
        raise
    await _confirm_or_release(api, places.values(), is_made=answer.status == HTTPStatus.CREATED)
    return _engine_response(answer)


@ROUTES.add("POST", "/networks/{id}/connect", owner="both", audit=NOT_AUDITED)
async def connect_network(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Connect a container on the local engine, with a place if the network is the cluster's."""
    body = await request.decoded(_decoded)
    network = request.parameter("id")
    if body is None or api.node.info().local_state != "active" or network in PREDEFINED_NETWORKS:
        return await pass_through(api.engine, request)
    settings = body.get("EndpointConfig") or {}
    if (unknown := await _missing_container(api, str(body.get("Container") or ""))) is not None:
        return _engine_response(unknown)
    place = await _reserve_place(api, network, settings)
    if place is None:
        return await pass_through(api.engine, request)
    try:
        body["EndpointConfig"] = _with_place(settings, place, (await api.engine.running()).newest)
        answer = await _post(api, f"/networks/{place.network_name}/connect", body)
    except ClusterError:
        await _confirm_or_release(api, [place], is_made=False)
        raise
    await _confirm_or_release(api, [place], is_made=answer.status == HTTPStatus.OK)
    return _engine_response(answer)


@ROUTES.add("POST", "/networks/{id}/disconnect", owner="both", audit=NOT_AUDITED)
async def disconnect_network(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Disconnect a container on the local engine; the node releases its place afterwards."""
    body = await request.decoded(_decoded)
    if body is None or api.node.info().local_state != "active":
        return await pass_through(api.engine, request)
    text = request.parameter("id")
    network = find_worker_network(networks_of_worker(api.node.network_view()), text)
    if network is None:
        await _check_connected(api, text, str(body.get("Container") or ""))
        return await pass_through(api.engine, request)
    return _engine_response(await _post(api, f"/networks/{network.spec.name}/disconnect", body))


async def _post(api: RequestContext, target: str, body: Json) -> EngineResponse:
    path = await api.engine.path_for(target)
    return await api.engine.request("POST", path, content=body, timeout_s=CREATE_TIMEOUT_S)


def _decoded(body: bytes) -> Json | None:
    """Return the request, None for an invalid one: the engine reports what is wrong with it."""
    try:
        msgspec.json.decode(body, type=_CheckedMembers)
        return msgspec.json.decode(body, type=Json)
    except msgspec.DecodeError, RecursionError:
        return None


def _requested_networks(body: Json) -> dict[str, Json]:
    """Return the networks that a new container names, with the settings of its endpoint in each."""
    named = (body.get("NetworkingConfig") or {}).get("EndpointsConfig") or {}
    wanted: dict[str, Json] = {name: settings or {} for name, settings in named.items()}
    if mode := str((body.get("HostConfig") or {}).get("NetworkMode") or ""):
        wanted.setdefault(mode, {})
    return {
        name: settings
        for name, settings in wanted.items()
        if name not in {*PREDEFINED_NETWORKS, "default"} and ":" not in name
    }


async def _missing_container(api: RequestContext, container: str) -> EngineResponse | None:
    """Return the engine's error for a container that does not exist, None for one that does."""
    path = await api.engine.path_for(f"/containers/{quote(container, safe='')}/json")
    answer = await api.engine.request("GET", path)
    return answer if answer.status != HTTPStatus.OK else None


async def _check_connected(api: RequestContext, text: str, container: str) -> None:
    """Reject a network of the cluster that no container of this node is in.

    The engine would report that there is no such network.
    """
    state = api.state_or_none()
    if state is None or await is_local_name(api, text):
        return
    with contextlib.suppress(NotFound):
        name = find_network(state, text).spec.name
        if await _missing_container(api, container) is None:
            raise FailedPrecondition(f"container {container} is not connected to network {name}")


async def _reserve_place(
    api: RequestContext, network: str, settings: Json
) -> PlainAttachment | None:
    """Reserve a place in a network of the cluster; None if the cluster has no such network."""
    if await is_local_name(api, network):
        return None
    addresses = settings.get("IPAMConfig") or {}
    ipv4, ipv6 = (addresses.get(member) or "" for member in ("IPv4Address", "IPv6Address"))
    try:
        return await api.node.attachments().attach(network, ipv4, ipv6)
    except NotFound:
        return None  # neither has it: the engine reports that


def _insert_places(body: Json, places: dict[str, PlainAttachment], version: ApiVersion) -> None:
    """Change the request for a new container, so that it uses its places and the cluster's DNS."""
    host = body["HostConfig"] = body.get("HostConfig") or {}
    networking = body.get("NetworkingConfig") or {}
    endpoints = networking.get("EndpointsConfig") or {}
    for name, place in places.items():
        endpoints[place.network_name] = _with_place(endpoints.pop(name, None) or {}, place, version)
        if host.get("NetworkMode") == name:
            host["NetworkMode"] = place.network_name
    body["NetworkingConfig"] = {**networking, "EndpointsConfig": endpoints}
    first = next(iter(places.values()))
    resolver = resolver_address(first.gateway, first.ipv6, version)
    host["Dns"] = [resolver, *(host.get("Dns") or ())]
    host.update(with_search_domain(host, read_engine_resolver()))


def _with_place(settings: Json, place: PlainAttachment, version: ApiVersion) -> Json:
    """Return the settings of an endpoint for the engine; only our driver gets the address.

    Link-local addresses are left to the engine.
    """
    options_given = settings.get("DriverOpts") or {}
    options = {
        **{key: value for key, value in options_given.items() if not key.startswith(OWN_OPTIONS)},
        ADDRESS_OPTION: place.address,
        **ipv6_options(place.ipv6, place.address, place.address6, version),
        ATTACHMENT_OPTION: place.attachment_id,
    }
    kept = {key: value for key, value in settings.items() if key != "IPAMConfig"}
    if link_local := (settings.get("IPAMConfig") or {}).get("LinkLocalIPs"):
        kept["IPAMConfig"] = {"LinkLocalIPs": link_local}
    return {**kept, "DriverOpts": options}


async def _confirm_or_release(
    api: RequestContext, places: Iterable[PlainAttachment], *, is_made: bool
) -> None:
    """Confirm the places of a container that was created, release those of one that was not."""
    for place in places:
        if is_made:
            api.node.attachments().confirm(place.attachment_id)
        else:
            await api.node.attachments().release(place.attachment_id)


def _engine_response(answer: EngineResponse) -> web.Response:
    headers = {"Content-Type": JSON} if answer.body else {}
    return web.Response(status=answer.status, body=answer.body, headers=headers)
