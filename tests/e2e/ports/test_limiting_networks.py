"""Networks close a file's ports to the outside as they do under Compose, but not its domains."""

from functools import partial
from typing import Any

import pytest

from tools.lab.client_host import ClientHost
from tools.lab.cluster import HOSTS, MANAGER, Cluster, wait_for
from tools.lab.programs import tool
from tools.support.small_image import SMALL, import_small
from tools.workloads.proxy_lab import IMAGE, import_caddy

REFUSED = 7  # curl's exit code
ON_LOOPBACK = {"driver_opts": {"com.docker.network.bridge.host_binding_ipv4": "127.0.0.1"}}
NETWORKS = {
    "inner": {"internal": True},
    "local": ON_LOOPBACK,
    "outer": {},
    "six": {**ON_LOOPBACK, "enable_ipv6": True, "ipam": {"config": [{"subnet": "fd00:61::/64"}]}},
}
PORTS = range(8080, 8087)


def server(networks: list[str], *ports: Any, domain: str = "") -> dict[str, Any]:
    return {
        "image": SMALL,
        "command": ["sh", "-c", "echo hello >/tmp/index.html; exec busybox httpd -f -h /tmp"],
        "stop_signal": "SIGKILL",
        "networks": networks,
        "ports": list(ports),
        "x-stack": {"http": f"{domain}:80"} if domain else {},
        "deploy": {"placement": {"constraints": [f"node.hostname==h{MANAGER}"]}},
    }


def on_node(port: int) -> dict[str, Any]:
    return {"target": 80, "published": port, "mode": "host"}


SERVICES = {
    "hidden": server(["inner"], "8080:80", on_node(8081), domain="hidden.test"),
    "bound": server(
        ["local", "outer"], "8082:80", on_node(8083), "0.0.0.0:8084:80", domain="bound.test"
    ),
    "open": server(["inner", "outer"], "8085:80"),
    "dual": server(["outer", "six"], on_node(8086)),
}


@pytest.mark.variant(of="test_a_port_has_the_addresses_that_compose_gives_it")
def test_the_outside_reaches_the_same_ports_as_under_compose_and_all_domains(
    cluster: Cluster,
) -> None:
    import_small(cluster.lab, MANAGER)
    import_caddy(cluster.lab)
    file = cluster.compose_file({"services": SERVICES, "networks": NETWORKS})
    program = f"{tool('compose')}/cli-plugins/docker-compose"
    compose = partial(cluster.lab.enter, MANAGER, program, "-f", file, "-p", "shop")

    with ClientHost(cluster.lab).plugged_in() as client:

        def not_refused(host: int) -> set[tuple[str, int]]:
            node = cluster.lab.host(host)
            addresses = {"IPv4": node.address, "IPv6": f"[{node.address6}]"}
            return {
                (version, port)
                for version, address in addresses.items()
                for port in PORTS
                if client.run("curl", "-gm10", f"http://{address}:{port}").returncode != REFUSED
            }

        def page_of(domain: str) -> str:
            to_node = f"{domain}:443:{cluster.address(MANAGER)}"
            return client.run("curl", "-km10", "--resolve", to_node, f"https://{domain}").stdout

        expected = {("IPv4", 8084), ("IPv4", 8085), ("IPv6", 8085)}
        try:
            compose("up", "-d")
            wait_for("the ports of Compose", lambda: not_refused(MANAGER) >= expected)
            assert not_refused(MANAGER) == expected
        finally:
            compose("down")
            # The engine has turned this on for Compose's network, and other tests share the host.
            cluster.lab.enter(MANAGER, "sysctl", "net.ipv6.conf.all.forwarding=0")

        here = ("--resolve-image", "never")
        cluster.stack("proxy", "up", "--ca", "local", "--image", IMAGE, *here)
        cluster.stack("deploy", "--strict", "--stable", "0", *here, "-c", file, "shop")
        for domain in ("hidden.test", "bound.test"):
            wait_for(domain, lambda name=domain: page_of(name) == "hello\n")
        for host in HOSTS:
            wait_for(f"the ports of h{host}", lambda one=host: not_refused(one) >= expected)
            assert not_refused(host) == expected

    for port in (8082, 8083, 8086):
        asked = cluster.lab.enter(MANAGER, "curl", "-sm10", f"http://127.0.0.1:{port}")
        assert asked.stdout == "hello\n"
    assert "127.0.0.1:8086->80/tcp" in cluster.stack("ps", "--no-trunc", "shop").stdout
