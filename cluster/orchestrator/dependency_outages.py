"""Finds the services that a service needs (`cluster.locality.service_needs`), and that are down.

A service whose database is away fails its checks through no fault of its own. So reports name the
database.
"""

from collections.abc import Set
from typing import NamedTuple

from cluster.locality.service_needs import DECLARED, Kind, needed_services, needs_in
from cluster.model.services.service import Service
from cluster.model.stack import stack_of
from cluster.model.tasks.task_state import TaskState
from cluster.store.outages import is_lost, live_tasks, up_since
from cluster.store.state import ClusterState


class Outage(NamedTuple):
    """A service without a working task; `condition` follows its name, as "is stopped" does."""

    service: Service
    condition: str
    is_failure: bool = False  # no stop, update or move explains it


def root_outages(state: ClusterState, service: Service, kinds: Set[Kind]) -> list[Outage]:
    """Return the needed services that are down, except those that another one explains.

    Failures come first.
    """
    needed = needed_services(state, service, kinds)
    down = {one.spec.name: one for one in needed if up_since(state, one) is None}
    roots = []
    for other in down.values():
        needs = needs_in(state, stack_of(other.spec.labels)).of(other, kinds | DECLARED)
        if other.spec.is_stopped or down.keys().isdisjoint(needs):
            roots.append(other)
    outages = (_outage(state, one) for one in roots or down.values())  # a cycle has no root
    return sorted(outages, key=lambda outage: not outage.is_failure)


def _outage(state: ClusterState, service: Service) -> Outage:
    if service.spec.is_stopped:
        return Outage(service, "is stopped")
    live = live_tasks(state, service)
    if any(task.status.failed_check is not None for task in live):
        return Outage(service, "is unhealthy", is_failure=True)
    if any(task.status.runs_init_scripts for task in live):
        return Outage(service, "is still running its init scripts")
    if any(task.restarts for task in live):
        return Outage(service, "has failed", is_failure=True)
    if any(task.status.state >= TaskState.ASSIGNED for task in live):
        return Outage(service, "is starting")
    tasks = state.tasks_of_service(service.id)
    placed = (task for task in tasks if task.status.state >= TaskState.ASSIGNED)
    last = max(placed, key=lambda task: task.meta.created_at, default=None)
    if last is not None and is_lost(state, last):
        return Outage(service, "is down with its node", is_failure=True)
    if last is not None and last.status.state is TaskState.FAILED:
        return Outage(service, "has failed", is_failure=True)
    return Outage(service, "does not run")
