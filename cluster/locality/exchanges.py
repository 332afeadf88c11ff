"""Finds the volumes whose restore is decided, but not yet carried out by their node.

Nothing may use such a volume: `places` keeps its tasks waiting, and `homes` refuses transfers.
While its node is down, the volume counts as lost like any other, so that it can be restored.
"""

from typing import Final

from cluster.model.nodes.node import Node
from cluster.model.volumes.volume_exchange import VolumeExchange
from cluster.store.state import ClusterState

BEING_RESTORED: Final = "is being restored"


def exchanges_in(state: ClusterState) -> tuple[VolumeExchange, ...]:
    """Return the exchanges that nodes have yet to finish or to give up."""
    return state.cluster.volume_exchanges if state.cluster is not None else ()


def unfinished_volumes(state: ClusterState) -> set[str]:
    """Return the volumes that may still have the data which a restore replaces."""
    decided = (one for one in exchanges_in(state) if one.is_decided)
    return {one.volume for one in decided if node_of_exchange(state, one) is not None}


def node_of_exchange(state: ClusterState, exchange: VolumeExchange) -> Node | None:
    """Return the node of an exchange, or its host after that has joined again; None if away."""
    former = state.node(exchange.node_id)
    if former is not None and former.status.state != "down":
        return former
    for node in state.nodes:
        is_newer = former is None or node.meta.created_at > former.status.since
        if is_newer and node.hostname == exchange.node_name and node.status.state != "down":
            return node
    return None


def exchanges_on(state: ClusterState, node: Node) -> list[VolumeExchange]:
    """Return the exchanges that a node has yet to finish or to give up."""
    return [one for one in exchanges_in(state) if node_of_exchange(state, one) == node]
