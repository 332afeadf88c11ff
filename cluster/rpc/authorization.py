"""Decides whether a caller may call a method: first by its certificate, then by the state.

`cluster.rpc.server` calls `check_caller` for each call. `cluster.daemon.roles.manager_role` adds
`check_membership`, which needs the cluster's state.
"""

from typing import Any

from cluster.ca.chain import digest_of
from cluster.ca.identity import NodeIdentity
from cluster.ca.revocation import check_listed, check_member, check_not_revoked, is_revoked
from cluster.errors import NotLeader, PermissionDenied, Unauthenticated
from cluster.model.ids import ClusterId
from cluster.model.nodes.certificate_expiry import RENEW
from cluster.model.units import Timestamp
from cluster.rpc.methods import Method
from cluster.store.state import ClusterState


def check_caller(
    caller: NodeIdentity, method: Method[Any, Any], cluster_id: ClusterId, now: Timestamp
) -> None:
    """Check the caller's certificate, whose signature TLS has verified already.

    Raises:
        Unauthenticated: the certificate is of another cluster, or has expired since the connection
            was opened.
        PermissionDenied: the role in the certificate may not call this method.
    """
    if caller.cluster_id != cluster_id:
        raise Unauthenticated(
            f"the certificate of node {caller.node_id} is of cluster {caller.cluster_id},"
            f" this is cluster {cluster_id}"
        )
    if caller.not_after < now:
        raise Unauthenticated(
            f"the certificate of node {caller.node_id} has expired: if the managers' clocks are"
            f" right, {RENEW}"
        )
    if caller.role not in method.roles:
        allowed = " or ".join(sorted(method.roles))
        raise PermissionDenied(
            f"{method.name} is for a {allowed}: node {caller.node_id} is a {caller.role}"
        )


def check_membership(
    caller: NodeIdentity,
    chain_pem: str,
    method: Method[Any, Any],
    state: ClusterState,
    *,
    is_leader: bool,
    root_ahead: str = "",
) -> None:
    """Check that the caller still is the member that its certificate names, with that role.

    Methods for managers are served by the leader, since its state is current. The exceptions are
    Raft's own calls, which also reach managers whose state lags, and those for images.

    Args:
        caller: the identity in the certificate.
        chain_pem: the certificate with the chain that the caller sent.
        method: the method that it calls.
        state: this manager's state of the cluster.
        is_leader: whether this manager is the leader.
        root_ahead: the root that this manager trusts, if its state has not reached that root yet.

    Raises:
        NotLeader: only the leader can decide.
        PermissionDenied: the node was removed, was demoted, or is unknown.
        Unauthenticated: the certificate is under a replaced root, and not one that the cluster has
            issued.
    """
    check_member(caller, chain_pem, state, root_ahead=root_ahead)
    if method.is_for_managers:
        check_not_revoked(caller, chain_pem, state)
    if method.may_lag:
        return
    if is_leader or method.is_among_managers:
        check_listed(caller, state, as_manager=method.is_for_managers)
    elif method.is_for_managers:
        raise NotLeader("this manager is not the leader")


def is_manager(caller: NodeIdentity, chain_pem: str, state: ClusterState) -> bool:
    """Return whether the caller is a manager, by the state and by an unrevoked certificate."""
    node = state.node(caller.node_id)
    cluster = state.cluster
    if node is None or cluster is None or not caller.role == node.role == "manager":
        return False
    return not is_revoked(digest_of(chain_pem), cluster)
