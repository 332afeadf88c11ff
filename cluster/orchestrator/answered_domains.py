"""Notes which domains of a stack have ever answered, and on which ports its backends have listened.

A *backend* has no domain, and is needed by a service with one, as an application is by its nginx.
New tasks must open the noted ports before they count as running
(`cluster.dispatcher.task_checks`). A domain's note belongs to the stack, so it outlasts the
renaming of a service. It ends when no service of the stack has the domain.
"""

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from cluster.locality.service_needs import ALL_KINDS, needed_services
from cluster.model.ids import NewId
from cluster.model.services.service import Service
from cluster.model.stack import Stack, stack_of
from cluster.model.tasks.task import Task
from cluster.model.units import Timestamp
from cluster.store.change import NOTHING, Change, ChangePlan
from cluster.store.state import ClusterState
from stack.engine_api.extensions import routes_of


class AnsweredDomains:
    """Keeps `Stack.answered` and `Stack.backends`; the keys are the names of stacks."""

    name = "answered domains"
    writes = frozenset({"Stack.answered", "Stack.backends"})

    def keys_of(self, change: Change, state: ClusterState) -> Iterable[str]:
        match change.item:
            case Service() as service:
                name = stack_of(service.spec.labels)
            case Stack() as stack:
                name = stack.name
            case Task() as task if task.status.open_ports or task.status.closed_ports:
                name = stack_of(task.service_labels)
            case _:
                return ()
        return (name,) if name else ()

    def all_keys(self, state: ClusterState) -> Iterable[str]:
        return sorted(stack.name for stack in state.stacks)

    def reconcile(self, state: ClusterState, key: str, now: Timestamp, new_id: NewId) -> ChangePlan:
        stack = state.stack_by_name(key)
        if stack is None:
            return NOTHING
        answered = _answered(state, stack)
        backends = {
            service.spec.name: _listened(state, service, stack.backends.get(service.spec.name, ()))
            for service in _backends(state, stack)
        }
        if answered == stack.answered and backends == stack.backends:
            return NOTHING
        return ChangePlan(update=(replace(stack, answered=answered, backends=backends),))


def _answered(state: ClusterState, stack: Stack) -> tuple[str, ...]:
    addresses = set()
    for service in state.services.each("stack", stack.name):
        for route in routes_of(service.spec.labels):
            statuses = [task.status for task in state.tasks.each("service", service.id)]
            is_open = any(route.port in status.open_ports for status in statuses)
            # A setup wizard closes its port for good, while the service's other domains answer.
            is_given_up = any(one.open_ports and one.has_closed(route.port) for one in statuses)
            if is_open or (route.address in stack.answered and not is_given_up):
                addresses.add(route.address)
    return tuple(sorted(addresses))


def _backends(state: ClusterState, stack: Stack) -> Iterator[Service]:
    for front in filter(_has_domain, state.services.each("stack", stack.name)):
        for service in needed_services(state, front, ALL_KINDS):
            if stack_of(service.spec.labels) == stack.name and not _has_domain(service):
                yield service


def _has_domain(service: Service) -> bool:
    return any(route.port for route in routes_of(service.spec.labels))


def _listened(state: ClusterState, backend: Service, noted: tuple[int, ...]) -> tuple[int, ...]:
    """Return the ports that all running tasks have open, as a standby may never open any.

    Otherwise the `noted` ones stay, unless a task is replaced that had already closed them.
    """
    tasks = list(state.tasks.each("service", backend.id))
    of_tasks = [set(task.status.open_ports) for task in tasks if task.is_serving]
    if of_tasks and set.intersection(*of_tasks):
        return tuple(sorted(set.intersection(*of_tasks)))
    replaced = [task.status for task in tasks if not task.is_wanted]
    return tuple(port for port in noted if not any(one.has_closed(port) for one in replaced))
