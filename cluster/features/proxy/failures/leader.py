"""Collects the proxies' counts of requests, and stores with each service which of its routes fail.

The counts are in memory only, so the log gets an entry only when a route begins or ceases to fail.
`outages` reports the stored routes.
"""

import asyncio
from collections import defaultdict, deque
from typing import Final

from msgspec.structs import replace

from cluster.errors import ClusterError
from cluster.features.interface import ManagerContext
from cluster.features.proxy.deliveries import running_replicas
from cluster.features.proxy.failures.node import CountRequests, Sample
from cluster.features.proxy.failures.rules import RequestCounts, mostly_fails
from cluster.features.proxy.rules import route_address
from cluster.locality.service_needs import REQUIRED
from cluster.model.ids import ServiceId
from cluster.model.services.service import FailingRoutes, Service
from cluster.model.tasks.task import Task
from cluster.orchestrator.dependency_outages import root_outages
from cluster.runtime.log import log
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.extensions import routes_of

PERIOD_S: Final = 10.0
"""The proxies are asked this often."""

_KEPT_PERIODS: Final = 30
"""A quiet site has five minutes to get enough requests, and is reported for at most as long."""

_Period = dict[str, RequestCounts]  # by the address of the route


class FailureWatch:
    """Watches the requests of all domains during one term of a leader."""

    def __init__(self, manager: ManagerContext) -> None:
        self._store = manager.store
        self._requests = manager.requests
        self._counted_until_s: dict[str, float] = {}  # by task
        self._periods: deque[_Period] = deque(maxlen=_KEPT_PERIODS)
        self._spec_versions: dict[ServiceId, int] = {}

    async def run(self) -> None:
        """Count and judge, until cancelled."""
        while True:
            await asyncio.sleep(PERIOD_S)
            with log.warning_on(ClusterError, event="cannot store the failing domains"):
                await self.look()

    async def look(self) -> None:
        """End a period."""
        is_first = not self._periods
        period = await self._collect(running_replicas(self._store.view()))
        self._periods.append({} if is_first else period)  # the first counts may be days old
        state = self._store.view()
        self._forget_outdated(state)
        if not is_first and self._changed_services(state):
            await self._store.update(self._write)

    async def _collect(self, tasks: list[Task]) -> _Period:
        period: _Period = defaultdict(RequestCounts)
        before = self._counted_until_s
        self._counted_until_s = {task.id: before.get(task.id, 0.0) for task in tasks}
        for task in tasks:
            node = self._store.view().node(task.node_id)
            if node is None or node.description is None:
                continue
            step = CountRequests(task_id=task.id, after_s=self._counted_until_s[task.id])
            with log.warning_on(ClusterError, event="cannot count requests", task=task.id):
                sample = await self._requests.ask(node, step, Sample, timeout_s=PERIOD_S)
                self._counted_until_s[task.id] = sample.last_s or step.after_s
                for path, counts in sample.routes.items():
                    period[route_address(path)].add(counts)
        return period

    def _forget_outdated(self, state: ClusterState) -> None:
        """Judge a release by its own requests, and not by those while its database was away."""
        before = self._spec_versions
        self._spec_versions = {service.id: service.spec_version for service in state.services}
        for service in state.services:
            routes = routes_of(service.spec.labels)
            is_updated = before.get(service.id, service.spec_version) != service.spec_version
            if routes and (is_updated or root_outages(state, service, REQUIRED)):
                for route in routes:
                    for period in self._periods:
                        period.pop(route.address, None)

    def _changed_services(self, state: ClusterState) -> list[Service]:
        changed = []
        for service in state.services:
            addresses = tuple(
                route.address
                for route in routes_of(service.spec.labels)
                if mostly_fails(route.path, self._counts_of(route.address))
            )
            is_known = self._spec_versions.get(service.id) == service.spec_version
            if is_known and addresses != service.failing_addresses:
                failing = FailingRoutes(addresses=addresses, spec_version=service.spec_version)
                changed.append(replace(service, failing_routes=failing if addresses else None))
        return changed

    def _counts_of(self, address: str) -> list[RequestCounts]:
        return [period[address] for period in self._periods if address in period]

    def _write(self, tx: Transaction) -> None:
        for service in self._changed_services(tx.state):
            tx.update(service)
