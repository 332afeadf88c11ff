"""Handles requests for the CPU, memory, network and disk that nodes and tasks use, an extension.

The newest samples and a history of a day come from the nodes; the cluster's state has neither.
Deploy tokens see the tasks of their stacks, and nothing of the hosts.
"""

from collections.abc import Mapping
from typing import Any, Final

from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.convert.objects import all_members
from cluster.api.error_response import json_response
from cluster.api.query import read_number, read_timestamp
from cluster.api.request import ApiRequest
from cluster.api.routing import Routes
from cluster.commands.access.token_scope import denied, stack_of_task
from cluster.commands.lookup import find_node, find_service, find_task
from cluster.errors import InvalidArgument, NotFound
from cluster.features.usage.leader import Reports, UsageQueries
from cluster.model.ids import NodeId
from cluster.model.messages.usage import NodeUsage, TaskUsage, UsageSample
from cluster.model.nodes.node import Node
from cluster.model.stack import stack_of
from cluster.model.tasks.task import Task
from cluster.model.units import SECOND_NS

ROUTES = Routes()

DEFAULT_HISTORY_S: Final = 3600
DEFAULT_POINTS: Final = 240
MAX_POINTS: Final = 1000
_TIME_DIGITS: Final = 3  # milliseconds
_CPU_DIGITS: Final = 4  # a hundredth of a percent of a core


@ROUTES.add("GET", "/stackyard/usage", tokens="stack", dashboard="look", is_plain=True)
async def show_usage(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Show the newest sample of every node, or of what the query names."""
    state = api.state
    query = request.query
    stack = query.get("stack", "")
    service_id = find_service(state, query["service"]).id if query.get("service") else None
    node_id = find_node(state, query["node"]).id if query.get("node") else None
    if stack and not any(stack_of(service.spec.labels) == stack for service in state.services):
        raise NotFound(f"stack {stack} not found")
    used = await api.node.leading_part(UsageQueries).usage()
    reports = [(node, report) for node, report in used if node_id in {None, node.id}]
    samples = [(node, report.sample) for node, report in reports if report.sample is not None]
    tasks = []
    for usage in (usage for _, sample in samples for usage in sample.tasks):
        task = state.task(usage.task_id)
        if task is None or service_id not in {None, task.service_id}:
            continue
        task_stack = stack_of_task(state, task)
        if stack in {"", task_stack}:
            tasks.append(_task(task, task_stack, usage))
    return json_response(
        {
            "Nodes": [_node(node, sample, is_limited=api.is_limited) for node, sample in samples],
            "Tasks": tasks,
            "Missing": _missing(reports),
        }
    )


@ROUTES.add("GET", "/stackyard/usage/history", tokens="stack", dashboard="look", is_plain=True)
async def show_history(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Show what a node, service or task has used in the last day; without one, each node."""
    wanted, names = _series(api, request.query)
    since = read_timestamp("since", request.query.get("since"))
    default_s = api.clock.now() / SECOND_NS - DEFAULT_HISTORY_S
    since_s = default_s if since is None else since / SECOND_NS
    text = request.query.get("points") or str(DEFAULT_POINTS)
    points = read_number("points", text, f"1 to {MAX_POINTS}", low=1, high=MAX_POINTS)
    queries = api.node.leading_part(UsageQueries)
    times, series, reports = await queries.usage_history(wanted, since_s, points)
    return json_response(
        {
            "Times": [times.start + step * times.step_s for step in range(times.count)],
            "Series": [
                {"Name": names.get(line.id, line.id), **all_members(line)} for line in series
            ],
            "Missing": _missing(reports),
        }
    )


def _series(
    api: RequestContext, query: Mapping[str, str]
) -> tuple[Mapping[NodeId, str], Mapping[str, str]]:
    """Return the series to request from each node, and what users call them."""
    given = [key for key in ("node", "service", "task") if query.get(key)]
    if len(given) > 1:
        raise InvalidArgument(f"only one of {' and '.join(given)} can be given")
    state = api.state
    if "service" in given:
        service = find_service(state, query["service"])
        return {node.id: service.id for node in state.nodes}, {service.id: service.spec.name}
    if "task" in given:
        task = find_task(state, query["task"])
        return {task.node_id: task.id} if task.node_id else {}, {task.id: task.name}
    if api.caller.token is not None and api.is_limited:
        way_out = "name one of its services, or an administrator's"
        raise denied(api.caller.token, "see what nodes use", way_out)
    nodes = [find_node(state, query["node"])] if given else list(state.nodes)
    return {node.id: node.id for node in nodes}, {node.id: node.shown_name for node in nodes}


def _node(node: Node, sample: UsageSample, *, is_limited: bool) -> dict[str, Any]:
    named = {"NodeID": node.id, "Hostname": node.shown_name, "At": round(sample.at, _TIME_DIGITS)}
    return named if is_limited else named | _rounded(sample.node)


def _missing(reports: Reports) -> list[dict[str, str]]:
    failed = ((node, report.error) for node, report in reports if report.error)
    return [{"NodeID": node.id, "Hostname": node.shown_name, "Reason": why} for node, why in failed]


def _rounded(usage: NodeUsage | TaskUsage) -> dict[str, Any]:
    """Return a sample with as many digits as anybody needs."""
    shown = all_members(usage)
    shown["CpuCores"] = round(usage.cpu_cores, _CPU_DIGITS)
    return shown | {name: round(shown[name]) for name in shown if name.endswith("PerS")}


def _task(task: Task, stack: str, usage: TaskUsage) -> dict[str, Any]:
    return _rounded(usage) | {
        "ServiceID": task.service_id,
        "NodeID": task.node_id,
        "Name": task.name,
        "Service": task.service_name,
        "Stack": stack,
    }
