"""Carries what a node and the leader exchange while their session is open.

`worker` gets its assignments, and the leader gets heartbeats (`heartbeat`), statuses (`reporter`),
logs (`log_publisher`) and the acknowledgements of views. `session` runs these loops side by side,
and the first error in one of them ends the session.
"""

import asyncio
import itertools
from collections.abc import Callable
from functools import partial
from typing import Final, NoReturn

from cluster.agent.assignments import expect_sequence
from cluster.agent.heartbeat import HeartbeatTurns, send_heartbeat
from cluster.agent.log_publisher import LogPublisher
from cluster.agent.session_times import SessionTimes
from cluster.agent.worker import Worker
from cluster.errors import NotLeader, OutOfSequence, Unavailable
from cluster.model.ids import NetworkId
from cluster.model.units import SECOND_NS
from cluster.rpc import methods
from cluster.rpc.channel import NodeChannel
from cluster.rpc.error_status import DeadlineExceeded
from cluster.rpc.messages import (
    AcknowledgeViewRequest,
    AssignmentsRequest,
    Empty,
    HeartbeatRequest,
    SessionMessage,
    TaskStatusUpdate,
    UpdateTaskStatusRequest,
)
from cluster.rpc.methods import Method
from cluster.runtime.clock import Clock, pause_ns
from cluster.runtime.log import log
from cluster.runtime.task_group import TaskGroup

HEARTBEAT_PERIODS = 2.0  # until a response is late; a manager counts a node as down after four

_MAX_REPORT_TIMEOUTS: Final = 4
"""Each retry of a report gets one more timeout's worth of time, up to this many."""


class SessionEnded(Unavailable):
    """The manager ended the session."""

    def __init__(self) -> None:
        super().__init__("the manager ended the session")


class SessionTraffic:
    """The loops of an open session; one object serves all sessions of a node."""

    def __init__(
        self,
        worker: Worker,
        clock: Clock,
        times: SessionTimes,
        beat_without_rpc: Callable[[str], int | None],
    ) -> None:
        """Take the arguments of `Session` that have these names."""
        self._worker = worker
        self._clock = clock
        self._times = times
        self._beat_without_rpc = beat_without_rpc
        self._period_s = 0.0

    @property
    def period_s(self) -> float:
        """The last period of heartbeats, 0 before the first session; it grows with the cluster."""
        return self._period_s

    def response_timeout_s(self) -> float:
        """Return the timeout for responses.

        It grows with the number of nodes, as the period does. If a manager is busy, many nodes
        that disconnect and connect again would make it busier.
        """
        return HEARTBEAT_PERIODS * self._period_s

    async def send_heartbeats(self, link: NodeChannel, first: SessionMessage) -> NoReturn:
        """Send heartbeats at the period that the leader asks for."""
        request = HeartbeatRequest(session_id=first.session_id)
        turns = HeartbeatTurns()

        async def beat() -> int:
            period_ns = self._beat_without_rpc(first.session_id)
            if period_ns is not None:
                return period_ns
            timeout_s = max(self._times.heartbeat_timeout_s, self.response_timeout_s())
            if turns.may_skip_call():
                period_ns = await link.beat(first.heartbeat_key, timeout_s=timeout_s)
                if period_ns is not None:
                    turns.skipped_call()
                    return period_ns
            try:
                response = await link.call(methods.HEARTBEAT, request, timeout_s=timeout_s)
            except DeadlineExceeded:
                turns.called(is_late=True)
                raise
            turns.called()
            return response.period_ns

        self._period_s = (first.heartbeat_period_ns or SECOND_NS) / SECOND_NS
        while True:
            await asyncio.sleep(self._period_s)
            if period_ns := await send_heartbeat(beat, link.reach):
                self._period_s = period_ns / SECOND_NS

    async def follow_assignments(self, link: NodeChannel, session_id: str) -> NoReturn:
        """Give the worker its assignments, and request all of them again if one was missed."""
        while True:
            expected = 0
            request = AssignmentsRequest(session_id=session_id)
            try:
                async for message in link.stream(methods.ASSIGNMENTS, request):
                    expected = expect_sequence(expected, message)
                    self._worker.apply(message)
            except OutOfSequence:
                log.warning("missed an assignment, requesting the complete set", expected=expected)
                await asyncio.sleep(self._times.min_pause_s)
                continue
            raise SessionEnded

    async def send_logs(self, link: NodeChannel, bulk_link: NodeChannel) -> NoReturn:
        """Receive the leader's orders for logs on `link`, and send the logs on `bulk_link`."""
        publisher = LogPublisher(self._worker.task, self._worker.log, bulk_link)
        async with TaskGroup() as group:
            async for order in link.stream(methods.LOGS, Empty()):
                publisher.handle(order, group)
            raise SessionEnded

    async def report_statuses(self, link: NodeChannel, session_id: str) -> None:
        """Send the statuses of tasks as they change."""

        async def send(updates: tuple[TaskStatusUpdate, ...]) -> None:
            request = partial(UpdateTaskStatusRequest, session_id=session_id, updates=updates)
            await self._deliver(
                link, methods.UPDATE_TASK_STATUS, lambda: request(sent_at=self._clock.now())
            )

        await self._worker.reporter.run(send)

    async def acknowledge_views(self, link: NodeChannel, session_id: str) -> None:
        """Tell the leader which view of the networks this node has applied."""

        async def send(revision: int, failed: tuple[NetworkId, ...]) -> None:
            request = AcknowledgeViewRequest(
                session_id=session_id, revision=revision, failed=failed
            )
            await self._deliver(link, methods.ACKNOWLEDGE_VIEW, lambda: request)

        await self._worker.acknowledge_views(send)

    async def _deliver[Request](
        self, link: NodeChannel, method: Method[Request, Empty], request: Callable[[], Request]
    ) -> None:
        """Repeat a report until the manager responds; heartbeats show whether it is gone."""
        for failures in itertools.count(1):
            timeout_s = max(self._times.status_timeout_s, self.response_timeout_s())
            timeout_s *= min(failures, _MAX_REPORT_TIMEOUTS)
            try:
                await link.call(method, request(), timeout_s=timeout_s)
            except NotLeader:
                raise
            except Unavailable as error:
                log.warning("cannot report to the leader, retrying", error=str(error))
                await asyncio.sleep(pause_ns(failures) / SECOND_NS)
            else:
                return
