"""Describes the node for its `session`, and tells the managers if its engine does not respond.

The description comes from the engine, so a node has no session during such an outage. The report
therefore uses a connection of its own.
"""

import asyncio
from collections.abc import Callable
from typing import Protocol

from cluster.agent.session_times import SessionTimes
from cluster.errors import ClusterError, Unavailable
from cluster.model.nodes.node import NodeDescription
from cluster.rpc import methods
from cluster.rpc.channel import NodeChannel
from cluster.rpc.messages import OutageRequest
from cluster.runtime.clock import Clock

Connect = Callable[[str], NodeChannel]
"""Opens a connection to the manager at an address (host:port)."""


class DescribedNode(Protocol):
    """The node of the session."""

    async def describe(self) -> NodeDescription:
        """Describe the node.

        Raises:
            Unavailable: its engine cannot be reached.
        """
        ...

    async def wait_unreachable(self) -> None:
        """Wait until its engine cannot be reached, or its description may have changed."""
        ...


class EngineOutage(Unavailable):
    """The node's engine does not respond, so the node cannot run tasks."""


class EngineWatch:
    """Knows since when the engine has not responded, and what the managers were told about it."""

    def __init__(
        self, node: DescribedNode, connect: Connect, clock: Clock, times: SessionTimes
    ) -> None:
        self._node = node
        self._connect = connect
        self._clock = clock
        self._times = times
        self._outage_since_s: float | None = None  # since when the engine does not respond
        self._reported_outage = ""  # the reason that the managers know
        self._is_hanging = False  # the last failure was no refusal, but took long

    @property
    def has_outage(self) -> bool:
        """Whether the engine did not respond when it was last asked."""
        return self._outage_since_s is not None

    async def describe(self) -> NodeDescription:
        """Describe the node, and record when an outage of its engine begins or ends."""
        began_s = self._clock.monotonic_s()
        try:
            description = await self._node.describe()
        except ClusterError as error:
            self._is_hanging = self._clock.monotonic_s() - began_s >= self._times.outage_after_s
            if self._outage_since_s is None:
                self._outage_since_s = began_s
            raise EngineOutage(str(error)) from error
        self._outage_since_s = None
        return description

    async def describe_with_retries(self) -> NodeDescription:
        """Describe the node, and retry while its engine may be restarting."""
        deadline_s = self._clock.monotonic_s() + self._times.engine_timeout_s
        while True:
            try:
                return await self.describe()
            except EngineOutage:
                if self._clock.monotonic_s() >= deadline_s:
                    raise
                await asyncio.sleep(self._times.engine_retry_s)

    async def report_outage(
        self, addr: str, outage: EngineOutage, *, has_ended_session: bool
    ) -> ClusterError:
        """Report to a manager that this node's engine does not respond, once for each reason.

        An engine that is only restarting is not reported: its tasks would move at once. The
        leader of a session that the outage has just ended is told in any case. It refuses the
        report for now, but knows that this node's containers are not merely silent.

        Returns:
            What the next attempt depends on: the outage, or the manager's error.
        """
        reason = str(outage)
        lasted_s = self._clock.monotonic_s() - (self._outage_since_s or 0.0)
        is_restarting = lasted_s < self._times.outage_after_s and not has_ended_session
        if is_restarting or not addr or reason == self._reported_outage:
            return outage
        try:
            async with self._connect(addr) as link:
                request = OutageRequest(reason=reason, is_hanging=self._is_hanging)
                await link.call(
                    methods.REPORT_OUTAGE, request, timeout_s=self._times.outage_timeout_s
                )
        except ClusterError as error:
            return error
        self._reported_outage = reason
        return outage

    def forget_report(self) -> None:
        """Record that a session has opened, so that the next outage is reported again."""
        self._reported_outage = ""
