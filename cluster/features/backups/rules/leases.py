"""Decides which leases the leader grants; `failover` says why that is safe."""

from typing import Final

from cluster.errors import Unavailable
from cluster.features.backups.rules.lost_volumes import can_never_fail_over
from cluster.locality.homes import homes_of
from cluster.model.nodes.node import Node
from cluster.model.volumes.volume_recovery import UNFENCED, Lease
from cluster.store.state import ClusterState

SAFE_MANAGERS: Final = 3
"""With fewer, the loss of a manager leaves no majority that could fail its volumes over."""


def granted_lease(state: ClusterState, node: Node | None, request: Lease) -> Lease:
    """Return the lease for those volumes of a request that have not moved to another node.

    Raises:
        Unavailable: the node is down, and not merely for lack of its engine.
    """
    if node is None or (node.status.state == "down" and not request.in_outage):
        raise Unavailable("this node counts as down")
    others = {name for name, home in homes_of(state).items() if home.node_id != node.id}
    is_needless = _is_needless(state, node, request)
    return Lease(
        volumes=request.volumes - others,
        is_needless=is_needless,
        is_endless=is_needless and node.offers(UNFENCED),
    )


def _is_needless(state: ClusterState, node: Node, request: Lease) -> bool:
    """Whether no failover could follow."""
    if node.manager_status is not None and state.nodes.count("manager", "") < SAFE_MANAGERS:
        return True
    return bool(request.volumes) and all(
        can_never_fail_over(state, name, node) for name in request.volumes
    )
