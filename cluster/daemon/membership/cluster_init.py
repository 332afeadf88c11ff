"""Creates the first state of a cluster, new or from a backup, and joins a node to an existing one.

None of it writes to the disk: `membership_files` does.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from cluster.allocator.subnets import address_pools, allocated
from cluster.api.local_node import InitRequest, RestoreRequest
from cluster.ca.authority import new_key_and_request, new_root_ca
from cluster.ca.credentials import Issued, NodeCredentials
from cluster.ca.issuer import certify
from cluster.ca.join_token import new_join_token
from cluster.ca.node_lock import new_unlock_key
from cluster.ca.revocation import revoke_manager_certificates
from cluster.ca.root_rotation import replace_at_once
from cluster.commands.access.tokens import disable_tokens
from cluster.commands.cluster import check_encryption_port
from cluster.daemon.membership.addresses import NodeAddresses
from cluster.daemon.membership.state_dir import Membership
from cluster.errors import ClusterError, InvalidArgument
from cluster.features.interface import Feature
from cluster.model.cluster import Cluster
from cluster.model.ids import ClusterId, NetworkId, NewId, NodeId
from cluster.model.meta import Meta
from cluster.model.networks.network import INGRESS_NAME, Network, NetworkSpec
from cluster.model.nodes.generation import FIRST_RAFT_ID, first_id, next_generation
from cluster.model.nodes.node import Availability, ManagerStatus, Node, NodeSpec, NodeStatus
from cluster.orchestrator.restored_state import begin_restored
from cluster.rpc.join_client import fetch_root_ca, request_certificate
from cluster.runtime.clock import Clock
from cluster.store.audit_log import record
from cluster.store.formats import NEWEST_FORMAT, with_format
from cluster.store.migrations import migrate
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.releases import release_of
from stack.engine_api.well_known import ENCRYPT_LABEL
from stack.version import VERSION

FirstManager = tuple[Membership, NodeCredentials, ClusterState]
"""What the only manager of a cluster begins with."""


def with_default_encryption(request: InitRequest) -> InitRequest:
    """Have a new cluster encrypt all its networks, unless the request's label declines that.

    The label is stored, because a cluster without it does not encrypt.
    """
    labels = {ENCRYPT_LABEL: "true", **request.spec.labels}
    return replace(request, spec=replace(request.spec, labels=labels))


def init_cluster(
    request: InitRequest,
    addresses: NodeAddresses,
    clock: Clock,
    new_id: NewId,
    routes: Sequence[str] = (),
) -> FirstManager:
    """Create a cluster with this node as its only manager; `routes` are those of its host.

    Raises:
        InvalidArgument: an address pool or a number is invalid.
    """
    spec = request.spec
    now = clock.now()
    pools = address_pools(request.default_addr_pool, request.subnet_size, request.data_path_port)
    check_encryption_port(spec, pools.data_port)
    cluster_id = ClusterId(new_id())
    node_id = NodeId(new_id())
    root = new_root_ca(now)
    cluster = Cluster(
        id=cluster_id,
        meta=Meta(),
        spec=spec,
        root_ca=root,
        worker_token=new_join_token(root.cert_pem),
        manager_token=new_join_token(root.cert_pem),
        unlock_key=new_unlock_key() if spec.encryption_config.auto_lock_managers else "",
        address_pools=pools.pools,
        subnet_size=pools.subnet_size,
        data_port=pools.data_port,
        reached_release=release_of(VERSION),
    )
    cluster = with_format(cluster, NEWEST_FORMAT)
    tx = Transaction(ClusterState(), now)
    tx.create(cluster)
    membership, credentials = _add_manager(
        tx, cluster, node_id, FIRST_RAFT_ID, request.availability, addresses
    )
    ingress = NetworkSpec(name=INGRESS_NAME, driver="overlay", ingress=True)
    network = Network(id=NetworkId(new_id()), meta=Meta(), spec=ingress)
    tx.create(allocated(tx.state, network, routes))
    author = replace(request.author, node_id=node_id)
    record(tx, ClusterState(), author, "cluster init")
    return membership, credentials, ClusterState().apply(tx.changes)


def restore_cluster(
    state: ClusterState,
    request: RestoreRequest,
    addresses: NodeAddresses,
    clock: Clock,
    new_id: NewId,
    features: Sequence[Feature] = (),
) -> FirstManager:
    """Create a cluster from a backup, with this node as its only manager.

    The former managers are shut out: one that still runs must not act as a manager of
    this cluster. Workers stay as nodes that are down, and return if they find a
    manager at a known address. Until then their tasks run on other nodes.

    What was revoked since the backup must not become valid again unnoticed. So the root CA is
    replaced, and certificates of the former CA are accepted only if the backup lists them. Join
    tokens change as well, and deploy tokens are disabled until a user confirms them.

    Raises:
        InvalidArgument: the backup contains no cluster.
    """
    now = clock.now()
    tx = Transaction(state, now)
    if state.cluster is None:
        raise InvalidArgument("the backup holds no cluster")
    migrate(tx)
    begin_restored(tx)
    generation = next_generation(state.cluster.generation, now)
    assert tx.state.cluster is not None
    cluster = tx.state.cluster.begun_anew(generation)
    if not request.keep_root:
        cluster = replace_at_once(cluster, new_root_ca(now), tx.state.nodes, now, new_id)
    tx.update(cluster)
    disable_tokens(tx)
    for feature in features:
        feature.on_restore(tx, request.source)
    node_id = NodeId(new_id())
    membership, credentials = _add_manager(
        tx, cluster, node_id, first_id(generation), request.availability, addresses
    )
    author = replace(request.author, node_id=node_id)
    record(tx, state, author, "backup cluster restore")
    return membership, credentials, state.apply(tx.changes)


def _add_manager(
    tx: Transaction,
    cluster: Cluster,
    node_id: NodeId,
    raft_id: int,
    availability: Availability,
    addresses: NodeAddresses,
) -> tuple[Membership, NodeCredentials]:
    """Create the node of the only manager, with its certificate."""
    key_pem, csr_pem = new_key_and_request()
    node = Node(
        id=node_id,
        meta=Meta(),
        spec=NodeSpec(role="manager", availability=availability),
        role="manager",
        status=NodeStatus(
            state="unknown",
            message="not heard of yet",
            addr=addresses.data_host or addresses.advertise_host,
        ),
        manager_status=ManagerStatus(raft_id=raft_id, addr=addresses.manager_addr),
        manager_addr=addresses.manager_addr,
        is_unreported=raft_id != FIRST_RAFT_ID,  # its host may have volumes of the backup
    )
    node, issued = certify(cluster, node, csr_pem, tx.now)
    tx.create(node)
    return _membership_and_credentials(issued, key_pem, addresses, [addresses.manager_addr])


def _membership_and_credentials(
    issued: Issued, key_pem: str, addresses: NodeAddresses, managers: Sequence[str]
) -> tuple[Membership, NodeCredentials]:
    credentials = issued.with_key(key_pem)
    identity = credentials.identity
    membership = Membership(
        node_id=identity.node_id,
        cluster_id=identity.cluster_id,
        role=identity.role,
        listen_addr=addresses.listen_addr,
        advertise_addr=addresses.advertise_host,
        data_addr=addresses.data_host,
        managers=tuple(managers),
        raft_id=issued.raft_id,
    )
    return membership, credentials


def make_only_manager(tx: Transaction, node_id: NodeId, manager_addr: str, generation: int) -> None:
    """Make a node the only manager, of a new generation; the others become workers."""
    if tx.state.cluster is not None:
        tx.update(tx.state.cluster.begun_anew(generation))
    for node in tuple(tx.state.nodes):
        if node.id == node_id:
            status = ManagerStatus(raft_id=first_id(generation), addr=manager_addr)
            spec = replace(node.spec, role="manager")
            tx.update(replace(node, spec=spec, manager_status=status, manager_addr=manager_addr))
        elif node.spec.role == "manager" or node.manager_status is not None:
            spec = replace(node.spec, role="worker")
            tx.update(replace(node, spec=spec, role="worker", manager_status=None))
            if tx.state.cluster is not None:
                cluster = tx.state.cluster
                now = tx.now
                tx.update(revoke_manager_certificates(cluster, node, now, is_new_generation=True))


async def join_cluster(
    remote_addrs: Sequence[str], token: str, availability: Availability, addresses: NodeAddresses
) -> tuple[Membership, NodeCredentials]:
    """Join through the first manager that admits this node.

    Raises:
        InvalidArgument: there is no address, or the token is invalid.
        ClusterError: the error of the last manager.
    """
    failure: ClusterError = InvalidArgument("at least 1 address of a manager is needed to join")
    for addr in remote_addrs:
        try:
            root_ca_pem = await fetch_root_ca(addr, token)
            key_pem, csr_pem = new_key_and_request()
            answer = await request_certificate(
                addr,
                token,
                root_ca_pem,
                csr_pem,
                availability=availability,
                manager_addr=addresses.manager_addr,
                network_addr=addresses.data_host or addresses.advertise_host,
            )
        except InvalidArgument:
            raise  # the next manager would refuse the token too
        except ClusterError as error:
            failure = error
            continue
        return _membership_and_credentials(answer, key_pem, addresses, remote_addrs)
    raise failure
