"""Holds the settings of `stackd`, which `options` reads from command line and environment."""

from pathlib import Path

from cluster.api.transport.tcp_endpoint import TcpEndpoint
from cluster.model.services.resources import GenericResource
from cluster.model.spec_struct import ObjectStruct

DEFAULT_STATE_DIR = Path("/var/lib/stackyard")
DEFAULT_SOCKET = Path("/run/stackyard/stackd.sock")
DEFAULT_RUN_DIR = Path("/run/stackyard")
DEFAULT_NETWORK_SOCKET = Path("/run/stackyard/netd.sock")
DEFAULT_ENGINE = "unix:///var/run/docker.sock"
DEFAULT_PORT = 2377
DEFAULT_LISTEN_ADDR = f"0.0.0.0:{DEFAULT_PORT}"


class DaemonConfig(ObjectStruct, frozen=True, kw_only=True):
    """Settings that stay for the life of the process."""

    state_dir: Path = DEFAULT_STATE_DIR
    socket: Path = DEFAULT_SOCKET
    run_dir: Path = DEFAULT_RUN_DIR
    tcp: tuple[TcpEndpoint, ...] = ()
    engine_socket: Path = Path("/var/run/docker.sock")
    network_socket: Path = DEFAULT_NETWORK_SOCKET
    hostname: str = ""
    advertise_addr: str = ""  # a member's new address; "" keeps the stored address
    data_path_addr: str = ""  # the same for the traffic of networks
    generic_resources: tuple[GenericResource, ...] = ()  # beside those the engine names
    forbidden: frozenset[str] = frozenset()  # of cluster.executor.payloads.node_policy.FORBIDDABLE
