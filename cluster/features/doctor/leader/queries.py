"""Asks all nodes for their checks or their network statistics, and combines the responses."""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field

from cluster.clock import Clock
from cluster.dispatcher.dispatcher import Dispatcher
from cluster.dispatcher.host_check import responding_hosts
from cluster.errors import NotFound, Unavailable
from cluster.features.doctor.findings import cluster as diagnosis
from cluster.features.doctor.leader import network_stats
from cluster.model.diagnosis import Finding, NodeDiagnosis
from cluster.model.ids import NetworkId, NewId
from cluster.model.network_counters import CountersOrder, CountersReport, NetworkCount
from cluster.model.units import Timestamp
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore
from cluster.task_group import TaskGroup


@dataclass(eq=False, repr=False)
class Doctor:
    """The doctor's queries; each raises `NotLeader` unless this manager leads."""

    _store: ClusterStore
    _dispatcher: Dispatcher
    _clock: Clock
    _new_id: NewId
    _of_features: Sequence[Callable[[ClusterState, Timestamp], Iterable[Finding]]] = ()
    _diagnosing: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def diagnose(self) -> tuple[Finding, ...]:
        """Let all nodes run their checks, and return the problems found.

        Raises:
            Unavailable: a diagnosis is running already.
        """
        queries = self._dispatcher.queries
        if self._diagnosing.locked():  # nodes run one at a time
            raise Unavailable("a diagnosis is already running: retry in a few seconds")
        async with self._diagnosing, TaskGroup() as group:
            hosts = group.create_task(responding_hosts(self._store.view().nodes))
            orders = diagnosis.orders_for(self._store.view(), self._new_id())
            responses = await queries.run(orders, NodeDiagnosis, timeout_s=diagnosis.TIMEOUT_S)
        state, now = self._store.view(), self._clock.now()
        further = [one for find in self._of_features for one in find(state, now)]
        lagging = self._dispatcher.lagging()
        return diagnosis.findings(state, responses, now, lagging, hosts.result(), further)

    async def count(self, network_id: NetworkId) -> NetworkCount:
        """Query the nodes in a network for its statistics.

        Raises:
            NotFound: there is no such network.
        """
        queries, state = self._dispatcher.queries, self._store.view()
        network = state.network(network_id)
        if network is None:
            raise NotFound(f"network {network_id} not found")
        members = network_stats.members_of(network, state)
        order = CountersOrder(id=self._new_id(), network_id=network_id)
        responses = await queries.run(
            {node.id: order for node in members}, CountersReport, timeout_s=network_stats.TIMEOUT_S
        )
        return network_stats.summary(network, members, responses)
