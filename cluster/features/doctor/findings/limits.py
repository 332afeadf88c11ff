"""Finds logs that grow without a limit, and limits of open files that differ between nodes; pure.

Both come from the settings of each node's engine. `diagnosis` adds these findings to the others.
"""

from collections.abc import Iterator, Mapping
from operator import itemgetter
from typing import Final

from cluster.dispatcher.node_queries import Response
from cluster.model.diagnosis import Finding, NodeDiagnosis, TaskLimits, finding
from cluster.model.ids import NodeId, ServiceId
from cluster.model.node import Node
from cluster.store.state import ClusterState

LARGE_LOG_BYTES: Final = 500_000_000
"""Engines set no limit by default, so a smaller log is no reason to warn."""


def limit_findings(
    state: ClusterState, responses: Mapping[NodeId, Response[NodeDiagnosis]]
) -> Iterator[Finding]:
    """Yield warnings about the limits that nodes report of their tasks."""
    reported: dict[str, list[tuple[Node, TaskLimits]]] = {}
    for node in sorted(state.nodes, key=lambda node: node.shown_name):
        limits = responses[node.id].content.limits if node.id in responses else {}
        for service_id, one in limits.items():
            if service := state.service(ServiceId(service_id)):
                reported.setdefault(service.spec.name, []).append((node, one))
    for name, found in reported.items():
        for node, one in found:
            if one.log_bytes >= LARGE_LOG_BYTES:
                text = f"service {name}: a log has {one.log_bytes // 1_000_000} MB and no limit"
                remedy = "deploy it with logging: {options: {max-size: 50m}}"
                yield finding("warning", "engine", node, text, remedy)
        files = sorted(
            ((one.open_files, n) for n, one in found if one.open_files), key=itemgetter(0)
        )
        if files and files[0][0] != files[-1][0]:
            (least, node), (most, other) = files[0], files[-1]
            text = f"service {name}: may open {least} files here, and {most} on {other.shown_name}"
            remedy = f"deploy it with ulimits: {{nofile: {least}}}"
            yield finding("warning", "engine", node, text, remedy)
