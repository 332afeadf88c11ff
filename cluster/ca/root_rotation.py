"""Rotates the root CA, even while nodes join, leave or are unreachable.

    begin    the new root signs certificates; the old one has cross-signed it and is still trusted.
             Nodes renew their certificates, which nodes that trust either root accept
    finish   when all managers and all reachable workers have renewed: the new root is trusted, join
             tokens change, the old key is deleted

A worker that was unreachable trusts only the old root. It accepts the managers, since they send the
cross-signed certificate with their own. They accept the worker, since the old root, now retired,
remains valid for the certificates in the cluster's state: a thief of the old key can sign others,
but not these. When all nodes have renewed, the retired root is removed.

Cross-signing is Docker Swarm's method (swarmkit, ``ca/reconciler.go``), where a rotation waits for
unreachable nodes. `RootRotations` is the reconciler, which `cluster.control` runs.
"""

from collections.abc import Iterable
from typing import Final

import msgspec

from cluster.ca.authority import Authority
from cluster.ca.chain import certificates_in, is_signed_by, issuer_info
from cluster.ca.credentials import NodeCredentials
from cluster.ca.join_token import join_token_of
from cluster.model.cluster import Cluster, RetiredRoot, RootCa, RootRotation
from cluster.model.ids import NewId
from cluster.model.nodes.node import Node
from cluster.model.units import Timestamp
from cluster.store.change import Change, ChangePlan
from cluster.store.state import ClusterState

KEY: Final = "root"

_UNREACHABLE: Final = ("down", "disconnected")

_MAX_CROSS_SIGNED: Final = 8
"""Limit of cross-signed certificates from replaced rotations, which make the chain longer."""


def begin(cluster: Cluster, root: RootCa) -> Cluster:
    """Return the cluster with a new rotation to `root`, which replaces one in progress.

    If a rotation is in progress, its root cross-signs the new root too, for managers that know only
    the root of that rotation.
    """
    cross_signed = Authority(cluster.root_ca).cross_sign(root.cert_pem)
    if (before := cluster.root_rotation) is not None:
        links = Authority(before.root).cross_sign(root.cert_pem) + before.cross_signed_pem
        cross_signed += "".join(certificates_in(links)[:_MAX_CROSS_SIGNED])
    rotation = RootRotation(root=root, cross_signed_pem=cross_signed)
    return msgspec.structs.replace(cluster, root_rotation=rotation)


def replace_at_once(
    cluster: Cluster, root: RootCa, nodes: Iterable[Node], now: Timestamp, new_id: NewId
) -> Cluster:
    """Return the cluster with a new root and new join tokens, while all nodes are stopped.

    `nodes` may return with their issued certificates. `new_id` creates the secrets of the tokens.
    """
    begun = begin(cluster, root)
    assert begun.root_rotation is not None, "`begin` has set it"
    return _finished(begun, begun.root_rotation, list(nodes), now, new_id)


def chain_of(cluster: Cluster) -> str:
    """Return the chain in PEM from a new certificate to all roots that nodes may trust."""
    between = [retired.cross_signed_pem for retired in reversed(cluster.retired_roots)]
    if cluster.root_rotation is not None:
        between.insert(0, cluster.root_rotation.cross_signed_pem)
    return "".join(between)


def accepted_roots(cluster: Cluster) -> str:
    """Return the roots in PEM whose certificates managers accept in a TLS handshake."""
    roots = [retired.cert_pem for retired in cluster.retired_roots]
    roots.append(cluster.root_ca.cert_pem)
    if cluster.root_rotation is not None:
        roots.append(cluster.root_rotation.root.cert_pem)
    return "".join(roots)


def root_ahead_of(cluster: Cluster | None, own: NodeCredentials) -> str:
    """Return the root that a manager trusts if its state has not reached that root yet, else "".

    A new manager begins with the leader's last snapshot, which may be older than a rotation. With
    the roots of that state it would refuse the leader, and never get the rest of the log.
    """
    roots = accepted_roots(cluster) if cluster is not None else ""
    if own.root_ca_pem in roots:
        return ""
    if any(is_signed_by(own.certificate_pem, root) for root in certificates_in(roots)):
        return ""  # A rotation has just ended, and the manager is about to trust the new root.
    return own.root_ca_pem


class RootRotations:
    """Finishes a rotation of the root CA, and removes retired roots; one key."""

    name = "root rotation"
    writes = frozenset(
        {
            "Cluster.manager_token",
            "Cluster.retired_roots",
            "Cluster.root_ca",
            "Cluster.root_rotation",
            "Cluster.worker_token",
        }
    )

    def keys_of(self, change: Change, state: ClusterState) -> Iterable[str]:
        """Return the key if a node or the cluster has changed while an old root is still needed."""
        cluster = state.cluster
        if cluster is None or not (cluster.root_rotation or cluster.retired_roots):
            return ()
        return (KEY,) if isinstance(change.item, Node | Cluster) else ()

    def all_keys(self, state: ClusterState) -> Iterable[str]:  # noqa: ARG002
        """Return the only key."""
        return (KEY,)

    def reconcile(self, state: ClusterState, key: str, now: Timestamp, new_id: NewId) -> ChangePlan:  # noqa: ARG002
        """Return the next change of the cluster object, if there is one."""
        cluster = state.cluster
        if cluster is None:
            return ChangePlan()
        updated = _next(cluster, tuple(state.nodes), now, new_id)
        return ChangePlan() if updated == cluster else ChangePlan(update=(updated,))


def _next(cluster: Cluster, nodes: tuple[Node, ...], now: Timestamp, new_id: NewId) -> Cluster:
    """Return the cluster with its rotation finished and unneeded retired roots removed.

    The rotation stays in progress while a manager or a reachable worker has not renewed.
    """
    if cluster.root_rotation is None and not cluster.retired_roots:
        return cluster
    issuer = issuer_info(cluster.signing_root.cert_pem)
    outdated = [node for node in nodes if _issuer_of(node) != issuer]
    if cluster.root_rotation is not None:
        if any(_must_renew_first(node) for node in outdated):
            return cluster
        cluster = _finished(cluster, cluster.root_rotation, outdated, now, new_id)
    needed = tuple(root for root in cluster.retired_roots if root.until > now) if outdated else ()
    return msgspec.structs.replace(cluster, retired_roots=needed)


def _must_renew_first(node: Node) -> bool:
    # Managers must accept each other: one with an old certificate may be needed for a quorum,
    # without which no node gets a new certificate.
    return node.status.state not in _UNREACHABLE or node.manager_status is not None


def _finished(
    cluster: Cluster, rotation: RootRotation, outdated: list[Node], now: Timestamp, new_id: NewId
) -> Cluster:
    """Return the cluster with the new root trusted, the old root retired, and new join tokens.

    The retired root is kept until the last certificate of the `outdated` nodes expires.
    """
    ends = [issued.not_after for node in outdated for issued in node.certificates]
    retired = RetiredRoot(
        cert_pem=cluster.root_ca.cert_pem,
        cross_signed_pem=rotation.cross_signed_pem,
        until=max(ends, default=now),
    )
    trusted = rotation.root.cert_pem
    return msgspec.structs.replace(
        cluster,
        root_ca=rotation.root,
        root_rotation=None,
        retired_roots=(*cluster.retired_roots, retired),
        worker_token=join_token_of(trusted, new_id()),
        manager_token=join_token_of(trusted, new_id()),
    )


def _issuer_of(node: Node) -> tuple[str, str]:
    if node.description is None:
        return "", ""
    info = node.description.tls_info
    return info.cert_issuer_subject, info.cert_issuer_public_key
