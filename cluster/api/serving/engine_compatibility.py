"""Adapts requests for local engines that are older than the API version which the client uses.

An engine ignores members and parameters that it does not know. Clients therefore send an older
engine some settings in another form, and refuse to send others. But this server offers clients at
least version 1.44 (`versions`), so they do not know that the engine is older. This module makes
those adjustments in their place. `request_handler` calls it before it handles a request.
"""

import re
from collections.abc import Iterator, Mapping
from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote

import msgspec
from aiohttp import web

from cluster.api.error_response import raw_json_response
from cluster.api.payloads.decoding import members_in
from cluster.api.request import ApiRequest
from cluster.engine.api_version import ApiVersion
from cluster.engine.client import EngineClient
from cluster.errors import InvalidArgument
from cluster.model.spec_struct import Json

_PARAMETERS: Final = (
    ("POST", re.compile(r"/containers/[^/]+/(?:stop|restart)"), "signal", ApiVersion(1, 42)),
    ("DELETE", re.compile(r"/images/.+"), "platforms", ApiVersion(1, 50)),
)
"""Parameters without which an engine does something else: it removes an image for all platforms."""

_MEMBERS: Final = (
    (("HostConfig", "Annotations"), ApiVersion(1, 43)),
    (("Healthcheck", "StartInterval"), ApiVersion(1, 44)),
    (("HostConfig", "Mounts", "BindOptions", "ReadOnlyForceRecursive"), ApiVersion(1, 44)),
)
"""Members of a new container that clients refuse to send to an older engine."""

_MAC_ADDRESS_IN_ENDPOINT: Final = ApiVersion(1, 44)
_NAMES_ARE_CHECKED: Final = ApiVersion(1, 44)
_SEVERAL_ENDPOINTS: Final = ApiVersion(1, 44)

_REWRITTEN: Final = frozenset({"/containers/create", "/networks/create"})


async def adapt_request(engine: ApiVersion, request: ApiRequest) -> Json:
    """Adapt a request to an engine older than the client's API; its body may be replaced.

    Returns:
        Networks to which a new container must be connected afterwards.

    Raises:
        InvalidArgument: the engine would ignore an important part of it.
    """
    check_parameters(engine, request.method, request.path, request.query)
    others: Json = {}
    if request.method == "POST" and request.path in _REWRITTEN:
        body = await request.body()
        suited = body
        if request.path == "/containers/create":
            suited, others = split_endpoints(engine, body)
        suited = body_for(engine, request.path, suited)
        if suited is not body:
            request.replace_body(suited)
    return others


def check_parameters(engine: ApiVersion, method: str, path: str, query: Mapping[str, str]) -> None:
    """Check that an engine knows the parameters that change what a request means.

    `engine` is the newest version that it serves, and `path` has no version.

    Raises:
        InvalidArgument: the engine does not know one of them.
    """
    for of_method, pattern, name, since in _PARAMETERS:
        if engine < since and method == of_method and query.get(name) and pattern.fullmatch(path):
            raise _too_old(engine, name, since)


def body_for(engine: ApiVersion, path: str, body: bytes) -> bytes:
    """Return the body of a request to a path in `_REWRITTEN` in the form for an older engine.

    Raises:
        InvalidArgument: it has a member that the engine would ignore.
    """
    try:
        tree = msgspec.json.decode(body, type=Json)
    except msgspec.DecodeError, RecursionError:
        return body  # the engine reports what is wrong with it
    if path == "/networks/create":
        if engine >= _NAMES_ARE_CHECKED:
            return body
        return msgspec.json.encode({**tree, "CheckDuplicate": True})
    for place, since in _MEMBERS:
        if engine < since and any(_values_at(tree, place)):
            raise _too_old(engine, ".".join(place), since)
    addresses = _endpoint_addresses(tree) if engine < _MAC_ADDRESS_IN_ENDPOINT else []
    if not addresses or tree.get("MacAddress"):
        return body
    return msgspec.json.encode({**tree, "MacAddress": addresses[0]})


def split_endpoints(engine: ApiVersion, body: bytes) -> tuple[bytes, Json]:
    """Split the request for a new container, if it names more networks than an engine accepts.

    Returns:
        The request's body, and the other networks by name, with the settings of the endpoint in
        each.
    """
    tree = members_in(body)
    endpoints = next(_values_at(tree, ("NetworkingConfig", "EndpointsConfig")), None)
    if engine >= _SEVERAL_ENDPOINTS or not isinstance(endpoints, dict) or len(endpoints) < 2:
        return body, {}
    mode = next(_values_at(tree, ("HostConfig", "NetworkMode")), "")
    first = mode if mode in endpoints else next(iter(endpoints))
    others = {name: settings for name, settings in endpoints.items() if name != first}
    tree["NetworkingConfig"]["EndpointsConfig"] = {first: endpoints[first]}
    return msgspec.json.encode(tree), others


async def create_in_networks(
    own_socket: Path, request: ApiRequest, others: Mapping[str, Any], engine: ApiVersion
) -> web.Response:
    """Create a container in several networks, on an engine that accepts one at a time.

    `request` creates it in the first one. Then it is connected to the others, through this node's
    own API at `own_socket`, which knows which networks are the cluster's; if that fails, the
    container is removed again.

    Raises:
        Unavailable: this node's API did not complete a request.
    """
    query = request.http.rel_url.raw_query_string
    async with EngineClient(own_socket) as client:
        content = msgspec.Raw(await request.body())
        send = partial(client.request, timeout_s=None)
        created = await send("POST", f"/v{engine}/containers/create?{query}", content=content)
        if created.status != HTTPStatus.CREATED:
            return raw_json_response(created.body, status=created.status)
        for name, settings in others.items():
            container = created.json()["Id"]
            wanted = {"Container": container, "EndpointConfig": settings}
            path = f"/v{engine}/networks/{quote(name, safe='')}/connect"
            connected = await send("POST", path, content=wanted)
            if connected.status >= HTTPStatus.MULTIPLE_CHOICES:
                await send("DELETE", f"/v{engine}/containers/{container}?force=1&v=1")
                return raw_json_response(connected.body, status=connected.status)
    return raw_json_response(created.body, status=created.status)


def _endpoint_addresses(tree: Json) -> list[str]:
    """Return the MAC addresses in the endpoints of a new container; older engines accept one."""
    endpoints = next(_values_at(tree, ("NetworkingConfig", "EndpointsConfig")), None)
    if not isinstance(endpoints, dict):
        return []
    return [address for one in endpoints.values() for address in _values_at(one, ("MacAddress",))]


def _values_at(tree: Any, place: tuple[str, ...]) -> Iterator[Any]:
    """Iterate over the values at a path that are not empty, in every item of a list on the way."""
    if isinstance(tree, list):
        for item in tree:
            yield from _values_at(item, place)
    elif not place:
        if tree:
            yield tree
    elif isinstance(tree, dict):
        yield from _values_at(tree.get(place[0]), place[1:])


def _too_old(engine: ApiVersion, name: str, since: ApiVersion) -> InvalidArgument:
    return InvalidArgument(
        f"{name}: needs an engine with API version {since}, and the local Docker Engine serves "
        f"{engine}: leave it out, or upgrade the engine"
    )
