"""Tells clients that watch the whole cluster what has changed; this is an extension of the API.

Such a client, for example the dashboard, would otherwise list all tasks again and again, and get
megabytes of which almost nothing is new. The response needs no majority of the managers, so the
last known state can still be seen while there is none.
"""

import asyncio
from collections.abc import Mapping
from functools import partial
from typing import Any, Final

import msgspec
from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.convert.conditions import condition_json
from cluster.api.convert.services import down_nodes, service_status
from cluster.api.convert.summaries import (
    node_overview_json,
    service_overview_json,
    task_overview_json,
)
from cluster.api.error_response import raw_json_response
from cluster.api.json_cache import json_list, with_members
from cluster.api.query import read_number
from cluster.api.request import ApiRequest
from cluster.api.routes.nodes import encoded_node
from cluster.api.routing import Routes
from cluster.api.viewers import NOTHING_SEEN, Seen, TaskChanges, task_changes
from cluster.conditions.condition import condition_of
from cluster.model.services.service import Service
from cluster.runtime.computation import compute
from cluster.store.state import ClusterState
from stack.engine_api.extensions import dependencies_of

ROUTES = Routes()

LONGEST_WAIT_S: Final = 30
_CHECK_S: Final = 0.2
_VARIANT: Final = "overview"


@ROUTES.add(
    "GET", "/stackyard/changes", owner="node", tokens="stack", dashboard="look", is_plain=True
)
async def show_changes(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Return the nodes, services and tasks that changed since the answer with the tag `since`.

    Without a known tag, all of them are returned. With `wait`, it waits up to so many seconds for a
    change.
    """
    allowed = f"0 to {LONGEST_WAIT_S} seconds"
    wait_s = read_number("wait", request.query.get("wait") or "0", allowed, high=LONGEST_WAIT_S)
    ends_at_s = api.clock.monotonic_s() + wait_s
    caller = api.caller.token.id if api.caller.token is not None else ""
    before = api.viewers.recall(caller, request.query.get("since", ""))
    while True:
        seen, news = await _look(api, before)
        if before is None or news or api.clock.monotonic_s() >= ends_at_s:
            break
        before = seen
        await asyncio.sleep(_CHECK_S)
    state = seen.state
    api.json_cache.trim(len(state.nodes) + len(state.tasks) + len(state.services))
    head = {
        "Tag": api.viewers.remember(caller, seen, api.clock.monotonic_s()),
        "IsWhole": before is None,
        "HasLeader": seen.has_leader,
    }
    response = raw_json_response(with_members(msgspec.json.encode(head), news))
    if before is None:  # a megabyte for 2,000 tasks, which compresses to a tenth
        response.enable_compression()
    return response


async def _look(api: RequestContext, before: Seen | None) -> tuple[Seen, Mapping[str, bytes]]:
    """Return what a client sees now, and what of that is new to it."""
    state = api.state
    # These ask Raft, which lives in the event loop.
    nodes: dict[str, bytes] = {
        one.id: encoded_node(api, one, node_overview_json, _VARIANT) for one in state.nodes
    }
    has_leader = api.node.leader_id() is not None

    def compare() -> tuple[Seen, Mapping[str, bytes]]:
        tasks = task_changes(before.state if before else None, state)
        services, troubled = _services(api, state, before, tasks)
        seen = Seen(state, has_leader, nodes, services, troubled)
        return seen, _news(api, before, seen, tasks)

    return await compute(compare)


def _news(
    api: RequestContext, before: Seen | None, now: Seen, tasks: TaskChanges
) -> Mapping[str, bytes]:
    """Return the lists of what a client has not seen, as JSON; empty if nothing is new."""
    old = before or NOTHING_SEEN
    nodes = [shown for key, shown in now.nodes.items() if old.nodes.get(key) != shown]
    services = [shown for key, shown in now.services.items() if old.services.get(key) != shown]
    gone: list[str] = [task.id for task in tasks.removed]
    gone += (key for key in old.nodes if key not in now.nodes)
    gone += (key for key in old.services if key not in now.services)
    if not (nodes or services or tasks.changed or gone) and old.has_leader == now.has_leader:
        return {}
    return {
        "Nodes": json_list(nodes),
        "Services": json_list(services),
        "Tasks": json_list(
            api.json_cache.encode(one, partial(task_overview_json, one), _VARIANT)
            for one in tasks.changed
        ),
        "Removed": msgspec.json.encode(gone),
    }


def _services(
    api: RequestContext, state: ClusterState, before: Seen | None, tasks: TaskChanges
) -> tuple[Mapping[str, bytes], frozenset[str]]:
    """Return the JSON of each service by ID, and the IDs of those that have a problem."""
    down = down_nodes(state)
    shown = {}
    if before is not None and down_nodes(before.state) == down:
        is_same = before.state.services is state.services and not (tasks.changed or tasks.removed)
        if is_same and not before.troubled:
            return before.services, before.troubled
        recounted = before.troubled | tasks.services()
        if not is_same:
            recounted |= {one.id for one in state.services if dependencies_of(one.spec.labels)}
        old = before.state.services
        shown = {
            str(service.id): before.services[service.id]
            for service in state.services
            if service.id not in recounted and old.get(service.id) is service
        }
    troubled = set()
    for service in state.services:
        if service.id not in shown:
            condition = condition_of(state, service, api.clock.now())
            members = {
                "ServiceStatus": service_status(service, state.tasks_of_service(service.id), down),
                "Condition": condition_json(state, condition),
            }
            shown[service.id] = _service(api, state, service, members)
            if condition.reason is not None and condition.reason.code != "rolled-back":
                troubled.add(service.id)
    return shown, frozenset(troubled)


def _service(
    api: RequestContext, state: ClusterState, service: Service, members: Mapping[str, Any]
) -> bytes:
    further = api.node.extensions.members_of
    shown = api.json_cache.encode(
        service, lambda: service_overview_json(service, state) | further(service), _VARIANT
    )
    return with_members(shown, {name: msgspec.json.encode(members[name]) for name in members})
