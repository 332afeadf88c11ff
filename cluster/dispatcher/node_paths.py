"""Asks nodes whether certain paths exist there, for callers that may use bind mounts on them.

`cluster.agent.path_lookup` is the nodes' side.
"""

from collections.abc import Iterable
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.dispatcher.dispatcher import Dispatcher
from cluster.model.ids import NewId, NodeId
from cluster.model.node import Node
from cluster.model.node_paths import FEATURE, PathsOrder, PathsReport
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
        if not order.paths or (token is not None and "host-binds" not in token.allowed):
            return {}
        is_for_workers = token is not None and WORKERS_ONLY in token.allowed
        order = replace(order, id=self.new_id())
        orders = {
            node.id: order
            for node in nodes
            if node.status.state == "ready" and node.supports(FEATURE)
            if node.role == "worker" or not is_for_workers
        }
        responses = await self.dispatcher.queries.run(orders, PathsReport, timeout_s=TIMEOUT_S)
        reports = {node_id: response.content for node_id, response in responses.items()}
        return {key: one for key, one in reports.items() if len(one.states) == len(order.paths)}
