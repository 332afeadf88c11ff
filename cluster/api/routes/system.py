"""Handles requests about this node: ping, version, info, containers, events and metrics."""

import gzip
from collections.abc import Mapping
from contextlib import suppress
from http import HTTPStatus
from typing import Any

import msgspec
from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.convert.cluster import cluster_json
from cluster.api.convert.metrics import add_engine
from cluster.api.error_response import json_response, message_response
from cluster.api.event_stream import serve_events
from cluster.api.passthrough import list_containers
from cluster.api.request import ApiRequest
from cluster.api.routing import Routes
from cluster.api.versions import NEWEST, OLDEST, offered_version
from cluster.ca.chain import issuer_info
from cluster.engine.api_version import ApiVersion
from cluster.errors import Unavailable
from cluster.metrics.page import CONTENT_TYPE, MetricsPage
from cluster.model.spec_struct import kept
from cluster.runtime.task_group import TaskGroup
from stack.engine_api.redaction import without_values
from stack.version import package_version

ROUTES = Routes()

_PING_HEADERS = {
    "Cache-Control": "no-cache, no-store, must-revalidate",
    "Pragma": "no-cache",
    "Content-Type": "text/plain; charset=utf-8",
}

TWO_MANAGERS = 2
_TWO_MANAGERS_WARNING = (
    "WARNING: Running Swarm in a two-manager configuration. This configuration provides no fault"
    " tolerance, and poses a high risk to lose control over the cluster: make it one manager, or"
    " three."
)

_FOREIGN_ADDRESS_WARNING = (
    "WARNING: {}, which this node advertises, is not an address of this machine: other nodes"
    " reach it only if a router forwards that address to it (1:1 NAT)."
)

_BUILDKIT_SINCE = ApiVersion(1, 42)
"""Engines of this version and later enable BuildKit in clients by default."""


