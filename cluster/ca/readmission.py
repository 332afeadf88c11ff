"""Decides whether a node whose certificate has expired gets a new one.

Such a node cannot connect, so ``stack cluster renew`` carries its application to a manager. The
node must still be listed in the state. The list of removed nodes would not do, as its entries are
dropped once their certificates have expired.

Only a leader can record a certificate. To elect one, managers first get provisional certificates,
which last an hour and which they keep in memory only.
"""

from typing import Final

from msgspec.structs import replace

from cluster.ca.authority import is_request_for
from cluster.ca.chain import digest_of, is_signed_by
from cluster.ca.credentials import Issued, NodeCredentials, belong_together
from cluster.ca.identity import identity_of
from cluster.ca.issuer import certify
from cluster.ca.revocation import check_not_revoked, not_a_manager, not_a_member
from cluster.errors import FailedPrecondition, InvalidArgument, PermissionDenied, Unauthenticated
from cluster.model.cluster import Cluster
from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.model.services.cron import time_text
from cluster.model.spec_struct import SpecStruct
from cluster.model.units import SECOND_NS, Timestamp
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction

PROVISIONAL_NS: Final = 3600 * SECOND_NS
"""The validity of a provisional certificate. It is short, as a demotion cannot revoke one."""


class Application(SpecStruct, frozen=True, kw_only=True, gc=False):
    """A node's expired certificate, and a request that it has signed with the same key, as PEM."""

    node: str = ""  # the ID of the node that the administrator wants back
    certificate: str = ""
    request: str = ""


def readmit(tx: Transaction, application: Application) -> Issued:
    """Issue and record a certificate in the role that the node has now.

    Raises:
        PermissionDenied: the node was removed, or the application is not its own.
        InvalidArgument: the application cannot be read.
    """
    cluster, node = _applicant(tx.state, application)
    renewed, issued = certify(cluster, node, application.request, tx.now)
    tx.update(renewed)
    return issued


def provisional(state: ClusterState, application: Application, now: Timestamp) -> Issued:
    """Sign a provisional certificate; raises as `readmit`, and also if the node is no manager."""
    cluster, node = _applicant(state, application)
    identity = identity_of(application.certificate)
    if node.role != "manager" or identity.role != "manager":
        raise not_a_manager(node.id)
    check_not_revoked(identity, application.certificate, state)
    config = replace(cluster.spec.ca_config, node_cert_expiry=PROVISIONAL_NS)
    brief = replace(cluster, spec=replace(cluster.spec, ca_config=config))
    _, issued = certify(brief, node, application.request, now)
    return issued


def check_successor(fresh: NodeCredentials, old: NodeCredentials, now: Timestamp) -> None:
    """Check the credentials that a node is given in place of its expired ones.

    Raises:
        InvalidArgument: they are unreadable, or for another key, node or cluster.
        FailedPrecondition: they are not valid at this time.
    """
    with InvalidArgument.wraps("Certificate", ValueError, Unauthenticated):
        new = fresh.identity
        fits = belong_together(fresh)
    mine = old.identity
    if not fits or (new.node_id, new.cluster_id) != (mine.node_id, mine.cluster_id):
        raise InvalidArgument(f"Certificate: does not fit the key and root of node {mine.node_id}")
    if not new.not_before <= now <= new.not_after:
        raise FailedPrecondition(
            f"the new certificate is not valid at {time_text(now)}: check the clocks, and restart"
            " stackd on the leader if its clock has just jumped"
        )


def _applicant(state: ClusterState, application: Application) -> tuple[Cluster, Node]:
    """Return the cluster and the node, if the application proves to be from that member."""
    cluster = state.cluster
    node_id = NodeId(application.node)
    node = state.node(node_id)
    if cluster is None or node is None:
        raise not_a_member(node_id)
    pem = application.certificate
    with InvalidArgument.wraps("Certificate", ValueError, Unauthenticated):
        identity = identity_of(pem)
        has_key = is_request_for(application.request, pem)
    # Of a replaced root only recorded certificates count, as its key may have been stolen.
    is_recorded = digest_of(pem) in [issued.digest for issued in node.certificates]
    is_genuine = is_recorded or is_signed_by(pem, cluster.signing_root.cert_pem)
    is_named = (identity.node_id, identity.cluster_id) == (node.id, cluster.id)
    if not (has_key and is_genuine and is_named):
        raise PermissionDenied(
            f"the host has no certificate that this cluster has issued to {node.shown_name}:"
            " leave on that host and join again"
        )
    return cluster, node
