"""Asks the nodes whether their firewalls close some ports.

`cluster.agent.port_lookup` is the nodes' side.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.dispatcher.dispatcher import Dispatcher
from cluster.model.ids import NewId, NodeId
from cluster.model.messages.closed_ports import PortsOrder, PortsReport
from cluster.model.nodes.node import Node

TIMEOUT_S: Final = 3.0
"""A node that has died unnoticed delays a change by this much, and does not prevent it."""


class NodeFirewalls(NamedTuple):
    """The leader's query about ports."""

    dispatcher: Dispatcher
    new_id: NewId

    async def find_closed_ports(
        self, nodes: Sequence[Node], order: PortsOrder
    ) -> dict[NodeId, PortsReport]:
        """Return the reports of the nodes that respond in time.

        The search for a Compose project takes the engines' time, so it waits for a closed port.
        """
        reports = await self._ask(nodes, replace(order, project=""))
        if order.project and any(report.closed for report in reports.values()):
            reports |= await self._ask([node for node in nodes if node.id in reports], order)
        return reports

    async def _ask(self, nodes: Sequence[Node], order: PortsOrder) -> dict[NodeId, PortsReport]:
        sent = replace(order, id=self.new_id())
        orders = {node.id: replace(sent, own_address=node.status.addr) for node in nodes}
        responses = await self.dispatcher.queries.run(orders, PortsReport, timeout_s=TIMEOUT_S)
        return {node_id: response.content for node_id, response in responses.items()}
