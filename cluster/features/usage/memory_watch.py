"""Follows the memory of all nodes on the leader, for `low_memory` and the forecast of a loss.

It asks them as `stack top` does.
"""

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from cluster.errors import ClusterError
from cluster.features.usage.leader import UsageQueries
from cluster.features.usage.low_memory import MemoryState, after_sample, memory_findings
from cluster.model.ids import NodeId
from cluster.model.messages.diagnosis import Finding
from cluster.model.messages.usage import UsageSample
from cluster.model.units import Timestamp
from cluster.runtime.clock import Clock
from cluster.store.state import ClusterState

PERIOD_S: Final = 20.0
"""A new leader has samples before its alerts would call a shortage resolved."""


class MemoryWatch:
    """The memory of the nodes; it knows none unless this manager leads."""

    def __init__(self, queries: UsageQueries, clock: Clock) -> None:
        self._queries = queries
        self._clock = clock
        self._of_nodes: dict[NodeId, MemoryState] = {}

    async def run(self) -> None:
        """Ask the nodes regularly until cancelled."""
        try:
            while True:
                await asyncio.sleep(PERIOD_S)
                with suppress(ClusterError):  # the leadership is ending
                    await self._ask()
        finally:
            self._of_nodes = {}

    def findings(self, state: ClusterState, _: Timestamp) -> Iterator[Finding]:
        """Yield the nodes that are short of memory."""
        return memory_findings(state, self._of_nodes)

    def samples(self) -> dict[NodeId, UsageSample]:
        """Return the last sample of each node, also of one that has stopped responding."""
        return {node_id: memory.sample for node_id, memory in self._of_nodes.items()}

    async def _ask(self) -> None:
        reports = await self._queries.usage()
        now_s = self._clock.monotonic_s()
        of_nodes = {}
        for node, report in reports:
            before = self._of_nodes.get(node.id)
            if report.sample is not None:
                of_nodes[node.id] = after_sample(before, report.sample, now_s)
            elif before is not None:  # a node without memory may well be too slow to respond
                of_nodes[node.id] = before
        self._of_nodes = of_nodes
