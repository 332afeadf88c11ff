"""Collects from the state what `ranking` needs to know about a service.

The size of nodes, limits, twins and sites count only for the services that ``stack`` has deployed.
Those of Docker's own clients are ranked by their numbers of tasks, as in Docker Swarm.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from functools import cached_property
from typing import Final

from cluster.locality.sites import RelationCache
from cluster.locality.task_places import TaskPlaces
from cluster.model.ids import NodeId, ServiceId
from cluster.model.services.service import Service
from cluster.model.units import Timestamp
from cluster.scheduler.failures import RecentFailures
from cluster.scheduler.node_set import NodeSet
from cluster.scheduler.ranking import Rank, RankingCriteria
from cluster.scheduler.requirements import memory_limit_of
from cluster.scheduler.site_places import SitePlaces
from cluster.store.deployed_services import is_deployed_by_stack
from cluster.store.state import ClusterState

MAX_TWINS: Final = 15
"""More services of one kind do not replicate each other, and are spread by their number alone."""


class Criteria:
    """The criteria of all services in one state; `sites` must be told of each placed task."""

    def __init__(
        self, state: ClusterState, now: Timestamp, nodes: NodeSet, cache: RelationCache
    ) -> None:
        self.sites = SitePlaces(state, nodes, cache)
        self._state = state
        self._now = now
        self._nodes = nodes

    @cached_property
    def failures(self) -> RecentFailures:
        """The recent failures of all services."""
        return RecentFailures(self._state, self._now)

    def of(self, service: Service, spec_version: int, data: TaskPlaces) -> RankingCriteria:
        """Return the criteria for the next tasks of a service; `data` knows where storage is."""
        failures = self.failures.of(service.id, spec_version)
        if not self.is_of_stack(service):
            return RankingCriteria(service.id, failures)
        pull = self.sites.pull_on(service, self._site_of(service, data), data)
        return RankingCriteria(
            service.id,
            failures,
            counts_size=True,
            limit_bytes=memory_limit_of(service.spec.task_template),
            following_bytes=pull.following_bytes,
            twins=self._twins_of(service),
            site=pull.nodes,
        )

    def is_of_stack(self, service: Service) -> bool:
        """Whether ``stack`` has deployed a service, and not one of Docker's own clients."""
        return is_deployed_by_stack(self._state, service.spec.name, service.spec.labels)

    def _site_of(self, service: Service, data: TaskPlaces) -> Sequence[Service]:
        """Return the parts of the service's site, or of one whose storage it shares.

        A worker that is placed first decides the node of a volume that it shares with a site.
        """
        sites = self.sites.relations_of(service).sites
        if not sites or service.id in sites:
            return self.sites.parts_of(service)
        groups = map(data.storages.group_of, sorted(data.storages.needs_of(service)))
        sharing = (other for group in groups for other in group.services)
        part = next((other for other in sharing if other.id in sites), None)
        return self.sites.parts_of(part) if part is not None else ()

    def _twins_of(self, service: Service) -> Counter[NodeId]:
        """Count the tasks of the service's twins on each node."""
        twins = self.sites.relations_of(service).twins.get(service.id, ())
        counts: Counter[NodeId] = Counter()
        if len(twins) > MAX_TWINS:
            return counts
        for twin in (one for one in twins if one != service.id):
            for load in self._nodes.nodes_with(twin):
                counts[load.id] += load.tasks_of_service[twin]
        return counts


def ranking_for_data(
    state: ClusterState, service: Service | None, now: Timestamp
) -> Callable[[NodeId], Rank]:
    """Return what ranks the nodes for a volume, which the task of `service` will follow."""
    nodes = NodeSet(state, ())
    if service is None:
        unused = RankingCriteria(ServiceId(""))
        return lambda node_id: unused.rank(nodes.nodes[node_id])
    criteria = Criteria(state, now, nodes, RelationCache())
    of_service = criteria.of(service, service.spec_version, TaskPlaces(state, now))
    return lambda node_id: of_service.rank(nodes.nodes[node_id])._replace(replicas=0)
