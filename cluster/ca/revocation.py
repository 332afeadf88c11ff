"""Checks whether a valid certificate was revoked: its node was removed, or is no longer a manager.

`cluster.rpc.authorization` calls the checks for each request. The cluster's state has the removed
nodes and revoked certificates, and with each node the certificates that it was issued.

A generation is a period in the cluster's history. A new one begins when the cluster is restored or
forcibly reinitialized. Its fork is the term and index of the last log entry that it took over from
the generation before.
"""

from typing import Final

import msgspec

from cluster.ca.chain import digest_of, leads_to
from cluster.ca.identity import NodeIdentity
from cluster.errors import PermissionDenied, Removed, Superseded, Unauthenticated
from cluster.model.cluster import Cluster, RemovedNode
from cluster.model.ids import NodeId
from cluster.model.nodes.node import IssuedCertificate, Node
from cluster.model.units import SECOND_NS, Timestamp
from cluster.store.state import ClusterState

GRACE_NS: Final = 24 * 3600 * SECOND_NS
"""A revoked certificate is remembered for this long after it has expired, since clocks differ."""

_OLDER_GENERATION: Final = " of an older generation"

_FORK: Final = "fork of generation"
_FOR_EVER: Final = Timestamp(1 << 62)

_CERTIFICATES_OF_WORKER: Final = 2
_CERTIFICATES_OF_MANAGER: Final = 32


def check_member(
    caller: NodeIdentity, chain_pem: str, state: ClusterState, *, root_ahead: str = ""
) -> None:
    """Check that a node was not removed from the cluster.

    A lagging manager may accept a removed node a little longer than the others. It accepts a root
    that is newer than its state if an older root has cross-signed it.

    Args:
        caller: the identity in the certificate.
        chain_pem: the certificate with its chain.
        state: this manager's copy of the state, which is current on the leader.
        root_ahead: the result of `root_ahead_of`, which counts in place of the state's root.

    Raises:
        Removed: the node was removed.
        Unauthenticated: a replaced root has signed the certificate, and the cluster did not issue
            it.
    """
    cluster = state.cluster
    if cluster is None:
        return
    if any(removed.id == caller.node_id for removed in cluster.removed_nodes):
        raise Removed(str(not_a_member(caller.node_id)))
    if cluster.root_rotation is None and not cluster.retired_roots:
        return
    if leads_to(chain_pem, root_ahead or cluster.signing_root.cert_pem):
        return
    node = state.node(caller.node_id)
    known = node.certificates if node is not None else ()
    if digest_of(chain_pem) not in [issued.digest for issued in known]:
        raise Unauthenticated(
            f"node {caller.node_id} sent a certificate of an older root that this cluster did not"
            " issue: leave on that node and join again"
        )


def check_listed(caller: NodeIdentity, state: ClusterState, *, as_manager: bool) -> None:
    """Check a node's membership and role in the current state, whatever its certificate says.

    Args:
        caller: the identity in the certificate.
        state: the leader's state.
        as_manager: the method is for managers only.

    Raises:
        PermissionDenied: the node is not a member, or not a manager.
    """
    node = state.node(caller.node_id)
    if node is None:
        raise not_a_member(caller.node_id)
    if as_manager and node.role != "manager":
        raise not_a_manager(caller.node_id)


def check_not_revoked(caller: NodeIdentity, chain_pem: str, state: ClusterState) -> None:
    """Check that a manager's certificate was not revoked by a demotion.

    This is for the calls that bring a copy of the state up to date. The copy may not know all
    current managers yet, but a revocation is final.

    Raises:
        PermissionDenied: the node was demoted after the certificate was issued.
        Superseded: the node was a manager of an older generation of the cluster.
    """
    cluster = state.cluster
    if cluster is None or not cluster.removed_nodes:
        return
    digest = digest_of(chain_pem)
    revoked = {removed.id for removed in cluster.removed_nodes}
    if digest + _OLDER_GENERATION in revoked:
        raise Superseded(f"node {caller.node_id} is not a manager in the newest generation")
    if digest in revoked:
        raise not_a_manager(caller.node_id)


def is_revoked(digest: str, cluster: Cluster) -> bool:
    """Return whether a demotion or a new generation has revoked a manager's certificate."""
    return any(one.id in (digest, digest + _OLDER_GENERATION) for one in cluster.removed_nodes)


def not_a_member(node_id: NodeId) -> PermissionDenied:
    """Return the error for a removed node."""
    return PermissionDenied(
        f"node {node_id} is not a member of this cluster: leave on that node and join again"
    )


def not_a_manager(node_id: NodeId) -> PermissionDenied:
    """Return the error for a demoted node that calls a method for managers."""
    return PermissionDenied(f"node {node_id} is not a manager of this cluster")


def with_certificate(node: Node, certificate_pem: str, not_after: Timestamp) -> Node:
    """Return the node with a newly issued certificate.

    The previous certificate stays listed, as the node may stop before it has stored the new one. A
    manager's older certificates are kept too, so that they can be revoked.
    """
    issued = IssuedCertificate(digest=digest_of(certificate_pem), not_after=not_after)
    kept = _CERTIFICATES_OF_MANAGER if node.role == "manager" else _CERTIFICATES_OF_WORKER
    return msgspec.structs.replace(node, certificates=(issued, *node.certificates)[:kept])


def revoke_manager_certificates(
    cluster: Cluster, node: Node, now: Timestamp, *, is_new_generation: bool = False
) -> Cluster:
    """Return the cluster with a demoted node's certificates revoked for manager-only methods.

    As a worker the node keeps using them until it has a worker's certificate.

    `node` is as it was while it was a manager. With `is_new_generation` the cluster starts a new
    generation, while the node may still run as a manager of the old one.
    """
    mark = _OLDER_GENERATION if is_new_generation else ""
    revoked = tuple(
        RemovedNode(id=NodeId(issued.digest + mark), until=Timestamp(issued.not_after + GRACE_NS))
        for issued in node.certificates
    )
    remembered = tuple(removed for removed in cluster.removed_nodes if removed.until > now)
    return msgspec.structs.replace(cluster, removed_nodes=(*remembered, *revoked))


def with_fork(cluster: Cluster, fork: tuple[int, int]) -> Cluster:
    """Return the cluster with a record of its generation's fork, as term and index.

    The record is an entry of `removed_nodes`, as the stored format has no member for it.
    """
    term, index = fork
    mark = RemovedNode(id=NodeId(f"{_FORK} {cluster.generation}: {term} {index}"), until=_FOR_EVER)
    others = (removed for removed in cluster.removed_nodes if not removed.id.startswith(_FORK))
    return msgspec.structs.replace(cluster, removed_nodes=(*others, mark))


def fork_of(cluster: Cluster) -> tuple[int, int] | None:
    """Return the fork that `with_fork` has recorded for the current generation.

    The result is None if no fork was recorded. Then all former managers have to step down.
    """
    for removed in cluster.removed_nodes:
        if removed.id.startswith(f"{_FORK} {cluster.generation}: "):
            term, index = removed.id.split()[-2:]
            return int(term), int(index)
    return None
