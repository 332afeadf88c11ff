"""Asks all nodes for their checks or their network statistics, and combines the responses."""

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from cluster.dispatcher.dispatcher import Dispatcher
from cluster.dispatcher.host_check import responding_hosts
from cluster.errors import NotFound, Unavailable
from cluster.features.doctor.findings import cluster as diagnosis
from cluster.features.doctor.leader import network_stats
from cluster.features.interface import Findings, Loop, Monitor
from cluster.model.ids import NetworkId, NewId, NodeId
from cluster.model.messages.diagnosis import PROBE_S, Finding, NodeDiagnosis
from cluster.model.messages.network_counters import CountersOrder, CountersReport
from cluster.runtime.clock import Clock
from cluster.runtime.computation import compute
from cluster.runtime.task_group import TaskGroup
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore

ASK_EVERY_S: Final = 900.0  # for alerts; the checks load all nodes for some seconds
CONFIRM_AFTER_S: Final = 50.0  # a change in what nodes report is checked before it causes an alert

HANG_S: Final = 2 * PROBE_S
"""A query that takes longer, and in which a program does not answer, has met a hang."""


class _Query(NamedTuple):
    """What one query of all nodes has brought."""

    responses: diagnosis.Responses
    hosts: Mapping[NodeId, bool]
    began_s: float
    ended_s: float

    def has_met_hang(self, state: ClusterState) -> bool:
        """Whether it has waited in vain for a node, its ``stack-netd`` or its engine."""
        reports = {node_id: response.content for node_id, response in self.responses.items()}
        is_missing = any(node.id not in reports for node in state.nodes.each("state", "ready"))
        is_partial = any(one.network is None or one.is_engine_slow for one in reports.values())
        return self.ended_s - self.began_s > HANG_S and (is_missing or is_partial)


class Doctor:
    """The doctor's queries; each raises `NotLeader` unless this manager leads.

    `of_features` find the problems of features, and `try_logins` runs beside each query of nodes.
    `of_state` find further problems in the state alone, so they run outside the event loop.
    """

    def __init__(
        self,
        store: ClusterStore,
        dispatcher: Dispatcher,
        clock: Clock,
        new_id: NewId,
        of_features: Sequence[Findings] = (),
        try_logins: Loop = lambda: asyncio.sleep(0),
        of_state: Sequence[Findings] = (),
    ) -> None:
        self._store = store
        self._dispatcher = dispatcher
        self._clock = clock
        self._new_id = new_id
        self._of_features = of_features
        self._try_logins = try_logins
        self._of_state = of_state
        self._asking = asyncio.Lock()  # nodes run one diagnosis at a time
        self._diagnosing = asyncio.Lock()  # held for a user
        self._with_hang: _Query | None = None  # the last query, if it has met one

    async def diagnose(self) -> tuple[Finding, ...]:
        """Let all nodes run their checks, and return the problems found.

        Raises:
            Unavailable: a diagnosis is running already.
        """
        if self._diagnosing.locked():
            raise Unavailable("a diagnosis is already running: retry in a few seconds")
        async with self._diagnosing:
            return await self._ask_nodes()

    def monitor(self) -> Monitor:
        """Return the function by which alerts get the current problems.

        Each call examines the state. The nodes are asked only now and then, and what they have
        reported last is included until the next time. That comes early if a node was away at the
        last query and is back, as its problems would otherwise seem to have ended. Such a node
        is soon asked again, because a host that has just booted does not show all of them yet.
        """
        of_nodes: dict[str, Finding] = {}  # by subject, what only the last query of nodes found
        ask_at_s = self._clock.monotonic_s()
        away: set[NodeId] = set()

        async def current() -> Sequence[Finding]:
            nonlocal of_nodes, ask_at_s, away
            nodes = self._store.view().nodes
            away_now = {node.id for node in nodes if node.status.state != "ready"}
            has_returned = not away <= away_now
            is_due = self._clock.monotonic_s() >= ask_at_s or has_returned
            asked = await self._ask_nodes() if is_due else ()
            in_state = {problem.subject: problem for problem in await self._findings(None, {})}
            if is_due:
                latest = {
                    problem.subject: problem for problem in asked if problem.subject not in in_state
                }
                has_changed = latest.keys() != of_nodes.keys()
                pause_s = CONFIRM_AFTER_S if has_changed or has_returned else ASK_EVERY_S
                of_nodes = latest
                away = away_now
                ask_at_s = self._clock.monotonic_s() + pause_s
            return list((in_state | of_nodes).values())

        return current

    async def _ask_nodes(self) -> tuple[Finding, ...]:
        """Query the nodes, unless a query that ends meanwhile has met a hang.

        Another one would wait as long again, or miss a daemon that its watchdog has just restarted.
        """
        asked_s = self._clock.monotonic_s()
        async with self._asking:
            query = self._with_hang
            if query is None or query.ended_s <= asked_s:
                query = await self._query()
                self._with_hang = query if query.has_met_hang(self._store.view()) else None
        return await self._findings(query.responses, query.hosts)

    async def _query(self) -> _Query:
        queries = self._dispatcher.queries
        began_s = self._clock.monotonic_s()
        async with TaskGroup() as group:
            group.create_task(self._try_logins())
            hosts = group.create_task(responding_hosts(self._store.view().nodes))
            orders = diagnosis.orders_for(self._store.view(), self._new_id())
            responses = await queries.run(orders, NodeDiagnosis, timeout_s=diagnosis.TIMEOUT_S)
        return _Query(responses, hosts.result(), began_s, self._clock.monotonic_s())

    async def _findings(
        self, responses: diagnosis.Responses | None, hosts: Mapping[NodeId, bool]
    ) -> tuple[Finding, ...]:
        state = self._store.view()
        now = self._clock.now()
        further = [problem for find in self._of_features for problem in find(state, now)]
        lagging = self._dispatcher.lagging()

        def examine() -> tuple[Finding, ...]:
            in_state = [problem for find in self._of_state for problem in find(state, now)]
            return diagnosis.findings(state, responses, now, lagging, hosts, further + in_state)

        return await compute(examine)

    async def count(self, network_id: NetworkId) -> dict[str, Any]:
        """Query the nodes in a network for its statistics.

        Raises:
            NotFound: there is no such network.
        """
        queries = self._dispatcher.queries
        state = self._store.view()
        network = state.network(network_id)
        if network is None:
            raise NotFound(f"network {network_id} not found")
        members = network_stats.members_of(network, state)
        order = CountersOrder(id=self._new_id(), network_id=network_id)
        responses = await queries.run(
            {node.id: order for node in members}, CountersReport, timeout_s=network_stats.TIMEOUT_S
        )
        return network_stats.summary(network, members, responses)
