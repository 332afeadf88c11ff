"""Published ports in every kind of network, for clients with IPv4 and IPv6."""

from collections.abc import Iterator
from functools import partial
from itertools import product

import pytest

from tools.lab.client_host import ClientHost
from tools.lab.cluster import Cluster, wait_for
from tools.workloads.probe_service import both, probe, server

NETWORKS = {
    "ipv4": {},
    "ipv6": {"enable_ipv6": True, "enable_ipv4": False},
    "both": {"enable_ipv6": True},
}
PORTS = {"ipv4": 8080, "ipv6": 8081, "both": 8082}


def replace_ingress(cluster: Cluster, options: dict[str, str]) -> None:
    cluster.remove_services()
    cluster.api("DELETE", "/networks/ingress")
    request = {"Name": "ingress", "Driver": "overlay", "Ingress": True, "Options": options}
    cluster.api("POST", "/networks/create", request)


@pytest.fixture
def options(cluster: Cluster) -> Iterator[dict[str, str]]:
    """The driver options that the ingress network has."""
    replace_ingress(cluster, {"encrypted": ""})
    yield {"encrypted": ""}
    replace_ingress(cluster, {})


def test_a_published_port_leads_to_a_task_on_another_node(
    cluster: Cluster, options: dict[str, str]
) -> None:
    services = {}
    for name, port in PORTS.items():
        service = server(
            *both(port), replicas=1, placement={"constraints": ["node.hostname == h1"]}
        )
        service["command"][-1] += " both"
        del service["healthcheck"]
        services[name] = service | {"networks": [name]}
    networks = {name: {**one, "driver_opts": options} for name, one in NETWORKS.items()}
    file = cluster.compose_file({"services": services, "networks": networks})
    done = cluster.stack("deploy", "-c", file, "--stable", "0", "--resolve-image", "never", "shop")
    assert "unencrypted" not in done.stderr
    assert cluster.api("GET", "/networks/ingress")["Encryption"]
    entry = cluster.lab.host(2)
    with ClientHost(cluster.lab).plugged_in() as client:

        def is_answered(start: str, *question: object) -> bool:
            return client.run(*probe("ask", *question, 1)).stdout.startswith(start)

        for (name, port), kind in product(PORTS.items(), ("tcp", "udp")):
            seen = {
                entry.address: f"1 {client.address}\n",
                entry.address6: "1 10." if name == "ipv4" else f"1 {client.address6}\n",
            }
            for address, start in seen.items():
                wait_for(f"{name} at {address}", partial(is_answered, start, kind, address, port))
