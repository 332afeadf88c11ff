"""Describes a change of services to the parts of the guard."""

from collections.abc import Collection
from typing import NamedTuple

from cluster.model.services.service import Service
from cluster.store.state import ClusterState

Declined = Collection[str] | None
"""The sources of the mounts for which the files say ``backups: 0``; None if that is not known."""


class ServiceChange(NamedTuple):
    """A deployment, a rollback, or the change of a single service.

    `unnamed` has the stack's services that the compose files or the revision no longer have. It is
    None if the client does not tell, as Docker's, which sends one request for each service.
    """

    before: ClusterState
    state: ClusterState  # after the change
    stack: str  # "" for a service without one
    names: tuple[str, ...]  # of the services that it creates or updates
    unnamed: Collection[Service] | None = None
    leaving: Collection[str] = ()  # services that are still in `state`, and are pruned next
    declined: Declined = None
    is_rollback: bool = False

    @property
    def services(self) -> list[Service]:
        """The services that it creates or updates, as they are afterwards."""
        return list(filter(None, map(self.state.service_by_name, self.names)))
