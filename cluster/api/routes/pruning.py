"""Removes unused networks and volumes.

The leader removes the cluster's networks. The engine's networks and volumes are removed by the node
that received the request, which keeps the cluster's data.
"""

import contextlib
import datetime
import re
from collections.abc import Mapping
from http import HTTPStatus
from typing import Any, Final
from urllib.parse import quote

import msgspec
from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.error_response import json_response
from cluster.api.filters import Filters
from cluster.api.forwarding import is_forwarded, query_leader
from cluster.api.local_node import LeaderRequired
from cluster.api.passthrough import pass_through
from cluster.api.request import ApiRequest
from cluster.api.routing import NOT_AUDITED, Routes
from cluster.api.worker_networks import is_made_by_cluster
from cluster.engine.api_version import ApiVersion
from cluster.engine.client import EngineClient
from cluster.errors import InvalidArgument, Unavailable
from cluster.locality.homes import homes_of
from cluster.model.networks.network import Network
from cluster.model.units import SECOND_NS, Timestamp
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.durations import duration_s
from stack.engine_api.well_known import NAMESPACE_LABEL, SCRATCH, VOLUME_LABEL

ROUTES = Routes()
_NETWORK_FILTERS: Final = ("until", "label", "label!")
_GATEWAY: Final = "docker_gwbridge"
"""The engine's gateway network for tasks; in Docker Swarm it is never unused."""

_VOLUME_FILTERS: Final = ("all", "label", "label!")
_ANONYMOUS_ONLY_SINCE: Final = ApiVersion(1, 42)
_ANONYMOUS_NAME: Final = re.compile("[0-9a-f]{64}")
_ANONYMOUS_LABEL: Final = "com.docker.volume.anonymous"
_OWN_LABELS: Final = "com.stackyard."
_SIZES_TIMEOUT_S: Final = 300.0
"""Long: the engine adds up the sizes of all files in all volumes."""

_Volume = Mapping[str, Any]
"""A volume as the engine lists it."""


