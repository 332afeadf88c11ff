"""Updates the settings, join tokens and unlock key of the cluster."""

from typing import Final

import msgspec

from cluster.errors import InvalidArgument, Unavailable
from cluster.model.cluster import MIN_HEARTBEAT_PERIOD_NS, Cluster, ClusterSpec
from cluster.model.networks.encryption import encryption_port, encrypts_all
from cluster.model.networks.network_view import DEFAULT_DATA_PORT
from cluster.model.units import SECOND_NS
from cluster.store.encryption import refuse_published_port
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.well_known import CLEANUP_LABEL, ENCRYPT_LABEL, ENCRYPTION_PORT_LABEL

_QUOTED_PORT_CHARACTERS: Final = 20  # of a label that is no port

CLUSTER_NAME = "default"
_MIN_CERT_EXPIRY_NS = 3_600 * SECOND_NS


def the_cluster(state: ClusterState) -> Cluster:
    """Return the cluster object.

    Raises:
        Unavailable: the first manager is still creating it.
    """
    if state.cluster is None:
        raise Unavailable("the swarm has no leader yet; try again")
    return state.cluster


def check_cluster_spec(spec: ClusterSpec) -> None:
    """Check the settings of a new or updated cluster.

    Raises:
        InvalidArgument: an invalid setting.
    """
    if spec.name != CLUSTER_NAME:
        raise InvalidArgument(f'swarm spec must be named "{CLUSTER_NAME}"')
    if spec.ca_config.node_cert_expiry < _MIN_CERT_EXPIRY_NS:
        raise InvalidArgument("minimum certificate expiry time is: 1h0m0s")
    period_ns = spec.dispatcher.heartbeat_period
    if period_ns and period_ns < MIN_HEARTBEAT_PERIOD_NS:
        raise InvalidArgument(
            f"Dispatcher.HeartbeatPeriod: {period_ns / SECOND_NS:g}s is below the minimum of "
            f"{MIN_HEARTBEAT_PERIOD_NS / SECOND_NS:g}s; 0 means the default"
        )


def check_encryption_port(spec: ClusterSpec, data_port: int) -> None:
    """Check the port of WireGuard in the settings; a `data_port` of 0 is the default.

    Raises:
        InvalidArgument: the port is invalid, or unencrypted networks use it.
    """
    taken = data_port or DEFAULT_DATA_PORT
    port = encryption_port(spec.labels)
    text = spec.labels.get(ENCRYPTION_PORT_LABEL, str(port))
    is_needed = ENCRYPTION_PORT_LABEL in spec.labels or encrypts_all(spec.labels)
    if is_needed and port in {0, taken}:
        raise InvalidArgument(
            f"Labels[{ENCRYPTION_PORT_LABEL}]: {text[:_QUOTED_PORT_CHARACTERS]!r}: give a"
            f" UDP port from 1024 to 65535 other than {taken}, which plain networks use"
        )


def update_cluster(
    tx: Transaction,
    spec: ClusterSpec,
    version: int,
    *,
    new_worker_token: str | None = None,
    new_manager_token: str | None = None,
    new_unlock_key: str = "",
    rotates_unlock_key: bool = False,
) -> None:
    """Replace the settings, and rotate join tokens and the unlock key.

    `version` is the version that the user has read. None for a join token keeps the current token.
    `new_unlock_key` is used if managers are to be locked and have no key yet, or if
    `rotates_unlock_key` is set. Labels about encryption and cleanups are kept if `spec` omits them,
    so that no client changes these settings unknowingly.

    Raises:
        InvalidArgument: an invalid setting.
        FailedPrecondition: a service publishes the new port of encrypted networks.
        OutOfSequence: the cluster has changed since.
    """
    check_cluster_spec(spec)
    cluster = the_cluster(tx.state)
    labels = cluster.spec.labels
    settings = (CLEANUP_LABEL, ENCRYPT_LABEL, ENCRYPTION_PORT_LABEL)
    kept = {name: labels[name] for name in settings if name in labels}
    spec = msgspec.structs.replace(spec, labels={**kept, **spec.labels})
    check_encryption_port(spec, cluster.data_port)
    if encryption_port(spec.labels) != encryption_port(labels):
        refuse_published_port(tx.state, encryption_port(spec.labels))
    unlock_key = ""
    if spec.encryption_config.auto_lock_managers:
        keeps_key = cluster.unlock_key and not rotates_unlock_key
        unlock_key = cluster.unlock_key if keeps_key else new_unlock_key
    tx.update(
        msgspec.structs.replace(
            cluster,
            spec=spec,
            worker_token=new_worker_token or cluster.worker_token,
            manager_token=new_manager_token or cluster.manager_token,
            unlock_key=unlock_key,
        ),
        expected_version=version,
    )
