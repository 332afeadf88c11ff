"""Responds to the leader's queries about this node, with the handlers that features have added.

Queries come with a session's messages. `cluster.dispatcher.node_queries` is the leader's side.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, Final

from cluster.agent.session import Session
from cluster.errors import ClusterError
from cluster.model.messages.closed_ports import PortsOrder
from cluster.model.messages.diagnosis import DiagnosisOrder
from cluster.model.messages.network_counters import CountersOrder
from cluster.model.messages.node_images import ImagesOrder
from cluster.model.messages.node_paths import PathsOrder
from cluster.model.messages.usage import UsageOrder
from cluster.rpc.messages import DiagnosisRequest, Empty, ReportRequest, SessionMessage
from cluster.rpc.methods import Method
from cluster.runtime.log import log
from cluster.runtime.task_group import TaskGroup

REPORT_TIMEOUT_S: Final = 8.0
REPORT_TRIES: Final = 10
REPORT_PAUSE_S: Final = 0.5

Order = DiagnosisOrder | CountersOrder | ImagesOrder | PathsOrder | PortsOrder | UsageOrder
_Report = Method[Any, Empty]


class QueryResponder:
    """Carries out each order once and reports the result to the leader."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._handlers: dict[type, tuple[Callable[[Any], Awaitable[Any]], _Report]] = {}
        self._orders: asyncio.Queue[Order] = asyncio.Queue()
        self._received: frozenset[str] = frozenset()  # IDs of orders in the last message

    def handle[T: Order](
        self, kind: type[T], respond: Callable[[T], Awaitable[Any]], method: _Report
    ) -> None:
        """Carry out the orders of one kind with `respond`, and report the results by `method`."""
        self._handlers[kind] = respond, method

    def receive(self, message: SessionMessage) -> None:
        """Queue the new orders in a session's message."""
        diagnoses = () if message.diagnosis is None else (message.diagnosis,)
        orders = (
            *diagnoses,
            *message.counters,
            *message.images,
            *message.usage,
            *message.paths,
            *message.ports,
        )
        for order in orders:
            if order.id not in self._received and type(order) in self._handlers:
                self._orders.put_nowait(order)
        self._received = frozenset(order.id for order in orders)

    async def run(self) -> None:
        """Carry out orders until cancelled."""
        async with TaskGroup() as group:
            while True:
                group.create_task(self._respond(await self._orders.get()), name="query")

    async def _respond(self, order: Order) -> None:
        """Send a response, also if the session has just ended and the next one is not open yet."""
        respond, method = self._handlers[type(order)]
        answer = await respond(order)
        for _ in range(REPORT_TRIES):
            request: object = ReportRequest(order_id=order.id, answer=answer)
            if isinstance(order, DiagnosisOrder):
                session_id = self._session.session_id
                request = DiagnosisRequest(
                    session_id=session_id, order_id=order.id, diagnosis=answer
                )
            try:
                await self._session.call(method, request, timeout_s=REPORT_TIMEOUT_S)
            except ClusterError as error:
                log.info("cannot report to the leader, retrying", error=str(error))
                await asyncio.sleep(REPORT_PAUSE_S)
            else:
                break
