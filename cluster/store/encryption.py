"""Checks the preconditions of network encryption, for networks, nodes and ports.

Commands warn of it or refuse, and the doctor reports it.
"""

from collections.abc import Container, Iterable, Iterator

from msgspec.structs import replace

from cluster.errors import FailedPrecondition
from cluster.model.networks import encryption
from cluster.model.networks.network import ENCRYPTION_OPTION, Network
from cluster.model.networks.network_view import DEFAULT_DATA_PORT
from cluster.model.nodes.node import NETWORK_PLUGIN, Node, NodeDescription
from cluster.model.services.endpoint import PortConfig
from cluster.store.state import ClusterState, port_key
from stack.engine_api.well_known import ENCRYPTION_PORT_LABEL

_MAX_NAMED = 3


def encryption_warnings(networks: Iterable[Network], state: ClusterState) -> Iterator[str]:
    """Yield what a user who creates or uses these networks must know of their encryption."""
    encrypted = []
    for network in networks:
        if found := why_plain(network, state):
            yield ": ".join(found)
        elif network.is_encrypted:
            encrypted.append(network.spec.name)
    excluded: dict[tuple[str, str], list[str]] = {}
    if not encrypted:
        return
    for node in state.nodes:
        if node.status.state == "down":
            continue
        if found := why_excluded(node):
            excluded.setdefault(found, []).append(node.shown_name)
    for (reason, remedy), names in sorted(excluded.items()):
        more = f" (and {len(names) - _MAX_NAMED} more)" if len(names) > _MAX_NAMED else ""
        for name in sorted(names)[:_MAX_NAMED]:
            yield (
                f"node {name}{more} cannot join the encrypted network {min(encrypted)}, as it"
                f" {reason}: {remedy}"
            )
            more = ""


def tunnel_ports(state: ClusterState) -> dict[int, str]:
    """Return the UDP ports between nodes with their use; WireGuard's only if set or in use."""
    cluster = state.cluster
    labels = cluster.spec.labels if cluster is not None else {}
    found = {cluster.data_port if cluster is not None else DEFAULT_DATA_PORT: "plain networks"}
    if ENCRYPTION_PORT_LABEL in labels or any(one.is_encrypted for one in state.networks):
        found[encryption.encryption_port(labels)] = "encrypted networks"
    return found


def refuse_tunnel_ports(
    state: ClusterState, ports: Iterable[PortConfig], former: Container[PortConfig] = ()
) -> None:
    """Refuse to publish one of `tunnel_ports`, unless the service does so already.

    Raises:
        FailedPrecondition: it is one of the ports; the service would get the nodes' packets.
    """
    new = {n: port for n, port in enumerate(ports) if port.protocol == "udp" and port not in former}
    taken = tunnel_ports(state) if new else {}
    for number, port in new.items():
        if use := taken.get(port.published_port):
            error = FailedPrecondition(
                f"port {port.published_port}/udp is that of {use} between nodes: publish another"
            )
            raise error.at(f"EndpointSpec.Ports[{number}]").naming_no_others()


def refuse_published_port(state: ClusterState, port: int) -> None:
    """Refuse to move WireGuard to a port that a service publishes.

    Raises:
        FailedPrecondition: a service publishes the port, so nodes would be cut off.
    """
    key = port_key(PortConfig(protocol="udp", published_port=port))
    for service in (*state.services.find("port", key), *state.services.find("host port", key)):
        raise FailedPrecondition(
            f"port {port}/udp is published by service {service.spec.name}: choose another for"
            " encrypted networks"
        )


def with_own_key(description: NodeDescription, node: Node, state: ClusterState) -> NodeDescription:
    """Return a node's new description, without a key that is invalid or another node's.

    With another node's key it would take that node's place in WireGuard, and cut it off.
    """
    new = _keys(description.wireguard or encryption.WireGuardInfo()) - _keys(node.wireguard)
    if all(encryption.key_bytes(key) and not state.nodes.count("key", key) for key in new):
        return description
    return replace(description, wireguard=None)


def why_plain(network: Network, state: ClusterState) -> tuple[str, str] | None:
    """Return finding and remedy if a network should be encrypted and is not."""
    is_default = state.cluster is not None and encryption.encrypts_all(state.cluster.spec.labels)
    is_wanted = is_default or ENCRYPTION_OPTION in (network.spec.options or {})
    if network.is_encrypted or network.allocation is None or not is_wanted:
        return None
    text = f"network {network.spec.name} is not encrypted, as it was made before encryption was on"
    return text, "remove it with its services, and create it again"


def why_excluded(node: Node) -> tuple[str, str] | None:
    """Return finding and remedy if a node has cluster networks, but no encrypted ones."""
    description = node.description
    if node.encrypts or description is None or NETWORK_PLUGIN not in description.engine.plugins:
        return None
    if description.wireguard is None:
        return "has reported no key for WireGuard", "restart stack-netd and stackd there"
    return encryption.NO_WIREGUARD, encryption.GET_WIREGUARD


def _keys(info: encryption.WireGuardInfo) -> set[str]:
    return {info.public_key, info.next_public_key} - {""}
