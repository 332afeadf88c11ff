"""Who reaches published ports, in both modes and IP versions, and whom the server sees."""

from collections.abc import Iterator
from functools import partial
from itertools import product
from typing import Any

import pytest

from tests.support.host_firewalls import restart_engine
from tools.lab.client_host import ClientHost
from tools.lab.cluster import HOSTS, Cluster, wait_for
from tools.lab.host import LabError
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


def test_the_owners_rules_in_dockers_chain_close_ports_of_both_modes_and_ip_versions(
    cluster: Cluster, client: ClientHost
) -> None:
    def wait_seen(start: str) -> None:
        for (address, port), kind in product(places, KINDS):
            said = partial(ask, client, kind, address, port)
            wait_for(f"{start} at {address} {port}/{kind}", lambda s=said: s().startswith(start))

    def change_rules(verb: str) -> None:
        for kind in KINDS:
            rule = ("DOCKER-USER", "-i", "eth0", "-p", kind, "-j", "REJECT", "--dport")
            cluster.lab.enter(2, "iptables", "-w", verb, *rule, str(PORT))
            cluster.lab.enter(2, "ip6tables", "-w", verb, *rule, "8083")

    services = {
        "mesh": on(2, *both(8080), *both(8081, mode="host")),
        "node": on(2, *both(8082, mode="host")),  # published by the engine
        "dual": on(1, *both(8083), is_dual=True, networks=["six"]),
    }
    file = cluster.compose_file({"services": services, "networks": {"six": {"enable_ipv6": True}}})
    cluster.stack("deploy", "-c", file, "--stable", "0", "--resolve-image", "never", "shop")
    places = [(cluster.address(2), port) for port in (8080, 8081, 8082, 8083)]
    places.append((cluster.lab.host(2).address6, 8083))
    wait_seen("1 ")
    cluster.lab.enter(2, "ip6tables", "-N", "DOCKER-USER", check=False)  # Engine 27 has it
    change_rules("-I")
    try:
        wait_seen(REFUSED)
        restart_engine(cluster.lab, 2)
        wait_seen(REFUSED)
        assert ask(client, "tcp", cluster.address(3), 8083).startswith("1 ")
    finally:
        change_rules("-D")
    wait_seen("1 ")
    wait_for(
        "our rules to go", lambda: "STACKYARD" not in cluster.lab.enter(2, "ip6tables-save").stdout
    )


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


@pytest.mark.variant(of="test_a_published_port_leads_to_a_task_on_another_node[encrypted]")
def test_servers_whose_file_asks_for_ipv6_see_their_ipv6_clients(
    cluster: Cluster, client: ClientHost
) -> None:
    six = {"networks": ["six"]}
    services = {
        "dual": on(1, *both(8080), is_dual=True, **six),
        "four": on(2, *both(8081), **six),  # listens on IPv4 only
        "named": on(2, *both(8082, host_ip="::"), is_dual=True),
        "node": on(3, *both(8083, mode="host"), is_dual=True, **six),
        "plain": on(3, *both(8084), is_dual=True),
    }
    file = cluster.compose_file({"services": services, "networks": {"six": {"enable_ipv6": True}}})
    cluster.stack("deploy", "-c", file, "--stable", "0", "--resolve-image", "never", "shop")
    tasks = {name: cluster.wait_running(f"shop_{name}", 1)[0] for name in services}
    for host, kind in product(HOSTS, KINDS):
        address = cluster.lab.host(host).address6
        own, relayed = f"1 {client.address6}", "1 10.255."
        wanted = {8080: own, 8081: relayed, 8082: own, 8083: own if host == 3 else REFUSED}
        for port, start in (wanted | {8084: relayed}).items():
            said = partial(ask, client, kind, address, port)
            wait_for(f"{start} at h{host} {port}/{kind}", lambda s=said, t=start: s().startswith(t))
    large = client.run(*probe("large", cluster.lab.host(2).address6, 8080, 8000))
    assert large.stdout == f"8000 1 {client.address6}\n", large.stderr
    assert ask(client, "tcp", cluster.address(3), 8083) == f"1 {client.address}"
    assert ask(client, "tcp", cluster.address(3), 8082) == REFUSED
    assert cluster.lab.enter(1, *probe("ask", "tcp", "::1", 8080, 1)).stdout.startswith("1 10.255.")
    assert not cluster.enter(
        tasks["plain"], "ip", "-6", "address", "show", "scope", "global"
    ).stdout

    # The ingress network is no way between services, and none to the outside.
    route = cluster.enter(
        tasks["named"], "ip", "-6", "route", "get", client.address6
    ).stdout.split()
    other = route[route.index("src") + 1]
    for target in (client.address6, other):
        command = (
            "python3",
            "-c",
            f"import socket; socket.create_connection(('{target}', {PORT}), 2)",
        )
        with pytest.raises(LabError, match=r"ConnectionRefusedError|TimeoutError"):
            cluster.enter(tasks["dual"], *command)
    for host in HOSTS:
        forwarding = cluster.lab.enter(host, "cat", "/proc/sys/net/ipv6/conf/all/forwarding")
        assert forwarding.stdout == "0\n"

    # A connection does not hang when its task has vanished.
    with holding(client.argv(*probe("hold", cluster.lab.host(2).address6, 8080))) as held:
        pid = str(cluster.inspect(tasks["dual"])["State"]["Pid"])
        silence = "add table ip6 t { chain c { type filter hook output priority 0; drop; }; }"
        cluster.lab.enter(1, "nsenter", "-t", pid, "-n", "nft", silence)
        cluster.stack("service", "scale", "shop_dual=0")
        cluster.wait_running("shop_dual", 0)
        assert held.say("x") == "error ConnectionResetError"
