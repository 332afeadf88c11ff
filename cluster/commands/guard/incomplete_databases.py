"""Finds the changed databases that run on the data of an interrupted first start.

Their nodes take a restart for the decision to keep that data, so no client may restart or change
such a service unasked. Stopping it is the first step of starting afresh, and needs no consent.
"""

from collections.abc import Iterator

from cluster.commands.guard.service_change import ServiceChange
from stack.engine_api.first_starts import incomplete_data
from stack.engine_api.losses import Loss


def incomplete_databases(change: ServiceChange) -> Iterator[Loss]:
    """Yield the losses of this kind."""
    for service in change.services:
        if service.spec.is_stopped:
            continue
        for task in change.before.tasks_of_service(service.id):
            if task.is_active:
                yield from incomplete_data(change.stack, task.status.incomplete_data)
