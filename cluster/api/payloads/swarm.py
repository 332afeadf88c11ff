"""Decodes requests about the cluster and its nodes; invalid members raise `InvalidArgument`."""

import base64
from collections.abc import Mapping
from typing import Any, cast, get_args

import msgspec
from msgspec.structs import replace

from cluster.api.local_node import InitRequest, JoinRequest, RestoreRequest
from cluster.api.payloads.decoding import decode_body
from cluster.engine.api_version import ApiVersion
from cluster.errors import InvalidArgument, Unimplemented
from cluster.model.cluster import (
    DEFAULT_HEARTBEAT_PERIOD_NS,
    DEFAULT_NODE_CERT_EXPIRY_NS,
    DEFAULT_TASK_HISTORY,
    ClusterSpec,
    RaftConfig,
)
from cluster.model.nodes.node import Availability, NodeSpec, Role
from cluster.model.spec_struct import Labels, SpecStruct
from cluster.model.units import Uint32
from cluster.model.volumes.offsite import Destination
from stack.engine_api.well_known import RESTORE_HEADER

_DEFAULT_RAFT = RaftConfig(
    snapshot_interval=10_000,
    keep_old_snapshots=0,
    log_entries_for_slow_followers=500,
    election_tick=10,
    heartbeat_tick=1,
)
_MAX_PORT = 65_535
_POOLS_SINCE = ApiVersion(1, 39)
_PATH_PORT_SINCE = ApiVersion(1, 40)

_ROLES = get_args(Role)
_AVAILABILITIES = get_args(Availability)


class _MemberBody(SpecStruct, frozen=True, kw_only=True, gc=False):
    """How this node is to be a member."""

    listen_addr: str = ""
    advertise_addr: str = ""
    data_path_addr: str = ""
    availability: str = ""


class _InitBody(_MemberBody, frozen=True, kw_only=True, gc=False):
    data_path_port: Uint32 = 0
    force_new_cluster: bool = False
    depose_managers: bool = False  # not in Docker's API
    spec: ClusterSpec = ClusterSpec()
    auto_lock_managers: bool = False
    default_addr_pool: tuple[str, ...] = ()
    subnet_size: Uint32 = 0


class _JoinBody(_MemberBody, frozen=True, kw_only=True, gc=False):
    remote_addrs: tuple[str, ...] = ()
    join_token: str = ""


class _RestoreHeader(_MemberBody, frozen=True, kw_only=True, gc=False):
    passphrase: str = ""
    keep_root: bool = False
    source: Destination | None = None
    generation: str = ""


class _BackupBody(SpecStruct, frozen=True, kw_only=True, gc=False):
    passphrase: str = ""


class _UnlockBody(SpecStruct, frozen=True, kw_only=True, gc=False):
    unlock_key: str = ""


class _NodeSpecBody(SpecStruct, frozen=True, kw_only=True, gc=False):
    """A node's spec without defaults: a missing role must not demote a manager."""

    name: str = ""
    labels: Labels = {}
    role: str = ""
    availability: str = ""


class ImportedRoot(SpecStruct, frozen=True, kw_only=True, gc=False):
    """A root CA that a client provides, as PEM texts; empty ones mean that it provides none."""

    signing_ca_cert: str = msgspec.field(default="", name="SigningCACert")
    signing_ca_key: str = msgspec.field(default="", name="SigningCAKey")
    external_cas: tuple[Mapping[str, Any], ...] = msgspec.field(default=(), name="ExternalCAs")

    def __repr__(self) -> str:
        """Leave the key out."""
        return "ImportedRoot(...)"


class _UpdateBody(SpecStruct, frozen=True, kw_only=True, gc=False):
    ca_config: ImportedRoot = msgspec.field(default_factory=ImportedRoot, name="CAConfig")


def decode_init(body: bytes, version: ApiVersion) -> InitRequest:
    """Return how to initialize a cluster, with defaults for missing settings.

    Settings that the client's version of the API did not have yet are dropped, as by Docker.
    """
    given = decode_body(body, _InitBody)
    if version < _POOLS_SINCE:
        given = replace(given, default_addr_pool=(), subnet_size=0)
    if version < _PATH_PORT_SINCE:
        given = replace(given, data_path_port=0)
    if not 0 <= given.data_path_port <= _MAX_PORT:
        raise InvalidArgument(f"DataPathPort: {given.data_path_port} is not a port number")
    spec = with_defaults(given.spec)
    if given.auto_lock_managers:
        encryption = replace(spec.encryption_config, auto_lock_managers=True)
        spec = replace(spec, encryption_config=encryption)
    return _request(replace(given, spec=spec), InitRequest)


