"""Describes a change of services to the parts of the guard."""

from collections.abc import Collection
from typing import NamedTuple

from cluster.model.ids import ServiceId
from cluster.model.meta import Meta
from cluster.model.services.service import Service, ServiceSpec
from cluster.model.stack import archived_name
from cluster.store.state import ClusterState


class ServiceChange(NamedTuple):
    """A deployment, a rollback, the change of a single service, or the start of a one-off task.

    `unnamed` has the stack's services that the compose files or the revision no longer have. It is
    None if the client does not tell, as Docker's, which sends one request for each service.
    """

    before: ClusterState
    state: ClusterState  # after the change
    stack: str  # "" for a service without one
    names: tuple[str, ...]  # of the services that it creates or updates
    unnamed: Collection[Service] | None = None
    leaving: Collection[str] = ()  # services that are still in `state`, and are pruned next
    no_backups: frozenset[str] = frozenset()  # see `Deployment`, also for the next one
    no_failover: frozenset[str] | None = None
    is_rollback: bool = False
    one_off: Service | None = None  # the settings of a one-off task, which no stored service has

    @property
    def services(self) -> list[Service]:
        """The services that it creates or updates, as they are afterwards."""
        if self.one_off is not None:
            return [self.one_off]
        return list(filter(None, map(self.state.service_by_name, self.names)))

    @property
    def subject(self) -> str:
        """The stack, or the service if it has none, in words."""
        return f"stack {self.stack}" if self.stack else f"service {', '.join(self.names)}"

    @property
    def running_before(self) -> list[ServiceSpec]:
        """The specs of the stack's services before the change."""
        return [service.spec for service in self._of_stack(self.before)]

    @property
    def former_services(self) -> list[Service]:
        """The stack's services before the change; for a removed stack, those that it had last."""
        return self._of_stack(self.before) or self.recorded_services

    @property
    def recorded_services(self) -> list[Service]:
        """Stand-ins for the services of the stack's last revision, which outlasts its removal."""
        before = self.before
        history = before.revisions_of(self.stack) or before.revisions_of(archived_name(self.stack))
        specs = next((one.services for one in reversed(history) if one.services), ())
        return [
            Service(
                id=ServiceId(spec.name),
                meta=Meta(),
                spec=spec,
                spec_version=1,
                follows_storage=True,
            )
            for spec in specs
        ]

    @property
    def staying(self) -> list[ServiceSpec]:
        """The specs of the stack's services after the change, and after its pruning."""
        specs = (service.spec for service in self._of_stack(self.state))
        return [spec for spec in specs if spec.name not in self.leaving]

    def _of_stack(self, state: ClusterState) -> list[Service]:
        if self.stack:
            return state.services.find("stack", self.stack)
        return list(filter(None, map(state.service_by_name, self.names)))
