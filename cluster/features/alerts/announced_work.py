"""Finds the problems that announced work explains, so that `rules` waits longer with them; pure.

Work is *announced* if the state shows it: the reboot of a node by ``stack node reboot``, the
transfer of a volume, and the rollback of a stack with its data. Nodes of two releases show an
upgrade. A finding is matched by its objects.
"""

from collections.abc import Iterator, Set
from typing import Final, NamedTuple

from cluster.commands.deployments.leases import held_lease
from cluster.conditions.condition import is_starting
from cluster.locality.homes import homes_of
from cluster.locality.service_needs import DECLARED, needed_services
from cluster.model.messages.diagnosis import Finding
from cluster.model.nodes.node import Node
from cluster.model.services.service import Service
from cluster.model.stack import stack_of
from cluster.model.tasks.volume_mounts import volumes_of_service
from cluster.model.units import Timestamp
from cluster.store.outages import up_since
from cluster.store.proxy import proxy_service
from cluster.store.state import ClusterState
from stack.engine_api.extensions import routes_of
from stack.engine_api.well_known import REBOOT_LABEL

OVERRUN_S: Final = 600.0
"""A server reboots and starts its databases within this time, even if it tests its hardware."""

UNFINISHED_S: Final = 3600.0
"""Work that is still announced after this time was probably given up halfway."""

_OF_WORK_ITSELF: Final = frozenset({"versions", "reboot"})
"""The findings of these checks say no more than that work has begun."""

_UNDISTURBED: Final = frozenset(
    {"disk", "memory", "certificates", "logins", "tokens", "subnets", "alerts"}
)
"""No work explains the findings of these checks."""


class Work(NamedTuple):
    """What announced work disturbs at one moment; the nodes are those that are being rebooted."""

    node_ids: Set[str] = frozenset()
    node_names: Set[str] = frozenset()
    services: Set[str] = frozenset()
    volumes: Set[str] = frozenset()
    domains: Set[str] = frozenset()

    def patience_s(self, problem: Finding) -> float:
        """Return how long a problem that begins now is expected to last; 0 if it is unexpected."""
        if problem.check in _OF_WORK_ITSELF:
            return UNFINISHED_S
        if problem.check in _UNDISTURBED:
            return 0.0
        is_explained = (
            problem.node_id in self.node_ids
            or not self.node_names.isdisjoint(problem.nodes)
            or not self.services.isdisjoint(problem.services)
            or not self.volumes.isdisjoint(problem.volumes)
            or not self.domains.isdisjoint(problem.domains)
        )
        return OVERRUN_S if is_explained else 0.0


def rebooting_nodes(state: ClusterState) -> list[Node]:
    """Return the nodes whose reboot has begun, and has not ended."""
    return [node for node in state.nodes if node.spec.labels.get(REBOOT_LABEL)]


def work_in(state: ClusterState, now: Timestamp) -> Work:
    """Return what the announced work of a state disturbs."""
    nodes = rebooting_nodes(state)
    node_ids = {node.id for node in nodes}
    node_names = {node.shown_name for node in nodes}
    stopped_volumes = set()
    volumes = {backup.volume for node in nodes for backup in node.backups}
    for name, home in homes_of(state).items():
        node = state.node(home.node_id)
        # The transfer of a lost node's volume ends an outage that nobody has announced.
        hold = home.hold if node is not None and node.status.state != "down" else None
        if home.node_id in node_ids or (hold is not None and not hold.is_open):
            stopped_volumes.add(name)
        elif hold is not None:
            volumes.add(name)  # its services go on, but it gets no backups
    stopped = list(_stopped_services(state, node_ids, stopped_volumes, now))
    disturbed = (*stopped, *_sufferers(state, stopped))
    services = {service.spec.name for service in disturbed}
    domains = {route.address for one in disturbed for route in routes_of(one.spec.labels)}
    return Work(node_ids, node_names, services, volumes | stopped_volumes, domains)


def _stopped_services(
    state: ClusterState, node_ids: Set[str], volumes: Set[str], now: Timestamp
) -> Iterator[Service]:
    """Yield the services whose tasks the work stops, or has moved and that are still starting."""
    rolling_back = {one.name for one in state.stacks if one.data_rollback and held_lease(one, now)}
    has_round = state.cluster is not None and state.cluster.spec.labels.get(REBOOT_LABEL)
    moves_tasks = bool(has_round or node_ids)  # a round ends by rebalancing them
    if not (moves_tasks or volumes or rolling_back):
        return
    for service in state.services:
        if (
            stack_of(service.spec.labels) in rolling_back
            or not volumes.isdisjoint(volumes_of_service(service))
            or not node_ids.isdisjoint(_last_nodes(state, service))
            or (moves_tasks and is_starting(state, service, now))
        ):
            yield service


def _last_nodes(state: ClusterState, service: Service) -> set[str]:
    """Return the node on which each replica of a service was placed last."""
    placed = (task for task in state.tasks_of_service(service.id) if task.node_id)
    in_order = sorted(placed, key=lambda task: task.meta.created_at)
    return set({task.place: task.node_id for task in in_order}.values())


def _sufferers(state: ClusterState, stopped: list[Service]) -> Iterator[Service]:
    """Yield the services that may fail because one of the `stopped` ones has no working task.

    Many files declare no ``depends_on``, so all services of its stack count.
    """
    down = {one.id: one for one in stopped if not one.spec.is_job and up_since(state, one) is None}
    if not down:
        return
    stacks = {stack_of(one.spec.labels) for one in down.values()} - {""}
    proxy = proxy_service(state)
    lacks_proxy = proxy is not None and proxy.id in down
    for service in state.services:
        if (
            stack_of(service.spec.labels) in stacks
            or (lacks_proxy and routes_of(service.spec.labels))
            or any(needed.id in down for needed in needed_services(state, service, DECLARED))
        ):
            yield service
