"""Finds the services that those of a change take the place of, also if they were removed before."""

from cluster.commands.guard.service_change import ServiceChange
from cluster.model.services.service import Service


class FormerServices:
    """The services before a change, with those that only the stack's last revision still has.

    That revision outlasts ``stack down`` and the removal of single services.
    """

    def __init__(self, change: ServiceChange) -> None:
        self._change = change
        self._removed = {
            service.spec.name: service
            for service in change.recorded_services
            if change.before.service_by_name(service.spec.name) is None
        }

    def of(self, service: Service) -> Service | None:
        """Return a service as it was; None if it is new."""
        name = service.spec.name
        return self._change.before.service_by_name(name) or self._removed.get(name)

    def given_up(self) -> list[Service]:
        """Return the services that a new one may replace under another name."""
        state = self._change.state
        gone = (one for name, one in self._removed.items() if state.service_by_name(name) is None)
        return [*(self._change.unnamed or ()), *gone]
