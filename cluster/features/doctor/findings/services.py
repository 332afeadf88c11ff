"""Shows the services whose condition is a problem, or that get poor limits from engines; pure.

The module `cluster` adds these findings to those about nodes.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.conditions.condition import problem_of
from cluster.dispatcher.node_queries import Response
from cluster.model.ids import NodeId, ServiceId
from cluster.model.messages.diagnosis import Finding, NodeDiagnosis, TaskLimits, finding
from cluster.model.nodes.node import Node
from cluster.model.stack import stack_of
from cluster.model.tasks.explanations import explain
from cluster.model.units import Timestamp
from cluster.store.state import ClusterState
from stack.engine_api.wording import format_size

LARGE_LOG_BYTES: Final = 500_000_000
"""Engines set no limit by default, so a smaller log is no reason to warn."""


class _Reported(NamedTuple):
    """The limits that one node reports for the tasks of a service."""

    node: Node
    limits: TaskLimits


def service_findings(state: ClusterState, now: Timestamp) -> Iterator[Finding]:
    """Yield a finding for each service that does not run as requested."""
    for service in state.services:
        reason = problem_of(state, service, now)
        if reason is None or not reason.severity or reason.code == "node":
            continue  # the node has one finding for all its services
        if reason.code == "starting" and reason.severity == "note":
            continue
        name = service.spec.name
        cause = reason.cause
        task = state.task(reason.task_id)
        if reason.code == "lost-data" and task is not None:  # one finding has the stack's command
            cause = explain(task.status).cause
        text = ": ".join(filter(None, (f"service {name}", reason.summary, cause)))
        node = state.node(reason.node_id)
        found = finding(reason.severity, reason.code, node, text, reason.remedy)
        is_serving = any(task.is_serving for task in state.tasks.each("service", service.id))
        found = replace(found, affects_visitors=reason.severity == "note" and is_serving)
        yield found.about(stack=stack_of(service.spec.labels), services=[name, *reason.services])


def database_findings(state: ClusterState) -> Iterator[Finding]:
    """Yield a warning for each mounted SQLite file whose log is not kept with it."""
    with_mounts = (one for one in state.services if one.spec.task_template.container.mounts)
    tasks = (task for one in with_mounts for task in state.tasks.each("service", one.id))
    running = (task for task in tasks if task.status.unsafe_databases and task.is_active)
    users = {one: task for task in running for one in task.status.unsafe_databases}
    for database, task in users.items():
        text = f"service {database.problem}"
        node = state.node(task.node_id)
        found = finding("warning", "volumes.sqlite", node, text, database.remedy)
        yield found.about(services=[task.service_name], key=database.problem)


def limit_findings(
    state: ClusterState, responses: Mapping[NodeId, Response[NodeDiagnosis]]
) -> Iterator[Finding]:
    """Yield warnings about the limits that nodes report of their tasks."""
    by_service: dict[str, list[_Reported]] = {}
    for node in sorted(state.nodes, key=lambda node: node.shown_name):
        limits_by_id = responses[node.id].content.limits if node.id in responses else {}
        for service_id, limits in limits_by_id.items():
            if service := state.service(ServiceId(service_id)):
                by_service.setdefault(service.spec.name, []).append(_Reported(node, limits))
    for name, reports in by_service.items():
        yield from _large_logs(name, reports)
        yield from _unequal_open_files(name, reports)


def _large_logs(name: str, reports: Sequence[_Reported]) -> Iterator[Finding]:
    for node, limits in reports:
        if limits.log_bytes >= LARGE_LOG_BYTES:
            text = f"service {name}: a log has {format_size(limits.log_bytes)} and no limit"
            remedy = "deploy it with logging: {options: {max-size: 50m}}"
            yield finding("warning", "engine.large-log", node, text, remedy).about(services=[name])


def _unequal_open_files(name: str, reports: Sequence[_Reported]) -> Iterator[Finding]:
    """Warn on the node where a service may open the fewest files, if another allows more."""
    known = [report for report in reports if report.limits.open_files]
    if not known:
        return
    known.sort(key=lambda report: report.limits.open_files)
    lowest = known[0]
    highest = known[-1]
    least = lowest.limits.open_files
    most = highest.limits.open_files
    if least != most:
        other = highest.node.shown_name
        text = f"service {name}: may open {least} files here, and {most} on {other}"
        remedy = f"deploy it with ulimits: {{nofile: {least}}}"
        found = finding("warning", "engine.open-files", lowest.node, text, remedy)
        yield found.about(services=[name])
