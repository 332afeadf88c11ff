"""Initializes a cluster on this machine without running a node."""

from cluster.api.local_node import InitRequest
from cluster.ca.credentials import NodeCredentials
from cluster.daemon.membership.addresses import NodeAddresses
from cluster.daemon.membership.cluster_init import init_cluster
from cluster.daemon.membership.state_dir import Membership
from cluster.daemon.process import new_id
from cluster.runtime.clock import Clock, SystemClock
from cluster.store.state import ClusterState


def new_cluster(
    port: int, request: InitRequest | None = None, *, clock: Clock | None = None
) -> tuple[Membership, NodeCredentials, ClusterState]:
    """Found a cluster whose first manager listens at a port of this machine, and only here."""
    addr = f"127.0.0.1:{port}"
    addresses = NodeAddresses(addr, "127.0.0.1", addr)
    return init_cluster(request or InitRequest(), addresses, clock or SystemClock(), new_id)
