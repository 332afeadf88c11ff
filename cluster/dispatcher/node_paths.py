"""Asks nodes whether certain paths exist there, for callers that may mount these paths.

`cluster.agent.path_lookup` is the nodes' side.
"""

from collections.abc import Iterable
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.commands.access.harmless_settings import is_public_path
from cluster.dispatcher.dispatcher import Dispatcher
from cluster.model.ids import NewId, NodeId
from cluster.model.messages.node_paths import FEATURE, PathsOrder, PathsReport
from cluster.model.nodes.node import Node
from cluster.model.token import WORKERS_ONLY, DeployToken

TIMEOUT_S: Final = 3.0


class NodePaths(NamedTuple):
    """The leader's query about paths."""

    dispatcher: Dispatcher
    new_id: NewId

    async def find_paths(
        self, nodes: Iterable[Node], order: PathsOrder, token: DeployToken | None
    ) -> dict[NodeId, PathsReport]:
        """Return the reports of those nodes that can and may be asked, and respond in time."""
        paths = order.paths
        if token is not None and "host-binds" not in token.allowed:
            paths = tuple(filter(is_public_path, paths))
        if not paths:
            return {}
        is_for_workers = token is not None and WORKERS_ONLY in token.allowed
        sent = replace(order, id=self.new_id(), paths=paths)
        orders = {
            node.id: sent
            for node in nodes
            if node.status.state == "ready" and node.offers(FEATURE)
            if node.role == "worker" or not is_for_workers
        }
        responses = await self.dispatcher.queries.run(orders, PathsReport, timeout_s=TIMEOUT_S)
        reports = {node_id: response.content for node_id, response in responses.items()}
        return {
            node_id: _for_all_paths(report, paths, order)
            for node_id, report in reports.items()
            if len(report.states) == len(paths)
        }


def _for_all_paths(report: PathsReport, sent: tuple[str, ...], order: PathsOrder) -> PathsReport:
    """Return a report in which the paths that were not sent are unknown."""
    known = dict(zip(sent, report.states, strict=True))
    return replace(report, states=tuple(known.get(path, "unknown") for path in order.paths))
