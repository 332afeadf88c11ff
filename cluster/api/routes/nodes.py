"""Handles requests for nodes."""

import contextlib
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

import msgspec
from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.convert.nodes import node_json, node_summary_json
from cluster.api.error_response import empty_response, json_response, raw_json_response
from cluster.api.filters import Filters
from cluster.api.json_cache import json_list
from cluster.api.payloads.decoding import decode_body
from cluster.api.payloads.swarm import decode_node_spec
from cluster.api.query import lenient_flag, object_version
from cluster.api.request import ApiRequest
from cluster.api.routing import NOT_AUDITED, Routes
from cluster.commands.lookup import find_node
from cluster.commands.nodes import remove_node, update_node
from cluster.errors import InvalidArgument, NotFound
from cluster.model.messages.node_paths import MOST_CHARACTERS, MOST_PATHS, PathsOrder, PathsReport
from cluster.model.nodes.certificate_expiry import RENEW, recorded_expiry
from cluster.model.nodes.node import Node
from cluster.model.spec_struct import SpecStruct
from cluster.model.units import QUOTED_CHARACTERS
from cluster.runtime.state_waits import wait_for_state
from cluster.store.state import ClusterState

ROUTES = Routes()

_FILTERS = ("id", "name", "label", "node.label", "role", "membership")
_DEMOTION_S = 5.0


@ROUTES.add("GET", "/nodes", tokens="stack", dashboard="look", is_plain=True)
async def list_nodes(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """List the nodes that match the filters."""
    state = api.state
    filters = Filters.parse(request.query.get("filters"), _FILTERS)
    filters.check("role", ("worker", "manager"), "worker or manager")
    filters.check("membership", ("accepted", "pending"), "accepted or pending")
    nodes = [node for node in state.nodes if _fits(node, filters)]
    api.json_cache.trim(len(state.nodes) + len(state.tasks) + len(state.services))
    return raw_json_response(json_list(encoded_node(api, node) for node in nodes))


class _PathsRequest(SpecStruct, frozen=True, kw_only=True, gc=False):
    paths: tuple[str, ...] = ()
    identities: Mapping[str, str] = {}
    hostname: str = ""


@ROUTES.add("POST", "/stackyard/paths", audit=NOT_AUDITED, tokens="stack")
async def find_paths(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Say of each node, or of those with a host name, whether it has some absolute paths."""
    api.node.store()  # only the leader can ask
    asked = await request.decoded(decode_body, _PathsRequest)
    identities = {one: asked.identities[one] for one in asked.paths if one in asked.identities}
    size = sum(map(len, (*asked.paths, *identities.values())))
    if len(asked.paths) > MOST_PATHS or size > MOST_CHARACTERS:
        raise InvalidArgument(f"Paths: at most {MOST_PATHS}, with {MOST_CHARACTERS} characters")
    for number, path in enumerate(asked.paths):
        if not path.startswith("/"):
            raise InvalidArgument(
                f"Paths[{number}]: {path[:QUOTED_CHARACTERS]!r} is not an absolute path"
            )
    nodes = [node for node in api.state.nodes if asked.hostname in {"", node.hostname}]
    order = PathsOrder(paths=asked.paths, identities=identities)
    reports = await api.node.manager().find_paths(nodes, order, api.caller.token)
    silent = PathsReport(states=tuple("unknown" for _ in asked.paths))
    shown = []
    for node in nodes:
        report = reports.get(node.id, silent)
        shown.append(
            {"ID": node.id, "Name": node.shown_name, "States": report.states, "Same": report.same}
        )
    return json_response({"Nodes": shown})


@ROUTES.add("GET", "/nodes/{id}", tokens="stack", dashboard="look", is_plain=True)
async def inspect_node(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Show one node."""
    return raw_json_response(encoded_node(api, find_node(api.state, request.parameter("id"))))


@ROUTES.add("POST", "/nodes/{id}/update", audit="node update", dashboard="act")
async def change_node(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Update a node's spec."""
    store = api.store
    version = object_version(request.query, "node")
    spec = await request.decoded(decode_node_spec)
    node_text = request.parameter("id")
    node = find_node(store.view(), node_text)
    if node.spec.role == "manager" and spec.role == "worker":
        await api.node.manager().check_demotion(node)
    await store.update(lambda tx: update_node(tx, node_text, version, spec))
    return empty_response()


@ROUTES.add("DELETE", "/nodes/{id}", audit="node rm")
async def delete_node(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Remove a node; a manager that was demoted just now gets some seconds to become a worker."""
    node_text = request.parameter("id")
    force = lenient_flag(request.query, "force")

    def is_not_being_demoted(state: ClusterState) -> bool:
        api.node.store()  # raises once another manager leads, which then gets the request
        node = find_node(state, node_text)
        return node.spec.role == "manager" or node.manager_status is None

    with contextlib.suppress(NotFound):  # the transaction decides, also after the limit
        await wait_for_state(api.node.store(), is_not_being_demoted, limit_s=_DEMOTION_S)
    await api.store.update(lambda tx: remove_node(tx, node_text, force=force))
    return empty_response()


def encoded_node(
    api: RequestContext,
    node: Node,
    show: Callable[..., dict[str, Any]] = node_json,
    variant: str = "",
) -> bytes:
    """Return a node's JSON as `show` makes it; a deploy token gets a summary."""
    if api.is_limited:
        return api.json_cache.encode(node, lambda: node_summary_json(node))
    is_leader = node.id == api.node.leader_id()
    manager = api.node.manager()
    lag = manager.lag_of(node)
    expiry = "" if node.status.has_left else recorded_expiry(node, api.clock.now())
    if expiry:
        show = partial(_with_expiry, show, expiry)
        variant = f"{variant} with an expired certificate"
    if node.manager_status is not None and not manager.is_voter(node.manager_status.raft_id):
        shown = show(node, is_leader=is_leader, lag=lag)
        shown["ManagerStatus"]["IsCatchingUp"] = True
        return msgspec.json.encode(shown)
    if lag is not None:  # changes all the time, so it is not cached
        return msgspec.json.encode(show(node, is_leader=is_leader, lag=lag))
    variant = f"{variant} of the leader" if is_leader else variant
    return api.json_cache.encode(node, lambda: show(node, is_leader=is_leader), variant)


def _with_expiry(
    show: Callable[..., dict[str, Any]], expiry: str, node: Node, **options: object
) -> dict[str, Any]:
    """Return what `show` makes of a node, with its expired certificate as the status message."""
    shown = show(node, **options)
    shown["IsCertificateExpired"] = True
    shown["Status"]["Message"] = f"{expiry}: {RENEW}"
    return shown


def _fits(node: Node, filters: Filters) -> bool:
    engine_labels = node.description.engine.labels if node.description else None
    return (
        filters.one_starts("id", node.id)
        and filters.one_starts("name", node.spec.name, node.hostname)
        and filters.labels_fit("label", engine_labels)
        and filters.labels_fit("node.label", node.spec.labels)
        and filters.one_is("role", node.spec.role)
        and filters.one_is("membership", "accepted")
    )