@ROUTES.add("HEAD", "/_ping", owner="node", tokens="engine", dashboard="look", is_plain=True)
@ROUTES.add("GET", "/_ping", owner="node", tokens="engine", dashboard="look", is_plain=True)
async def ping(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Respond to a ping; the headers show the node's role."""
    node = api.node.info()
    role = "active/manager" if node.control_available else "active/worker"
    headers = {**_PING_HEADERS, "Swarm": role if node.local_state == "active" else node.local_state}
    if min(request.version, await api.engine.newest_version() or NEWEST) >= _BUILDKIT_SINCE:
        headers["Builder-Version"] = "2"
    return web.Response(body=b"" if request.method == "HEAD" else b"OK", headers=headers)


@ROUTES.add("GET", "/version", owner="node", tokens="engine", dashboard="look", is_plain=True)
async def version(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Show the versions of engine and daemon, and the API versions that are served here."""
    content = await api.engine.version()
    served = {
        "ApiVersion": str(offered_version(await api.engine.newest_version())),
        "MinAPIVersion": str(OLDEST),
    }
    content.update(served)
    for component in content.get("Components") or ():
        if component.get("Name") == "Engine":
            component.setdefault("Details", {}).update(served)
    itself = {"Name": "stackd", "Version": package_version(), "Details": {}}
    content["Components"] = [*(content.get("Components") or ()), itself]
    return json_response(content)


@ROUTES.add("GET", "/info", owner="node", tokens="engine", dashboard="look")
async def info(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Show the engine's information with that of the cluster."""
    path = await api.engine.path_for(request.http.raw_path)
    answer = await api.engine.request("GET", path)
    content = answer.json()
    if answer.status != HTTPStatus.OK:
        return message_response(answer.status, str(content.get("message", "")))
    content["Swarm"] = _swarm_part(api)
    if content["Swarm"].get("Warnings"):
        content["Warnings"] = [*(content.get("Warnings") or []), *content["Swarm"]["Warnings"]]
    networks = content.setdefault("Plugins", {}).get("Network") or []
    if "overlay" not in networks:
        content["Plugins"]["Network"] = sorted([*networks, "overlay"])
    return json_response(_summary(content) if api.is_limited else content)


@ROUTES.add("GET", "/containers/json", owner="node")
async def containers(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """List the local engine's containers."""
    return await list_containers(api.engine, request)


@ROUTES.add("GET", "/events", owner="node", dashboard="look", is_plain=True)
async def events(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Stream the events of the engine and of the cluster."""
    redact = None if api.caller.sees_values else _without_values
    return await serve_events(api.events, api.engine, request, api.clock, redact)


def _without_values(line: bytes) -> bytes:
    """Return an event without what its labels hide, and without the commands of ``exec``."""
    try:
        event = msgspec.json.decode(line)
    except msgspec.DecodeError:
        return b""
    for name in ("Action", "status"):
        if str(event.get(name, "")).startswith("exec_"):
            event[name] = event[name].partition(":")[0]
    return msgspec.json.encode(without_values(event)) + b"\n"


_INFO_MEMBERS = ("ID", "Name", "ServerVersion", "OSType", "Architecture", "OperatingSystem")
_SWARM_MEMBERS = ("NodeID", "LocalNodeState", "ControlAvailable", "Error")


def _summary(info: Mapping[str, Any]) -> dict[str, Any]:
    """Return what a client needs to deploy, and nothing about the node's configuration."""
    shown = {name: info[name] for name in _INFO_MEMBERS if name in info}
    return shown | {"Swarm": {name: info["Swarm"][name] for name in _SWARM_MEMBERS}}


def _swarm_part(api: RequestContext) -> dict[str, Any]:
    node = api.node.info()
    managers = [{"NodeID": m.node_id, "Addr": m.addr} for m in node.remote_managers]
    part: dict[str, Any] = {
        "NodeID": node.node_id,
        "NodeAddr": node.addr,
        "LocalNodeState": node.local_state,
        "ControlAvailable": node.control_available,
        "Error": node.error,
        "RemoteManagers": managers or None,
    }
    warnings = []
    # From this node's own copy: the other managers may be down.
    try:
        state = api.state_or_none()
    except Unavailable:
        state = None
    if state is not None and state.cluster is not None:
        part["Nodes"] = len(state.nodes)
        part["Managers"] = sum(1 for n in state.nodes if n.manager_status is not None)
        if part["Managers"] == TWO_MANAGERS:
            warnings.append(_TWO_MANAGERS_WARNING)
        part["Cluster"] = cluster_json(
            state.cluster, issuer_info(state.cluster.signing_root.cert_pem)
        )
    others = () if state is None else (n for n in state.nodes if n.id != node.node_id)
    if node.is_translated and not any(other.status.state == "ready" for other in others):
        warnings.append(_FOREIGN_ADDRESS_WARNING.format(node.addr))
    return part | kept(Warnings=warnings)


@ROUTES.add("GET", "/metrics", owner="node", dashboard="look", is_plain=True)
async def show_metrics(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Show all metrics of this node, its engine and, on a manager, the cluster.

    A scrape needs no other node, so it also works without a leader. What is not known at the time
    is left out.
    """
    page = MetricsPage()
    async with TaskGroup() as group:  # stack-netd may hang when the engine does
        asking = group.create_task(api.scrapes.engine(api.engine, api.clock))
        await api.node.add_metrics(page)
    add_engine(page, asking.result())
    body = page.text()
    with suppress(Unavailable):  # a worker, or a manager that has just started
        body += api.scrapes.cluster(api.node.replica().view(), api.node.extensions.metrics)
    headers = {"Content-Type": CONTENT_TYPE}
    if "gzip" in request.http.headers.get("Accept-Encoding", ""):
        headers["Content-Encoding"] = "gzip"  # labels repeat: 3 % of the size remain
        body = gzip.compress(body, compresslevel=1)
    return web.Response(body=body, headers=headers)
