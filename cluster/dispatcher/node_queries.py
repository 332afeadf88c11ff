"""Sends a query of the leader to many nodes at once, and collects their short responses.

The order for a node travels in its session's messages, and the node responds with an RPC of its
own. Features define the queries: which node gets which order, and what follows from the responses.
`cluster.agent.query_responder` is the nodes' side.
"""

import asyncio
from collections.abc import Mapping
from typing import Any

import msgspec

from cluster.dispatcher.session import Order, Session
from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.model.units import Timestamp
from cluster.runtime.clock import Clock
from cluster.runtime.task_group import wait_at_most


class Response[T](msgspec.Struct, frozen=True, kw_only=True):
    """What a node returned, and the leader's time when it sent the order and got the response."""

    sent_at: Timestamp
    received_at: Timestamp
    content: T


def why_missing(node: Node, timeout_s: float) -> str:
    """Return why there is no response from a node, as a clause that begins with "it"."""
    if node.status.state != "ready":
        return f"it is {node.status.state}"
    return f"it did not respond within {timeout_s:.0f} s"


class NodeQueries:
    """The queries that wait for responses; any number may run at a time."""

    def __init__(self, sessions: Mapping[NodeId, Session], clock: Clock) -> None:
        """Send orders through `sessions`: the open ones, by node, as they are at any time."""
        self._sessions = sessions
        self._clock = clock
        self._running: list[_Query[Any]] = []

    async def run[T](
        self, orders: Mapping[NodeId, Order], response_type: type[T], *, timeout_s: float
    ) -> dict[NodeId, Response[T]]:
        """Send each node its order and return the responses that arrive in time.

        Nodes without a session are left out. One that opens another session before it has
        responded gets its order again.

        Args:
            orders: all with the same ID, which no other query has.
            response_type: anything else that a node returns is ignored.
            timeout_s: how long to wait for the last response.
        """
        query = _Query(
            {node: order for node, order in orders.items() if node in self._sessions},
            response_type,
            self._clock.now(),
        )
        self._running.append(query)
        try:
            for node_id in query.orders:
                self._sessions[node_id].node_changed.set()
            if query.orders:
                await wait_at_most(timeout_s, query.completed.wait())
        finally:
            self._running.remove(query)
        return query.responses

    def receive(self, node_id: NodeId, order_id: str, content: object) -> None:
        """Accept a node's response, unless no query waits for it any more."""
        for query in self._running:
            order = query.orders.get(node_id)
            if order is None or order.id != order_id:
                continue
            if isinstance(content, query.response_type):
                del query.orders[node_id]
                query.responses[node_id] = Response(
                    sent_at=query.sent_at, received_at=self._clock.now(), content=content
                )
                if not query.orders:
                    query.completed.set()

    def orders_of(self, node_id: NodeId) -> tuple[Order, ...]:
        """Return the orders to which a node has yet to respond."""
        return tuple(q.orders[node_id] for q in self._running if node_id in q.orders)


class _Query[T](msgspec.Struct, eq=False):
    orders: dict[NodeId, Order]  # of the nodes that have not responded
    response_type: type[T]
    sent_at: Timestamp
    responses: dict[NodeId, Response[T]] = {}
    completed: asyncio.Event = msgspec.field(default_factory=asyncio.Event)
