"""A network that hides a private network of the hosts is named, and the doctor's advice helps."""

import errno
import ipaddress
import re

import pytest

from tools.lab.client_host import ClientHost
from tools.lab.cluster import Cluster, idle, wait_for

CONNECT = """
import socket, sys
socket.setdefaulttimeout(10)
print(socket.socket().connect_ex((sys.argv[1], 5432)))
"""


def subnet_of(cluster: Cluster, network: str) -> ipaddress.IPv4Network:
    [config] = cluster.api("GET", f"/networks/{network}")["IPAM"]["Config"]
    return ipaddress.IPv4Network(config["Subnet"])


def change_route(cluster: Cluster, verb: str, destination: str, gateway: str) -> None:
    """Add or delete a route of h2, which reports it at once when its stackd starts."""
    cluster.lab.enter(2, "ip", "route", verb, destination, "via", gateway)
    cluster.lab.kill_stackd(2)
    cluster.lab.start_stackd(2)
    wait_for(
        "h2 to report its routes",
        lambda: (destination in cluster.node(2)["Description"]["Routes"]) == (verb == "add"),
    )


@pytest.mark.variant(of="test_a_new_network_avoids_routes_or_is_named")
def test_a_renamed_network_no_longer_hides_a_server(cluster: Cluster) -> None:
    def reaches_server() -> bool:
        [task] = cluster.wait_running("shop_web", 1)
        said = cluster.enter(task, "python3", "-c", CONNECT, str(hidden[200])).stdout
        return int(said) == errno.ECONNREFUSED  # only the server itself refuses

    services = {"web": idle(placement={"constraints": ["node.hostname == h2"]})}
    cluster.deploy("shop", services)
    hidden = subnet_of(cluster, "shop_default")
    private = hidden.supernet(new_prefix=16)
    with ClientHost(cluster.lab).plugged_in() as server:
        server.run("ip", "address", "add", f"{hidden[200]}/32", "dev", "eth0")
        change_route(cluster, "add", str(private), server.address)
        try:
            assert subnet_of(cluster, "shop_default") == hidden
            assert not reaches_server()
            [problem] = cluster.problems()
            [name] = re.findall(r"'name: (\w+)'", problem["Remedy"])
            renamed = {"services": services, "networks": {"default": {"name": name}}}
            file = cluster.compose_file(renamed)
            cluster.stack("deploy", "-c", file, "--resolve-image", "never", "shop")
            assert not subnet_of(cluster, name).overlaps(private)
            assert reaches_server()
            assert cluster.problems() == []
        finally:
            change_route(cluster, "delete", str(private), server.address)


@pytest.mark.variant(of="test_the_ingress_network_avoids_the_routes_of_the_first_host")
def test_a_replaced_ingress_network_avoids_the_routes(cluster: Cluster) -> None:
    def replace_ingress() -> None:
        cluster.api("DELETE", "/networks/ingress")
        cluster.docker("network", "create", "--driver", "overlay", "--ingress", "ingress")

    change_route(cluster, "add", "10.255.3.0/24", cluster.address(1))
    try:
        [problem] = cluster.problems()
        assert "Replace the ingress network" in problem["Remedy"]
        replace_ingress()
        assert cluster.problems() == []
    finally:
        change_route(cluster, "delete", "10.255.3.0/24", cluster.address(1))
        replace_ingress()
