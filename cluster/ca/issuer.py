"""Issues certificates: to new nodes with a join token, and to members that renew theirs.

It runs on the leader, signs with `authority` and records each certificate in the node
(`revocation`). `cluster.rpc` has the handlers that call it.
"""

import functools
from typing import Final

import msgspec

from cluster.ca.authority import Authority
from cluster.ca.credentials import Issued
from cluster.ca.identity import NodeIdentity, identity_of
from cluster.ca.join_token import role_for
from cluster.ca.revocation import not_a_member, with_certificate
from cluster.ca.root_rotation import chain_of
from cluster.errors import FailedPrecondition, InvalidArgument, Unavailable
from cluster.model.audit import Author
from cluster.model.cluster import Cluster
from cluster.model.ids import NewId, NodeId
from cluster.model.meta import Meta
from cluster.model.networks.address_family import ONE_FAMILY, family_of
from cluster.model.nodes.node import Availability, ManagerStatus, Node, NodeSpec, NodeStatus
from cluster.model.units import Timestamp
from cluster.runtime.clock import Clock
from cluster.store.audit_log import record, record_old_certificate
from cluster.store.reached_release import refusal_of
from cluster.store.transaction import ClusterStore, Transaction
from stack.engine_api.releases import OLDEST_RELEASE

_LONGEST_ADDRESS: Final = 45  # characters of an IPv6 address; an error repeats no more


class CertificateIssuer:
    """Issues certificates with the root in the cluster's state."""

    def __init__(self, store: ClusterStore, *, clock: Clock, new_id: NewId) -> None:
        """Use the root in `store`; `new_id` creates the IDs of new nodes."""
        self._store = store
        self._clock = clock
        self._new_id = new_id

    def root_ca_pem(self) -> str:
        """Return the root certificate that members trust.

        Raises:
            Unavailable: this manager does not know the cluster yet.
        """
        return _cluster(self._store.view().cluster).root_ca.cert_pem

    async def admit(
        self,
        token: str,
        csr_pem: str,
        availability: Availability,
        manager_addr: str,
        network_addr: str,
        *,
        version: str,
    ) -> Issued:
        """Create a node and its certificate; the token determines the role.

        A new manager also gets its Raft ID. `cluster.replication.role_manager` then adds it to the
        group.

        Args:
            token: the join token of workers or managers.
            csr_pem: the certificate request.
            availability: initial availability of the node.
            manager_addr: address (host:port) of the node as a manager.
            network_addr: its IP address for the traffic of networks.
            version: that of its stackd, "" if it does not say.

        Raises:
            InvalidArgument: the join token or the request is invalid; nothing was changed.
            FailedPrecondition: the other nodes have addresses of the other family, or the node's
                release is too old for this cluster.
            NotLeader: this manager is not the leader.
        """

        def work(tx: Transaction) -> Issued:
            cluster = _cluster(tx.state.cluster)
            role = role_for(
                token, worker_token=cluster.worker_token, manager_token=cluster.manager_token
            )
            _check_release(tx, version)
            _check_family(tx, network_addr)
            node_id = NodeId(self._new_id())
            manager_status = None
            if role == "manager":
                if not manager_addr:
                    raise InvalidArgument("manager_addr: a manager must send its address")
                manager_status = ManagerStatus(raft_id=next_raft_id(tx), addr=manager_addr)
            node = Node(
                id=node_id,
                meta=Meta(),
                spec=NodeSpec(role=role, availability=availability),
                role=role,
                status=NodeStatus(
                    state="unknown", message="joined, no heartbeat yet", since=tx.now
                ),
                manager_status=manager_status,
                manager_addr=manager_addr,
            )
            before = tx.state
            node, issued = certify(cluster, node, csr_pem, self._clock.now())
            tx.create(node)
            record(tx, before, Author(name=f"{role} join token"), "cluster join")
            return issued

        return await self._store.update(work)

    async def renew(self, caller: NodeIdentity, csr_pem: str) -> Issued:
        """Issue a new certificate to a member, with its current role.

        If the caller authenticates with an older certificate than its last one, the audit log gets
        an entry: either the last response was lost, or someone else has a copy of the certificate.

        Raises:
            PermissionDenied: the node was removed from the cluster.
            InvalidArgument: the request is invalid.
            NotLeader: this manager is not the leader.
        """

        def work(tx: Transaction) -> Issued:
            node = tx.state.node(caller.node_id)
            if node is None:
                raise not_a_member(caller.node_id)
            renewed, issued = certify(_cluster(tx.state.cluster), node, csr_pem, self._clock.now())
            tx.update(renewed)
            if node.certificates and caller.not_after != node.certificates[0].not_after:
                record_old_certificate(tx, node)
            return issued

        return await self._store.update(work)


_CACHED_ROOTS: Final = 2  # the old and the new one during a rotation
_authority = functools.lru_cache(maxsize=_CACHED_ROOTS)(Authority)


def certify(cluster: Cluster, node: Node, csr_pem: str, now: Timestamp) -> tuple[Node, Issued]:
    """Sign a certificate for a node in its role; the returned node has a record of it."""
    certificate = _authority(cluster.signing_root).sign(
        csr_pem,
        node_id=node.id,
        role=node.role,
        cluster_id=cluster.id,
        validity_ns=cluster.node_cert_expiry_ns,
        now=now,
    )
    issued = Issued(
        node_id=node.id,
        certificate_pem=certificate + chain_of(cluster),
        root_ca_pem=cluster.root_ca.cert_pem,
        raft_id=node.manager_status.raft_id if node.manager_status else 0,
    )
    return with_certificate(node, certificate, identity_of(certificate).not_after), issued


def next_raft_id(tx: Transaction) -> int:
    """Allocate the Raft ID of a new manager in the transaction; IDs are never reused.

    Raises:
        Unavailable: this manager does not know the cluster yet.
    """
    cluster = _cluster(tx.state.cluster)
    raft_id = cluster.last_raft_id + 1
    tx.update(msgspec.structs.replace(cluster, last_raft_id=raft_id))
    return raft_id


def _check_release(tx: Transaction, version: str) -> None:
    way = "install the managers' release here, or add this host with 'stack node add'"
    if not version:  # 0.7.0 names none, so it cannot be told from the releases before it
        raise FailedPrecondition(f"this host has {OLDEST_RELEASE} or an older release: {way}")
    if refusal := refusal_of(tx.state, "this host", version, way):
        raise FailedPrecondition(refusal)


def _check_family(tx: Transaction, address: str) -> None:
    used = tx.state.nodes.index("family")
    if used and family_of(address) not in used:
        raise FailedPrecondition(
            f"this node's address {address[:_LONGEST_ADDRESS]!r} is {family_of(address)}, but"
            f" {ONE_FAMILY}, and these use {min(used)}: give it an {min(used)} address, and name"
            " that with --advertise-addr (or --data-path-addr, if you give one)"
        )


def _cluster(cluster: Cluster | None) -> Cluster:
    if cluster is None:
        raise Unavailable("this manager does not know the cluster yet: try again")
    return cluster
