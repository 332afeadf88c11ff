"""Finds the services of a stack that should share a node, because they fail together anyway.

A *site* is a service that visitors reach, with all that it needs (`service_needs`). Sites that need
one service are one site. Its *parts* are those of its services that run on a single node. The loss
of any part takes the site down, so each further node that they use adds to the risk.

Services with several replicas are no parts, and neither are `twins`: both are safer when they are
spread. Nor is a worker, which no visitor waits for. Everything follows from the specs, so nothing
is stored. `cluster.scheduler.site_places` says where the parts belong.
"""

from collections.abc import Iterable, Mapping, Sequence
from functools import cached_property
from operator import is_

from cluster.locality.graphs import in_both_directions, joined, reached
from cluster.locality.service_needs import ALL_KINDS, needs_in
from cluster.locality.storage import Storage, uses_of
from cluster.locality.twins import groups_of_twins
from cluster.model.ids import ServiceId
from cluster.model.services.service import Service
from cluster.model.volumes.mount_policy import policy_of
from cluster.store.state import ClusterState
from stack.engine_api.extensions import dependencies_of, routes_of
from stack.engine_api.front_proxies import ASKING_THE_ENGINE, has_routes

Related = Mapping[ServiceId, Sequence[ServiceId]]


class StackRelations:
    """How the services of one stack belong together; each answer is computed when it is needed."""

    def __init__(self, state: ClusterState, stack: str) -> None:
        self._needs = needs_in(state, stack)
        self._services = self._needs.calls.services

    def is_of(self, services: Sequence[Service]) -> bool:
        """Whether these services have the very specs from which the relations were computed."""
        known = [service.spec for service in self._services.values()]
        specs = [service.spec for service in services]
        return len(known) == len(specs) and all(map(is_, known, specs, strict=True))

    @cached_property
    def twins(self) -> Related:
        """The group of each service that has twins, with the service itself."""
        groups = groups_of_twins(self._lasting, self._needs)
        return _by_member([service.id for service in group] for group in groups)

    @cached_property
    def sites(self) -> Related:
        """All parts of the site of each part, if there are several."""
        public = [name for name, service in self._services.items() if _is_public(service)]
        if not public:
            return {}
        # What is only awaited counts too, as a site often names only its migration.
        needs = {name: self._needs.of(one, ALL_KINDS) for name, one in self._services.items()}
        edges = {name: needs[name] for name in reached(public, needs) if name in needs}
        single = (service for service in self._lasting if _is_on_one_node(service))
        parts = {service.spec.name for service in single if service.id not in self.twins}
        sites = (self._ids(parts & names) for names in joined(edges))
        return _by_member(site for site in sites if len(site) > 1)

    @cached_property
    def partners(self) -> Related:
        """The services whose data should fail over together with that of each service.

        A failover restores only what was on the lost node. If a database were on another node than
        the uploads of its application, it would keep the rows of files that the backup lacks.
        """
        failing_over = [one for one in self._services.values() if failing_over_of(one)]
        if len(failing_over) <= 1:
            return {}
        candidates = {one.spec.name: one for one in failing_over if one.id not in self.twins}
        edges = {}
        for name, service in candidates.items():
            needs = self._needs.of(service, ALL_KINDS)
            edges[name] = [one for one in needs if one in candidates and not needs[one].is_awaited]
        neighbours = in_both_directions(edges)
        return {candidates[name].id: self._ids(others) for name, others in neighbours.items()}

    def _ids(self, names: Iterable[str]) -> list[ServiceId]:
        return sorted(self._services[name].id for name in names)

    @cached_property
    def _lasting(self) -> list[Service]:
        """The replicated services that do not run to an end."""
        services = self._services.values()
        finishing = {
            name
            for service in services
            for name, dependency in dependencies_of(service.spec.labels).items()
            if dependency.condition == "service_completed_successfully"
        }
        replicated = (one for one in services if one.spec.mode_name == "replicated")
        return [one for one in replicated if not (one.timetable or one.spec.name in finishing)]


class RelationCache:
    """The relations of stacks, which are kept for as long as their specs are unchanged."""

    def __init__(self) -> None:
        self._known: dict[str, StackRelations] = {}

    def of(self, state: ClusterState, stack: str) -> StackRelations:
        """Return the relations of a stack; that takes one step for each of its services."""
        services = state.services.find("stack", stack)
        known = self._known.get(stack)
        if known is None or not known.is_of(services):
            stacks = state.services.index("stack")
            if len(self._known) > len(stacks):
                self._known = {name: one for name, one in self._known.items() if name in stacks}
            known = StackRelations(state, stack)
            self._known[stack] = known
        return known


def failing_over_of(service: Service) -> list[Storage]:
    """Return a service's volumes with `failover_after`, other than those of single replicas."""
    common = (use for use in uses_of(service) if use.is_binding and not use.is_of_slot)
    return [use.storage for use in common if policy_of(use.mount).failover_after_s]


def _is_public(service: Service) -> bool:
    """Whether a service has a port, a domain, or routes for a front proxy."""
    spec = service.spec
    if spec.ports or routes_of(spec.labels):
        return True
    container = spec.task_template.container
    labels = {**spec.labels, **(container.labels or {})}
    variables = [entry.partition("=")[0] for entry in container.env]
    return any(has_routes(kind, labels, variables) for kind in ASKING_THE_ENGINE)


def _is_on_one_node(service: Service) -> bool:
    """Whether a service has one replica, or all its replicas share data."""
    if service.spec.has_one_replica:
        return True
    shared = (use for use in uses_of(service) if use.is_binding and not use.is_of_slot)
    return any(use.storage.kind == "volume" or use.is_written for use in shared)


def _by_member(groups: Iterable[Sequence[ServiceId]]) -> Related:
    return {member: group for group in groups for member in group}
