"""Says which other services a service needs while it runs.

It needs those in its ``depends_on``. Many compose files have none, and only name the database in a
variable, so it also needs those that it calls (`service_calls`). `sites` are made of these needs,
backups are ordered by them, and they excuse a service that fails while its database is away.
"""

from collections.abc import Mapping, Set
from functools import cached_property, lru_cache
from typing import Final, Literal, NamedTuple

from cluster.locality.graphs import cycles
from cluster.locality.service_calls import StackCalls
from cluster.model.networks.network import Network
from cluster.model.services.service import Service
from cluster.model.stack import stack_of
from cluster.model.tasks.task_state import TaskState
from cluster.store.state import ClusterState
from cluster.store.table import Table
from stack.engine_api.extensions import dependencies_of
from stack.engine_api.rollout_rules import COMPLETED_FOR_GOOD

Kind = Literal["required", "optional", "called", "mutual"]
"""The first two are entries of ``depends_on``. A call is mutual if the needs lead back from it."""

REQUIRED: Final[Set[Kind]] = frozenset({"required"})
DECLARED: Final[Set[Kind]] = frozenset({"required", "optional"})
NOT_OPTIONAL: Final[Set[Kind]] = frozenset({"required", "called", "mutual"})
ALL_KINDS: Final[Set[Kind]] = frozenset({"required", "optional", "called", "mutual"})
EXCUSING: Final[Set[Kind]] = frozenset({"required", "optional", "called"})
"""The needs that explain a failure. By mutual calls, hanging services would spare each other."""


class Need(NamedTuple):
    """Why a service needs another one; with `is_awaited`, it only waits for the other's end."""

    kind: Kind
    is_awaited: bool = False


class StackNeeds:
    """The needs of the services of one stack; each answer is computed when it is needed."""

    def __init__(self, calls: StackCalls) -> None:
        self.calls: Final = calls

    def of(self, service: Service, kinds: Set[Kind]) -> dict[str, Need]:
        """Return what a service needs directly in one of these ways, by the services' names."""
        needs = {
            name: Need(
                "required" if dependency.required else "optional",
                is_awaited=dependency.condition == "service_completed_successfully",
            )
            for name, dependency in dependencies_of(service.spec.labels).items()
        }
        if not kinds <= DECLARED:
            for name in self._only_called(service):
                is_mutual = self._cycles[name] == self._cycles[service.spec.name]
                needs[name] = Need("mutual" if is_mutual else "called")
        return {name: need for name, need in needs.items() if need.kind in kinds}

    def _only_called(self, service: Service) -> list[str]:
        """Return the called services that ``depends_on`` does not relate to it either way."""
        own = service.spec.name
        declared = dependencies_of(service.spec.labels)
        names = (name for name in self.calls.of(own) if name != own and name not in declared)
        others = (self.calls.services[name].spec for name in names)
        return sorted(other.name for other in others if own not in dependencies_of(other.labels))

    @cached_property
    def _cycles(self) -> Mapping[str, int]:
        """A number for each service, which is equal for those that need each other."""
        edges = {
            name: [*dependencies_of(service.spec.labels), *self._only_called(service)]
            for name, service in self.calls.services.items()
        }
        return {name: number for number, cycle in enumerate(cycles(edges)) for name in cycle}


def needs_in(state: ClusterState, stack: str) -> StackNeeds:
    """Return the needs in a stack, which are kept until a service or a network changes."""
    known = _known(state.services, state.networks)
    if stack not in known:
        services = state.services.find("stack", stack) if stack else ()
        known[stack] = StackNeeds(StackCalls(services, state.networks))
    return known[stack]


def needed_services(state: ClusterState, service: Service, kinds: Set[Kind]) -> list[Service]:
    """Return the servers that a service needs, directly or through others, nearest first.

    A job is no server, but its own needs count: a site often names only its migration. An optional
    dependency does not count while it is stopped.
    """
    needed = {}
    visited = {service.id}
    queue = [service]
    for dependent in queue:
        needs = needs_in(state, stack_of(dependent.spec.labels))
        for name, need in needs.of(dependent, kinds).items():
            other = state.service_by_name(name)
            if other is None or other.id == service.id or other.id in needed:
                continue
            if need.kind == "optional" and other.spec.is_stopped:
                continue
            if not (need.is_awaited or _runs_to_its_end(state, other)):
                needed[other.id] = other
            if other.id not in visited:
                visited.add(other.id)
                queue.append(other)
    return list(needed.values())


@lru_cache(maxsize=2)
def _known(_services: Table[Service], _networks: Table[Network]) -> dict[str, StackNeeds]:
    return {}


def _runs_to_its_end(state: ClusterState, service: Service) -> bool:
    """Whether a service is a job, or has done its work and is not started again."""
    if service.ends_by_itself:
        return True
    tasks = state.tasks_of_service(service.id)
    latest = max(tasks, key=lambda task: task.meta.created_at, default=None)
    if latest is None or latest.status.state is not TaskState.COMPLETE:
        return False
    policy = latest.spec.restart_policy
    may_end = policy is not None and policy.condition in {"none", "on-failure"}
    return may_end or latest.status.message == COMPLETED_FOR_GOOD
