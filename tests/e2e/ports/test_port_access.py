"""Who reaches published ports, in both modes and IP versions."""

from collections.abc import Iterator
from functools import partial
from itertools import product
from typing import Any

import pytest

from tools.lab.client_host import ClientHost
from tools.lab.cluster import HOSTS, Cluster, wait_for
from tools.support.small_image import SMALL, import_small
from tools.workloads.held_connection import holding
from tools.workloads.probe_service import PORT, both, load, probe, unchecked_server

KINDS = ("tcp", "udp")
REFUSED = "error ConnectionRefusedError"


@pytest.fixture
def client(cluster: Cluster) -> Iterator[ClientHost]:
    with ClientHost(cluster.lab).plugged_in() as host:
        yield host


def ask(client: ClientHost, kind: str, address: str, port: int) -> str:
    return client.run(*probe("ask", kind, address, port, 1)).stdout.strip()


def on(host: int, *ports: Any, is_dual: bool = False, **more: Any) -> dict[str, Any]:
    """One server on a host; with `is_dual` it listens on IPv6 too."""
    service = unchecked_server(
        *ports, replicas=1, placement={"constraints": [f"node.hostname == h{host}"]}
    )
    service["deploy"]["update_config"] = {"order": "stop-first", "monitor": "1s"}
    if is_dual:
        service["command"][-1] += " both"
    return service | more


@pytest.mark.variant(of="test_a_port_is_refused_to_all_but_its_allowed_sources")
def test_ports_of_both_modes_are_refused_to_all_but_their_allowed_sources(
    cluster: Cluster, client: ClientHost
) -> None:
    def deploy(allow: Any, *options: str) -> None:
        key = {"x-allow": allow} if allow else {}
        services = {
            "mesh": on(1, *both(8080, **key), *both(8081, mode="host", **key)),
            "node": on(2, *both(8082, mode="host", **key)),  # published by the engine
        }
        cluster.deploy("shop", services, *options)

    def wait_seen(wanted: dict[str, bool]) -> None:
        for (host, port), family, kind in product(places, wanted, KINDS):
            address = getattr(cluster.lab.host(host), family)
            said = partial(ask, client, kind, address, port)
            start = "1 " if wanted[family] else REFUSED
            wait_for(
                f"{start} at {address} {port}/{kind}", lambda s=said, t=start: s().startswith(t)
            )

    def from_h3(host: int, port: int) -> str:
        command = probe("ask", "tcp", cluster.address(host), port, 1)
        return cluster.lab.enter(3, *command).stdout.strip()

    def wait_open_to_nodes() -> None:
        for place in places:
            wait_for(f"{place} to answer h3", lambda p=place: from_h3(*p).startswith("1 "))

    places = [(3, 8080), (1, 8081), (2, 8082)]
    knocking = [client.argv(*probe("load", port, cluster.address(host))) for host, port in places]
    with load(*knocking) as tally:
        deploy(["cluster", client.address6])
        cluster.wait_running("shop_mesh", 1)
        (node,) = cluster.wait_running("shop_node", 1)
        wait_open_to_nodes()
    assert tally.bad
    assert not tally.good
    wait_seen({"address6": True, "address": False})
    assert (
        f"*:8080->8000/tcp (only cluster {client.address6})"
        in cluster.stack("service", "ls").stdout
    )

    # The guards outlast stack-netd, which reads them again.
    cluster.lab.kill_netd(2)
    assert ask(client, "tcp", cluster.address(2), 8082) == REFUSED
    cluster.lab.start_netd(2)
    wait_seen({"address6": True, "address": False})

    # A neighbour that routes to the container's own address does not get past the port.
    listed = cluster.enter(node, "ip", "-4", "route", "get", client.address).stdout.split()
    own = listed[listed.index("src") + 1]
    client.run("ip", "route", "add", own, "via", cluster.address(2))
    assert ask(client, "tcp", own, PORT).startswith("error")

    with holding(client.argv(*probe("hold", cluster.lab.host(3).address6, 8080))) as held:
        deploy(f"{client.address}/32")
        wait_seen({"address": True, "address6": False})
        assert held.say("x") != "x"
    assert from_h3(2, 8082) == REFUSED
    deploy(None, *(f"--accept={port}" for _, port in places))
    wait_seen({"address": True, "address6": True})
    deploy("cluster")
    wait_open_to_nodes()
    wait_seen({"address": False, "address6": False})

    assert "*:8082->8000/tcp (only cluster)" in cluster.stack("ps", "--no-trunc", "shop").stdout
    update = partial(cluster.docker, "service", "update", "--detach", "shop_node")
    update("--publish-rm", f"target={PORT},protocol=udp,mode=host")
    assert "udp" not in str(cluster.service("shop_node")["Spec"]["Labels"])


def test_a_databases_port_is_closed_until_its_file_opens_it_and_dockers_client_takes_no_limit(
    cluster: Cluster, client: ClientHost
) -> None:
    def file_with(port: str) -> dict[str, Any]:
        command = ["busybox", "nc", "-ll", "-p", "5432", "-e", "echo", "hi"]
        db = {"image": SMALL, "command": command, "stop_signal": "SIGKILL", "ports": [port]}
        return {"db": db | {"deploy": {"placement": {"constraints": ["node.hostname == h1"]}}}}

    def knock(host: int) -> tuple[str, ...]:
        return "timeout", "5", "bash", "-c", f"head -1 </dev/tcp/{cluster.address(host)}/5432"

    def open_hosts() -> set[int]:
        return {host for host in HOSTS if client.run(*knock(host)).stdout == "hi\n"}

    import_small(cluster.lab, 1)
    cluster.deploy("shop", file_with("5432:5432"))
    for host in HOSTS:
        wait_for(
            f"h{host} to answer a node",
            lambda one=host: cluster.lab.enter(3, *knock(one), check=False).stdout == "hi\n",
        )
    assert not open_hosts()

    cluster.deploy("shop", file_with("0.0.0.0:5432:5432"))
    wait_for("the port to open", lambda: open_hosts() == set(HOSTS))

    local = file_with("127.0.0.1:5432:5432")
    cluster.deploy("shop", local)
    wait_for("the port to close", lambda: not open_hosts())
    before = cluster.service("shop_db")["Spec"]
    file = cluster.compose_file({"version": "3.8", "services": local})
    options = ("--resolve-image", "never", "-c", file)
    refused = cluster.docker("stack", "deploy", *options, "shop", code=1)
    assert "--accept 5432" in refused.stderr
    assert cluster.service("shop_db")["Spec"] == before


def test_allowed_sources_do_not_close_the_port_of_another_program(cluster: Cluster) -> None:
    guarded = {"target": PORT, "published": 2377, "x-allow": "192.0.2.1"}
    cluster.deploy("shop", {"node": on(1, guarded | {"mode": "host"})}, "--detach")
    wait_for(
        "the task to fail",
        lambda: (
            "port 2377/tcp cannot be published" in cluster.stack("ps", "--no-trunc", "shop").stdout
        ),
    )
    cluster.deploy("shop", {"node": on(2, guarded)})
    cluster.wait_running("shop_node", 1)
    assert "stackyard_ports" not in cluster.lab.enter(1, "nft", "list", "tables").stdout
