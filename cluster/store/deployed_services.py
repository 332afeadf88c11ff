"""Tells the services that ``stack`` has deployed from those of Docker's own clients.

Both send the same specs, but only ``stack`` leaves a revision. `cluster.dispatcher.assignments`
passes the answer on to the nodes, which keep the anonymous volumes of these services.
"""

from collections.abc import Mapping

from cluster.model.stack import stack_of
from cluster.store.state import ClusterState


def is_deployed_by_stack(state: ClusterState, name: str, labels: Mapping[str, str] | None) -> bool:
    """Whether a kept revision of its stack has the service with this name and these labels."""
    revisions = state.revisions.find("stack", stack_of(labels))
    return any(spec.name == name for revision in revisions for spec in revision.services)
