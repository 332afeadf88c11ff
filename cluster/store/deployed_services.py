"""Tells the services that ``stack`` has deployed from those of Docker's own clients.

Both send the same specs, but only ``stack`` leaves a revision. Its services keep their host names
and addresses, and can be reached while they start. In this, the others behave as in Docker Swarm.
"""

import functools
from collections.abc import Mapping

from cluster.model.stack import StackRevision, stack_of
from cluster.store.state import ClusterState
from cluster.store.table import Table


def is_deployed_by_stack(state: ClusterState, name: str, labels: Mapping[str, str] | None) -> bool:
    """Whether a kept revision of its stack has the service with this name and these labels."""
    return (stack_of(labels), name) in _deployed(state.revisions)


def changed_owners(before: ClusterState, state: ClusterState) -> set[str]:
    """Return the names of the services for which `is_deployed_by_stack` may have changed."""
    if before.revisions is state.revisions:
        return set()
    return {name for _, name in _deployed(before.revisions) ^ _deployed(state.revisions)}


@functools.lru_cache(maxsize=2)
def _deployed(revisions: Table[StackRevision]) -> frozenset[tuple[str, str]]:
    """Return the stack and the name of each service in a revision."""
    return frozenset((one.stack, spec.name) for one in revisions for spec in one.services)
