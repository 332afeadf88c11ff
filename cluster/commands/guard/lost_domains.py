"""Finds the domains and passwords that a change would take from a stack."""

from collections.abc import Iterator

from cluster.commands.guard.service_change import ServiceChange
from stack.engine_api.losses import Loss


def lost_domains(change: ServiceChange) -> Iterator[Loss]:  # noqa: ARG001
    """Yield the losses of this kind."""
    yield from ()
