"""Finds the data that a changed service would no longer get."""

from collections.abc import Iterator

from cluster.commands.guard.service_change import ServiceChange
from stack.engine_api.losses import Loss


def left_data(change: ServiceChange) -> Iterator[Loss]:  # noqa: ARG001
    """Yield the losses of this kind."""
    yield from ()
