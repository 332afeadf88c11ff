"""New networks avoid the routes of the hosts, and the doctor names those that do not."""

import pytest
from msgspec.structs import replace

from cluster.allocator.subnets import allocated, restored
from cluster.features.doctor.findings.subnets import subnet_findings
from cluster.model.networks.network import Ipam, IpamConfig
from cluster.model.nodes.node import Node
from tools.support.builders import make_cluster, make_network, make_node, make_service, make_state

WEB = make_service("web", networks=("front", "a", "b", "c"))


def host(*routes: str) -> Node:
    node = make_node("a")
    return replace(node, description=replace(node.description, routes=routes))


@pytest.mark.parametrize(
    ("pools", "routes", "subnet", "warnings"),
    [
        ((), (), "10.199.0.0/24", 0),
        ((), ("10.199.0.0/23", "10.199.2.9/32"), "10.199.3.0/24", 0),
        ((), ("10.199.0.0/16",), "10.192.0.0/24", 0),
        ((), ("10.0.0.0/8",), "172.16.0.0/24", 0),
        ((), ("10.0.0.0/8", "172.16.0.0/12"), "10.199.0.0/24", 1),
        ((), ("", "nonsense", "fd00::/8", "10.199.0.1/8"), "10.199.0.0/24", 0),
        (("10.9.0.0/16",), ("10.0.0.0/8", "10.9.0.0/24"), "10.9.1.0/24", 0),
        (("10.9.0.0/16",), ("10.9.0.0/16",), "10.9.0.0/24", 1),
    ],
)
def test_a_new_network_avoids_routes_or_is_named(pools, routes, subnet, warnings) -> None:
    state = make_state(replace(make_cluster(), address_pools=pools), host(*routes))
    network = allocated(state, make_network("front"))
    assert network.allocation.subnet == subnet
    assert len(list(subnet_findings(make_state(*state.everything(), network, WEB)))) == warnings
    assert not list(subnet_findings(make_state(*state.everything(), network))), "it is unused"


def test_the_ingress_network_avoids_the_routes_of_the_first_host() -> None:
    ingress = make_network("ingress", is_ingress=True)
    assert allocated(make_state(), ingress, ["10.255.3.0/24"]).allocation.subnet == "10.199.0.0/24"


def test_a_network_keeps_its_subnet_but_a_rollback_does_not_bring_an_overlap_back() -> None:
    front = make_network("front", subnet="10.0.0.0/24")
    state = make_state(host("10.0.0.0/16"))
    assert allocated(state, front) == front
    assert restored(state, front).allocation.subnet == "10.199.0.0/24"
    assert restored(make_state(host()), front) == front


def test_each_overlapping_network_is_named_once_with_its_smallest_route() -> None:
    a, b, c = (make_network(name, subnet=f"10.0.{at}.0/24") for at, name in enumerate("abc"))
    b = replace(b, spec=replace(b.spec, ipam=Ipam(config=(IpamConfig(subnet="10.0.1.0/24"),))))
    first, second = subnet_findings(make_state(host("10.0.0.0/23", "10.0.0.1/32"), a, b, c, WEB))
    assert "10.0.0.0/24 overlaps the route to 10.0.0.1/32" in first.text
    assert (first.severity, second.severity) == ("warning", "note")