def decode_join(body: bytes) -> JoinRequest:
    """Return how the node is to join a cluster."""
    given = decode_body(body, _JoinBody)
    if not given.join_token:
        raise InvalidArgument("JoinToken: it is required; a manager shows it: swarm join-token")
    if not given.remote_addrs:
        raise InvalidArgument("RemoteAddrs: the address of at least one manager is required")
    return _request(given, JoinRequest)


def decode_restore(header: str) -> RestoreRequest:
    """Return how to restore a cluster, from a header: JSON in base64 for URLs."""
    try:
        text = base64.urlsafe_b64decode(header.encode())
    except ValueError as error:
        raise InvalidArgument(f"{RESTORE_HEADER}: invalid base64") from error
    given = decode_body(text, _RestoreHeader)
    _check_passphrase(given.passphrase)
    return _request(replace(given, source=None), RestoreRequest)


def decode_restore_from(body: bytes) -> RestoreRequest:
    """Return how to restore a cluster from the destination of its off-site backups."""
    given = decode_body(body, _RestoreHeader)
    source = given.source or Destination()
    return _request(replace(given, source=source, passphrase=source.password), RestoreRequest)


def decode_backup(body: bytes) -> str:
    """Return the passphrase that encrypts a backup."""
    return _check_passphrase(decode_body(body, _BackupBody).passphrase)


def _check_passphrase(text: str) -> str:
    if not text:
        raise InvalidArgument("Passphrase: it is required")
    return text


def decode_node_spec(body: bytes) -> NodeSpec:
    """Return the new spec of a node."""
    given = decode_body(body, _NodeSpecBody)
    if given.role not in _ROLES:
        raise InvalidArgument(f'invalid Role: "{given.role}"; expected worker or manager')
    return NodeSpec(
        name=given.name,
        labels=given.labels,
        role=cast("Role", given.role),
        availability=_availability(given.availability),
    )


def _availability(text: str) -> Availability:
    """Return a word as an availability."""
    if text not in _AVAILABILITIES:
        raise InvalidArgument(f'invalid Availability: "{text}"; expected active, pause or drain')
    return cast("Availability", text)


def _request[T](given: _MemberBody, kind: type[T]) -> T:
    """Return a body as the request whose members have the same names."""
    availability = _availability(given.availability or "active")
    given = replace(given, availability=availability)
    return msgspec.convert(given, kind, from_attributes=True)


def decode_unlock(body: bytes) -> str:
    """Return the unlock key."""
    given = decode_body(body, _UnlockBody)
    if not given.unlock_key:
        raise InvalidArgument("UnlockKey: it is required; a manager that is not locked shows it")
    return given.unlock_key


def decode_cluster_spec(body: bytes) -> ClusterSpec:
    """Return the settings of a cluster, with defaults for missing ones."""
    return with_defaults(decode_body(body, ClusterSpec))


def decode_imported_root(body: bytes) -> ImportedRoot | None:
    """Return the root CA that comes with the settings of a cluster, None if there is none.

    Raises:
        InvalidArgument: its certificate or its key is missing.
        Unimplemented: the settings name an external CA.
    """
    given = decode_body(body, _UpdateBody).ca_config
    if given.external_cas:
        raise Unimplemented(
            "CAConfig.ExternalCAs: a CA outside of the cluster is not supported; give the cluster"
            " a root of your own with its key (--ca-cert and --ca-key)"
        )
    if not given.signing_ca_cert and not given.signing_ca_key:
        return None
    if not given.signing_ca_key:
        raise InvalidArgument("CAConfig.SigningCAKey: it is required with SigningCACert")
    if not given.signing_ca_cert:
        raise InvalidArgument("CAConfig.SigningCACert: it is required with SigningCAKey")
    return given


def with_defaults(spec: ClusterSpec) -> ClusterSpec:
    """Return the settings with default values for missing ones."""
    history = spec.orchestration.task_history_retention_limit
    slow_followers = spec.raft.log_entries_for_slow_followers  # 0 is no default here
    raft = {name: value for name, value in msgspec.structs.asdict(spec.raft).items() if value}
    if slow_followers is not None:
        raft["log_entries_for_slow_followers"] = slow_followers
    heartbeat_period = spec.dispatcher.heartbeat_period or DEFAULT_HEARTBEAT_PERIOD_NS
    node_cert_expiry = spec.ca_config.node_cert_expiry or DEFAULT_NODE_CERT_EXPIRY_NS
    return replace(
        spec,
        name=spec.name or "default",
        orchestration=replace(
            spec.orchestration,
            task_history_retention_limit=DEFAULT_TASK_HISTORY if history is None else history,
        ),
        raft=replace(_DEFAULT_RAFT, **raft),
        dispatcher=replace(spec.dispatcher, heartbeat_period=heartbeat_period),
        ca_config=replace(spec.ca_config, node_cert_expiry=node_cert_expiry),
    )