@ROUTES.add("POST", "/networks/prune", owner="both", audit="network prune")
async def prune_networks(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Remove unused networks of both kinds."""
    state = api.state_or_none()
    if state is None and (api.is_limited or api.node.info().local_state != "active"):
        return await pass_through(api.engine, request)
    filters = Filters.parse(request.query.get("filters"), _NETWORK_FILTERS)
    before = _until(filters, api.clock.now())
    names = [] if state is None else await _prune_in_cluster(api, request, filters, before)
    if not is_forwarded(request):
        names += await _prune_in_engine(api, filters, before)
    return json_response({"NetworksDeleted": names or None})


async def _prune_in_cluster(
    api: RequestContext, request: ApiRequest, filters: Filters, before: Timestamp | None
) -> list[str]:
    """Remove the cluster's unused networks, and return their names.

    A follower asks the leader itself instead of letting the server forward the request, because it
    must still prune its own engine afterwards.
    """
    try:
        return await api.store.update(lambda tx: _prune(tx, filters, before))
    except LeaderRequired:
        if is_forwarded(request) or await api.node.manager().wait_leader():
            raise
    status, content = await query_leader(api.node, request, api.caller)
    if status != HTTPStatus.OK:
        reason = content.get("message", "no reason given")
        raise Unavailable(f"the leader could not remove unused networks: {reason}")
    names: list[str] = content.get("NetworksDeleted") or []
    return names


async def _prune_in_engine(
    api: RequestContext, filters: Filters, before: Timestamp | None
) -> list[str]:
    """Remove the engine's own networks, one by one.

    The engine's prune would also remove the local parts of cluster networks, which stopped
    containers need when they start again.
    """
    unused = quote(msgspec.json.encode({"dangling": ["true"], "type": ["custom"]}).decode())
    answer = await api.engine.request("GET", f"/networks?filters={unused}")
    if answer.status != HTTPStatus.OK:
        raise Unavailable("the local engine could not list its networks")
    names = []
    for network in answer.json():
        if is_made_by_cluster(network) or network["Name"] == _GATEWAY:
            continue
        created_s = int(datetime.datetime.fromisoformat(network["Created"]).timestamp())
        is_old = before is None or created_s * SECOND_NS < before
        if not (is_old and _labels_fit(filters, network.get("Labels"))):
            continue
        removed = await api.engine.request("DELETE", f"/networks/{network['Id']}")
        if removed.status < HTTPStatus.MULTIPLE_CHOICES:  # otherwise it is in use by now
            names.append(str(network["Name"]))
    return names


def _labels_fit(filters: Filters, labels: Mapping[str, str] | None) -> bool:
    return filters.labels_fit("label", labels) and filters.labels_avoid("label!", labels)


def is_used(state: ClusterState, network: Network) -> bool:
    """Whether a service or a plain container uses a network of the cluster."""
    return bool(
        state.services.count("network", network.id)
        or state.attachments.count("network", network.id)
    )


def _prune(tx: Transaction, filters: Filters, before: Timestamp | None) -> list[str]:
    names = []
    for network in list(tx.state.networks):
        if network.spec.ingress or is_used(tx.state, network):
            continue
        is_old_enough = before is None or network.meta.created_at < before
        if is_old_enough and _labels_fit(filters, network.spec.labels):
            tx.delete(network)
            names.append(network.spec.name)
    return names


def _until(filters: Filters, now: Timestamp) -> Timestamp | None:
    """Return the time before which a network must have been created, None for any."""
    values = filters.get("until")
    if not values:
        return None
    text = values[0]
    if re.fullmatch(r"[0-9]{1,12}(\.[0-9]+)?", text):
        return Timestamp(int(float(text) * SECOND_NS))
    if re.fullmatch(r"(?:[0-9]{1,12}(?:\.[0-9]+)?[hms])+", text):
        with contextlib.suppress(ValueError):  # the text is too long
            return Timestamp(now - int(duration_s(text) * SECOND_NS))
    raise InvalidArgument(
        f"filters: until: {text!r} is neither a duration such as 24h nor seconds since 1970"
    )


@ROUTES.add("POST", "/volumes/prune", owner="node", audit=NOT_AUDITED)
async def prune_volumes(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Remove unused volumes, by the rules of the client's version of the API.

    Since 1.42 these are only anonymous ones, unless the client requests all. An older engine
    removes all of them, whatever the client has warned its user of. And any engine takes the data
    of a stopped service for unused. In these two cases the volumes are removed one by one.
    """
    engine = await api.engine.newest_version()
    spoken = request.named_version or engine
    if engine is None or spoken is None:
        return await pass_through(api.engine, request)
    unused = await _unused_volumes(api.engine)
    state = api.state_or_none()
    free = [volume for volume in unused if not _is_data_of_cluster(state, volume)]
    is_old_client = spoken < _ANONYMOUS_ONLY_SINCE
    is_old_engine = engine < _ANONYMOUS_ONLY_SINCE
    if len(free) == len(unused) and (is_old_client or not is_old_engine):
        return await pass_through(api.engine, request)
    filters = Filters.parse(request.query.get("filters"), _VOLUME_FILTERS)
    chosen = [volume for volume in free if _labels_fit(filters, volume.get("Labels"))]
    if not (is_old_client or filters.flag("all")):
        chosen = [one for one in chosen if _is_anonymous(one, is_old_engine=is_old_engine)]
    sizes = await _sizes(api.engine) if chosen else {}
    removed = []
    for name in (volume["Name"] for volume in chosen):
        answer = await api.engine.request("DELETE", f"/volumes/{quote(name, safe='')}")
        if answer.status < HTTPStatus.MULTIPLE_CHOICES:  # otherwise it is in use by now
            removed.append(name)
    freed = sum(sizes.get(name, 0) for name in removed)
    return json_response({"VolumesDeleted": removed or None, "SpaceReclaimed": freed})


async def _unused_volumes(engine: EngineClient) -> list[_Volume]:
    """Return the volumes that the engine's prune considers: local, plain and in no container."""
    unused = quote(msgspec.json.encode({"dangling": ["true"], "driver": ["local"]}).decode())
    answer = await engine.request("GET", f"/volumes?filters={unused}")
    if answer.status != HTTPStatus.OK:
        raise Unavailable("the local engine could not list its volumes")
    return [volume for volume in answer.json().get("Volumes") or () if not volume.get("Options")]


def _is_data_of_cluster(state: ClusterState | None, volume: _Volume) -> bool:
    """Whether a volume may have data that a service needs again; a worker has no `state`."""
    if state is not None and volume["Name"] in homes_of(state):
        return True
    labels = volume.get("Labels") or {}
    if labels.get(VOLUME_LABEL) == SCRATCH:
        return False
    return NAMESPACE_LABEL in labels or any(key.startswith(_OWN_LABELS) for key in labels)


def _is_anonymous(volume: _Volume, *, is_old_engine: bool) -> bool:
    if is_old_engine:  # it marks no volume as anonymous
        return bool(_ANONYMOUS_NAME.fullmatch(volume["Name"]))
    return _ANONYMOUS_LABEL in (volume.get("Labels") or {})


async def _sizes(engine: EngineClient) -> dict[str, int]:
    """Return the sizes of the volumes, by name."""
    answer = await engine.request("GET", "/system/df", timeout_s=_SIZES_TIMEOUT_S)
    if answer.status != HTTPStatus.OK:
        raise Unavailable("the local engine could not measure its volumes")
    volumes: list[_Volume] = answer.json().get("Volumes") or []
    return {volume["Name"]: max(0, volume["UsageData"]["Size"]) for volume in volumes}
