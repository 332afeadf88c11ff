"""Host-mode ports that the engine leaves to the ingress network."""

import pytest

from cluster.errors import InvalidArgument
from cluster.model.ids import NetworkId
from cluster.network.engine_endpoint import EngineEndpoint, EnginePort
from cluster.network.ports.ingress import host_mode_ports


def endpoint(
    *ports: EnginePort, address: str = "10.255.0.9", is_gateway: bool = True
) -> EngineEndpoint:
    return EngineEndpoint(
        engine_network="e",
        network_id=NetworkId("n"),
        address=address,
        prefix=16,
        is_gateway=is_gateway,
        ports=ports,
        sandbox="s",
    )


def bound(host_ip: str = "", published: int = 8080, protocol: str = "tcp") -> EnginePort:
    return EnginePort(protocol=protocol, published_port=published, target_port=80, host_ip=host_ip)


@pytest.mark.parametrize(
    ("given", "wanted"),
    [
        ([""], ("",)),
        (["0.0.0.0"], ("",)),
        (["127.0.0.1"], ("127.0.0.1",)),
        (["192.0.2.1", "127.0.0.1"], ("127.0.0.1", "192.0.2.1")),
        (["127.0.0.1", "0.0.0.0"], ("",)),
        (["0.0.0.0", "127.0.0.1"], ("",)),
        (["::"], ()),
    ],
)
def test_addresses_of_a_port_are_merged(given: list[str], wanted: tuple[str, ...]) -> None:
    mine = endpoint(*(bound(address) for address in given))
    other = endpoint(address="10.0.1.9", is_gateway=False)
    (rule,) = host_mode_ports({"a": mine, "b": other}).values()
    assert (rule.addresses(4), rule.backends) == (wanted, ("10.255.0.9",))


@pytest.mark.parametrize("port", [bound(published=0), bound(protocol="sctp")])
def test_ports_that_only_a_bridge_can_publish_are_refused(port: EnginePort) -> None:
    with pytest.raises(InvalidArgument, match="in host mode needs tcp or udp"):
        host_mode_ports({"a": endpoint(port)})
