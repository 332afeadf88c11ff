"""Finds the parts of a site that wait for the reboot of their node, although they could move.

`cluster.locality.sites` defines sites and their parts. A site is down anyway while the node with
its data reboots. A part that cannot move without an interruption would add one outage on its way
out, and another on its way back. So `slot_reconciler` stops it with the data, and replaces it once
the node is active again.
"""

from collections.abc import Iterator
from typing import Final

from cluster.locality.renewal import has_data_on
from cluster.locality.sites import StackRelations
from cluster.model.ids import NodeId
from cluster.model.services.service import Service
from cluster.model.stack import stack_of
from cluster.model.tasks.task import Task
from cluster.model.units import SECOND_NS
from cluster.orchestrator.drain_order import stops_begin_at
from cluster.orchestrator.update_failures import policy_in_force
from cluster.store.state import ClusterState

RECHECK_NS: Final = 5 * SECOND_NS
"""A waiting part learns within this time that its site's data was restored on another node."""


def waits_for_reboot(state: ClusterState, service: Service, task: Task) -> bool:
    """Whether the latest task of a service is on a node that it waits for."""
    node = state.node(task.node_id) if task.node_id else None
    if node is None or node.spec.availability != "drain" or not stops_begin_at(node):
        return False
    relations = StackRelations(state, stack_of(service.spec.labels))
    return _would_wait(state, relations, service, node.id)


def parts_that_would_wait(state: ClusterState) -> Iterator[Service]:
    """Yield the services that a reboot of their present node keeps there."""
    for stack in filter(None, state.services.index("stack")):
        services = state.services.find("stack", stack)
        relations = StackRelations(state, stack)
        for service in (one for one in services if one.spec.has_one_replica):
            nodes = {task.node_id for task in state.tasks_of_service(service.id) if task.is_active}
            if any(_would_wait(state, relations, service, node_id) for node_id in nodes):
                yield service


def _would_wait(
    state: ClusterState, relations: StackRelations, service: Service, node_id: NodeId
) -> bool:
    if not service.spec.has_one_replica or policy_in_force(service).order == "start-first":
        return False
    if has_data_on(state, service, node_id):  # the scheduler keeps it there, and says why
        return False
    parts = filter(None, map(state.service, relations.sites.get(service.id, ())))
    return any(has_data_on(state, part, node_id) for part in parts)
