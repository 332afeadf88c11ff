"""Collects from the nodes what they and their tasks use of CPU, memory, disk and network.

`node_queries` sends the orders. The newest samples are shared by all who request them within a
second, so that several viewers cost no more than one. A node that does not respond is listed with
the reason. For a while it then gets a short timeout, so that it does not delay the other samples.
"""

import asyncio
from collections.abc import Iterable, Mapping, Sequence, Set
from math import ceil
from typing import Final

from cluster.dispatcher.dispatcher import Dispatcher
from cluster.dispatcher.node_queries import why_missing
from cluster.model.ids import NewId, NodeId
from cluster.model.messages.usage import (
    LONG_HISTORY_S,
    LONG_STEP_S,
    SERIES_MEMBERS,
    SHORT_HISTORY_S,
    STEP_S,
    UsageOrder,
    UsageReport,
    UsageSeries,
    UsageTimes,
)
from cluster.model.nodes.node import Node
from cluster.model.units import SECOND_NS
from cluster.runtime.clock import Clock
from cluster.runtime.task_group import TaskGroup
from cluster.store.transaction import ClusterStore

TIMEOUT_S: Final = 3.0
"""Nodes respond within milliseconds."""

SILENT_TIMEOUT_S: Final = 0.25
"""The timeout of a node that has not responded in time lately."""

SILENT_S: Final = 30.0
"""After this time a silent node gets the full timeout again, as it may be only slow."""

SHARED_S: Final = 1.0
REPORT_DELAY_S: Final = 3
"""A step is requested only when all nodes have recorded it."""

Reports = Sequence[tuple[Node, UsageReport]]  # with an error for a node that has not responded


class UsageQueries:
    """The queries about usage; each raises `NotLeader` unless this manager leads."""

    def __init__(
        self, store: ClusterStore, dispatcher: Dispatcher, clock: Clock, new_id: NewId
    ) -> None:
        self._store = store
        self._dispatcher = dispatcher
        self._clock = clock
        self._new_id = new_id
        self._running = asyncio.Lock()
        self._silent: dict[NodeId, float] = {}  # until when each gets the short timeout
        self._newest: Reports = ()
        self._collected_s = -SHARED_S  # monotonic

    async def usage(self) -> Reports:
        """Return the samples of all nodes, at most a second old, by the nodes' present states."""
        async with self._running:
            nodes = sorted(self._store.view().nodes, key=lambda node: (node.hostname, node.id))
            is_recent = self._clock.monotonic_s() - self._collected_s < SHARED_S
            if not is_recent or _states(nodes) != _states(node for node, _ in self._newest):
                order = UsageOrder(id=self._new_id())
                self._newest = await self._run({node.id: order for node in nodes}, nodes)
                self._collected_s = self._clock.monotonic_s()
            return self._newest

    async def usage_history(
        self, wanted: Mapping[NodeId, str], since_s: float, points: int
    ) -> tuple[UsageTimes, Sequence[UsageSeries], Reports]:
        """Return histories from the nodes that have a part in them.

        Args:
            wanted: the ID of a series for each node to query; equal ones are added up.
            since_s: the beginning, in seconds since 1970; at most a day ago.
            points: the highest number of steps, at least 1.
        """
        nodes = self._store.view().nodes
        times = times_of(self._clock.now() / SECOND_NS, since_s, points)
        order_id = self._new_id()
        members = [node for node in nodes if node.id in wanted]
        orders = {
            node.id: UsageOrder(id=order_id, times=times, series=wanted[node.id])
            for node in members
        }
        reports = await self._run(orders, members)
        found: dict[str, UsageSeries] = {}
        for _, report in reports:
            if (series := report.history) is not None:
                known = found.get(series.id)
                found[series.id] = series if known is None else _sum(known, series)
        return times, tuple(found.values()), reports

    async def _run(self, orders: Mapping[NodeId, UsageOrder], nodes: Sequence[Node]) -> Reports:
        """Send the orders, and return a report or the reason for its absence for each node."""
        able = {node.id for node in nodes if node.status.state == "ready"}
        now_s = self._clock.monotonic_s()
        self._silent = {node: until for node, until in self._silent.items() if until > now_s}
        silent = able & self._silent.keys()
        others = able - self._silent.keys()
        reports: dict[NodeId, UsageReport] = {}

        async def query(some: Set[NodeId], timeout_s: float) -> None:
            chosen = {node_id: order for node_id, order in orders.items() if node_id in some}
            found = await self._dispatcher.queries.run(chosen, UsageReport, timeout_s=timeout_s)
            until_s = self._clock.monotonic_s() + SILENT_S
            for node_id in chosen:
                if node_id in found:
                    reports[node_id] = found[node_id].content
                    self._silent.pop(node_id, None)
                else:
                    self._silent.setdefault(node_id, until_s)

        async with TaskGroup() as group:
            group.create_task(query(others, TIMEOUT_S))
            group.create_task(query(silent, SILENT_TIMEOUT_S))
        return [
            (node, reports.get(node.id) or UsageReport(error=why_missing(node, TIMEOUT_S)))
            for node in nodes
        ]


def times_of(now_s: float, since_s: float, points: int) -> UsageTimes:
    """Return at most `points` steps that nodes have recorded since a time.

    Args:
        now_s: the time, in seconds since 1970.
        since_s: the beginning; nodes have nothing from before the last day.
        points: at least 1.
    """
    until = int(now_s) - REPORT_DELAY_S
    since = int(min(max(since_s, until - LONG_HISTORY_S), until))
    # A step is a multiple of the steps that nodes have recorded for this time.
    unit = STEP_S if since >= until - SHORT_HISTORY_S else LONG_STEP_S
    step = max(1, ceil((until - since) / points / unit)) * unit
    recorded_until = until // STEP_S * STEP_S
    begin = since // step * step
    end = ceil(recorded_until / step) * step
    count = min(points, (end - begin) // step)
    return UsageTimes(start=end - count * step, step_s=step, count=count)


def _states(nodes: Iterable[Node]) -> dict[NodeId, str]:
    return {node.id: node.status.state for node in nodes}


def _sum(one: UsageSeries, other: UsageSeries) -> UsageSeries:
    sums = {name: _plus(getattr(one, name), getattr(other, name)) for name in SERIES_MEMBERS}
    return UsageSeries(id=one.id, **sums)


def _plus(some: Sequence[float | None], others: Sequence[float | None]) -> tuple[float | None, ...]:
    return tuple(_add(first, second) for first, second in zip(some, others, strict=True))


def _add(first: float | None, second: float | None) -> float | None:
    """Add two values; a missing one counts as 0 unless both are missing."""
    if first is None:
        return second
    if second is None:
        return first
    return first + second
