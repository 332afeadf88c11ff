"""Serves the API's routes that search logs, limit the kept ones, and delete those of a stack."""

import asyncio
import sys
from collections.abc import Mapping
from typing import Final

import msgspec
from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.error_response import json_response
from cluster.api.log_stream import check_output_is_shown
from cluster.api.payloads.decoding import decode_body
from cluster.api.query import read_number, read_timestamp, strict_flag
from cluster.api.request import ApiRequest
from cluster.api.routing import Routes
from cluster.api.tokens.token_memory import OF_ONE_LOG
from cluster.commands.access.token_scope import denied
from cluster.commands.cluster import the_cluster
from cluster.commands.stack_revisions import check_stack_name
from cluster.errors import InvalidArgument
from cluster.features.logs import rules
from cluster.features.logs.convert import LATEST
from cluster.features.logs.leader import NODES_AT_ONCE, NodeLogs, Search
from cluster.features.logs.steps import LineQuery, SearchLogs, Wanted
from cluster.model.log_retention import LogRetention
from cluster.model.messages.logs import ALL_LINES
from cluster.model.spec_struct import Json, SpecStruct
from cluster.model.units import Timestamp
from cluster.runtime.computation import compute
from cluster.runtime.task_group import errors_in
from stack.engine_api.log_search import MOST_TEXT_BYTES, SearchPart

ROUTES = Routes()

_NAMES: Final = ("stack", "service", "name")


class _Limits(SpecStruct, frozen=True, kw_only=True, gc=False):
    max_age: int | None = None
    max_size: int | None = None


@ROUTES.add("GET", "/stackyard/logs", tokens="stack", dashboard="look", is_plain=True)
async def search_logs(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Search the logs of present and removed containers on all nodes."""
    requests = api.node.leading_part(NodeLogs).requests
    broker = api.node.logs()
    wanted = _wanted(request.query)
    query = _line_query(request.query)
    token = api.caller.token
    if token is not None and api.is_limited and wanted.stack and not token.covers(wanted.stack):
        raise denied(token, f"use stack {wanted.stack}")
    if request.memory is not None:
        await request.memory.take(OF_ONE_LOG * min(len(api.state.nodes), NODES_AT_ONCE))
    state = api.state
    for run in state.tasks.find("one-off", ""):
        if wanted.name in {run.id, run.name}:
            check_output_is_shown(api, run)
    scope = await compute(lambda: rules.scope_of(state, wanted, is_administrator=token is None))
    response = web.StreamResponse(headers={"Content-Type": "application/x-ndjson"})
    writing = asyncio.Lock()

    async def write(part: SearchPart) -> None:
        if not api.caller.sees_values and part.source and rules.is_private(part.source):
            return
        async with writing:
            await response.write(msgspec.json.encode(part) + b"\n")

    search = Search(
        requests=requests,
        broker=broker,
        step=SearchLogs(
            wanted=wanted, scope=scope, query=query, token_id=token.id if token else ""
        ),
        tasks=await compute(lambda: rules.tasks_on_nodes(state, wanted)),
        write=write,
    )
    await request.start(response)
    try:
        await search.run(state.nodes)
    except ExceptionGroup as failures:  # the client has left, for one
        raise errors_in(failures)[0] from None
    await response.write_eof()
    return response


@ROUTES.add("GET", "/stackyard/logs/limits")
async def show_limits(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Show for how many nanoseconds and within how many bytes each node keeps logs."""
    return json_response(_limits_json(the_cluster(api.state).log_retention))


@ROUTES.add("POST", "/stackyard/logs/limits", audit="cluster logs limit")
async def change_limits(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Change ``MaxAge`` or ``MaxSize`` of the kept logs."""
    store = api.store
    given = await request.decoded(decode_body, _Limits)
    for name, value in (("MaxAge", given.max_age), ("MaxSize", given.max_size)):
        if value is not None and value < 0:
            raise InvalidArgument(f"{name}: {value} is below 0; with 0 no logs are kept")
    retention = await store.update(lambda tx: rules.set_limits(tx, given.max_age, given.max_size))
    return json_response(_limits_json(retention))


@ROUTES.add("DELETE", "/stackyard/logs/stacks/{name}", audit="cluster logs rm")
async def remove_logs(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Delete the kept logs of a stack; the nodes in ``Pending`` do so when they are back."""
    nodes = api.node.leading_part(NodeLogs)
    stack = request.parameter("name")
    check_stack_name(stack)
    retention = await api.store.update(lambda tx: rules.delete_logs(tx, stack))
    pending = await nodes.prune(api.state.nodes, retention)
    return json_response({"Pending": sorted(node.shown_name for node in pending)})


def _limits_json(retention: LogRetention) -> Json:
    return {"MaxAge": retention.max_age_ns, "MaxSize": retention.max_bytes}


def _wanted(query: Mapping[str, str]) -> Wanted:
    if sum(bool(query.get(name)) for name in _NAMES) != 1:
        raise InvalidArgument("give exactly one of the parameters stack, service and name")
    return Wanted(
        stack=query.get("stack", ""),
        service=query.get("service", ""),
        name=query.get("name", ""),
        slot=read_number("slot", query.get("slot") or "0", "the number of a replica"),
        has_all=strict_flag(query, "all"),
        is_only_first_failure=strict_flag(query, "first-failure"),
    )


def _line_query(query: Mapping[str, str]) -> LineQuery:
    text = query.get("grep", "")
    if "\n" in text or len(text.encode()) > MOST_TEXT_BYTES:
        raise InvalidArgument(f"invalid grep: expected one line of at most {MOST_TEXT_BYTES} bytes")
    since = read_timestamp("since", query.get("since"))
    until = read_timestamp("until", query.get("until"))
    tail = query.get("tail") or "all"
    expected = 'a number of lines, or "all"'
    return LineQuery(
        since=min(since or Timestamp(0), LATEST),
        until=None if until is None else min(until, LATEST),
        text=text,
        ignores_case=strict_flag(query, "ignore-case"),
        tail=ALL_LINES if tail == "all" else read_number("tail", tail, expected, high=sys.maxsize),
    )
