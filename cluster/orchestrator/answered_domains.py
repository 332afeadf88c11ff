"""Notes which domains of a stack have ever answered.

New tasks must open the ports of these domains before they count as running
(`cluster.dispatcher.task_checks`). The note belongs to the stack, so it outlasts the renaming of a
service. It ends when no service of the stack has the domain.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from cluster.model.ids import NewId
from cluster.model.services.service import Service
from cluster.model.stack import stack_of
from cluster.model.tasks.task import Task
from cluster.model.units import Timestamp
from cluster.store.change import NOTHING, Change, ChangePlan
from cluster.store.state import ClusterState
from stack.engine_api.extensions import routes_of


class AnsweredDomains:
    """Keeps `Stack.answered`; the keys are the names of stacks."""

    name = "answered domains"
    writes = frozenset({"Stack.answered"})

    def keys_of(self, change: Change, state: ClusterState) -> Iterable[str]:
        match change.item:
            case Service() as service:
                name = stack_of(service.spec.labels)
            case Task() as task if task.status.open_ports:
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
        noted = set(stack.answered)
        answered = {
            route.address
            for service in state.services.each("stack", key)
            for route in routes_of(service.spec.labels)
            if route.address in noted or _is_open(state, service, route.port)
        }
        if answered == noted:
            return NOTHING
        return ChangePlan(update=(replace(stack, answered=tuple(sorted(answered))),))


def _is_open(state: ClusterState, service: Service, port: int) -> bool:
    return any(port in task.status.open_ports for task in state.tasks.each("service", service.id))
