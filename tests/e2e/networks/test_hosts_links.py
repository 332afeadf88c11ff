"""Clusters on hosts that have one family of addresses, and on links of several sizes."""

import contextlib
import tempfile
from collections.abc import Collection, Iterator
from pathlib import Path

import pytest

from tools.lab.cluster import Cluster, Container, idle, wait_for
from tools.lab.host import Families, run
from tools.lab.lab import Lab
from tools.lab.warm_start import WarmStarts
from tools.support.small_image import SMALL, import_small

NODES, OUTSIDER = (1, 2), 3

NETWORKS = {
    "plain": {"enable_ipv6": True},
    "secret": {"enable_ipv6": True, "driver_opts": {"encrypted": ""}},
}
DEPLOY_OPTIONS = ("--stable", "0", "--resolve-image", "never", "--timeout", "120s")

ECHO = """
import socket, threading
datagrams = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
datagrams.bind(("", 8000))
def answer():
    while True:
        datagrams.sendto(*datagrams.recvfrom(1 << 16))
threading.Thread(target=answer, daemon=True).start()
server = socket.create_server(("", 8000), family=socket.AF_INET6, dualstack_ipv6=True)
while True:
    with server.accept()[0] as connection:
        connection.sendall(connection.makefile("rb").read())
"""

SEND = """
import os, socket, sys
sent = os.urandom(1_000_000)
for name in sys.argv[1:]:
    for family, *_, place in socket.getaddrinfo(name, 8000, type=socket.SOCK_STREAM):
        print(place, file=sys.stderr)
        with socket.create_connection(place[:2], 20) as connection:
            connection.sendall(sent)
            connection.shutdown(socket.SHUT_WR)
            assert connection.makefile("rb").read() == sent, place
        with socket.socket(family, socket.SOCK_DGRAM) as datagrams:
            datagrams.settimeout(20)
            datagrams.connect(place)
            for at in range(0, len(sent), 50_000):
                datagrams.send(sent[at : at + 50_000])
                assert datagrams.recv(1 << 16) == sent[at : at + 50_000], place
        print(name, family.name)
"""


RESOLVE = "import socket, sys; socket.create_connection((sys.argv[1], 8000), 5)"


@pytest.fixture(scope="module")
def ipv4() -> Iterator[Cluster]:
    yield from two_managers("ipv4")


@pytest.fixture(scope="module")
def ipv6() -> Iterator[Cluster]:
    yield from two_managers("ipv6", "both")


def two_managers(family: Families, *outsider: Families) -> Iterator[Cluster]:
    """Two managers with one family of addresses, formed as told, and perhaps a host outside."""
    with (
        WarmStarts() as starts,
        Lab(family, subnet="10.72.0.0/24") as lab,
        tempfile.TemporaryDirectory(prefix="sy-e2e-") as directory,
    ):
        lab.warm_starts = starts
        lab.down()  # what a run that was killed has left
        families = (family, family, *outsider)
        lab.up(len(families), stackd=True, families=families)
        cluster = Cluster(lab, Path(directory), NODES)
        cluster.stack("cluster", "init", "--no-encrypt")  # it has both kinds of networks
        cluster.docker("swarm", "update", "--dispatcher-heartbeat", "10s")
        said = cluster.stack("cluster", "token", "manager").stdout
        [command] = (line for line in said.splitlines() if "stack cluster join" in line)
        lab.enter(2, "sh", "-c", f"DOCKER_HOST=unix://{lab.host(2).stackd_socket} {command}")
        cluster.wait_for_node(2, "ready")
        yield cluster


@contextlib.contextmanager
def links(cluster: Cluster, size: int, path: int) -> Iterator[None]:
    """Give the hosts links of a size, and have the switch silently drop what exceeds `path`."""

    def set_all(size: int, path: int) -> None:
        for host in NODES:
            cluster.lab.enter(host, "ip", "link", "set", "eth0", "mtu", str(size))
            # Whole segments of TCP would pass a switch of any size.
            cluster.lab.enter(host, "ip", "link", "set", "eth0", "gso_max_segs", "1")
            run("ip", "-n", cluster.lab.switch.name, "link", "set", f"h{host}", "mtu", str(path))

    set_all(size, path)
    try:
        yield
    finally:
        set_all(1500, 1500)


def on(host: int) -> dict[str, object]:
    return {"constraints": [f"node.hostname == h{host}"]}


def python(program: str, *arguments: str) -> tuple[str, ...]:
    return ("python3", "-c", program, *arguments)


@contextlib.contextmanager
def echo_and_client(
    pair: Cluster, networks: Collection[str], **of_echo: object
) -> Iterator[Container]:
    """Run a server on h1 and yield a container on h2, with some of `NETWORKS` between them."""
    echo = {"command": python(ECHO), "stop_signal": "SIGKILL", **of_echo}
    services = {
        "echo": {**idle(placement=on(1)), **echo, "networks": list(networks)},
        "client": {**idle(placement=on(2)), "networks": list(networks)},
    }
    file = pair.compose_file({"services": services, "networks": NETWORKS})
    try:
        pair.stack("deploy", "-c", file, *DEPLOY_OPTIONS, "shop")
        [client] = pair.wait_running("shop_client", 1)
        yield client
    finally:
        pair.remove_services()
        wait_for("the containers to go", lambda: not pair.containers(all_states=True))


def exchange_megabytes(pair: Cluster, client: Container, networks: Collection[str]) -> None:
    """Send by TCP and UDP, in both families, over each of the networks."""
    names = [f"echo.shop_{network}" for network in networks]
    for name in names:
        wait_for(name, lambda n=name: pair.enter(client, *python(RESOLVE, n)))
    said = pair.enter(client, *python(SEND, *names)).stdout.splitlines()
    assert set(said) == {f"{n} {kind}" for n in names for kind in ("AF_INET", "AF_INET6")}


@pytest.mark.parametrize(
    ("family", "size", "path"),
    [
        ("ipv4", 1280, 1280),  # IPv6 needs all of that inside, so the tunnels send fragments
        ("ipv4", 9000, 1500),  # whose tunnels are those of links of 1500 bytes
        ("ipv6", 1400, 1400),
    ],
)
@pytest.mark.variant(of="test_messages_of_1_mb_and_fragmented_datagrams_arrive")
def test_containers_send_a_megabyte_in_both_families_plain_and_encrypted(
    request: pytest.FixtureRequest, family: str, size: int, path: int
) -> None:
    pair: Cluster = request.getfixturevalue(family)
    with links(pair, size, path), echo_and_client(pair, NETWORKS) as client:
        exchange_megabytes(pair, client, NETWORKS)


@pytest.mark.variant(of="test_closed_ports_are_found_between_the_affected_nodes")
def test_the_doctor_names_a_pair_whose_path_is_too_small_and_its_remedy_helps(
    ipv6: Cluster,
) -> None:
    with links(ipv6, 1500, 1400):
        found = ipv6.problems(code=1)
    assert {(one["Check"], one["Node"], one["Text"].split()[-1]) for one in found} == {
        ("mtu", "h1", "h2")
    }
    assert "ip link set DEVICE mtu 1400" in found[0]["Remedy"]
    with links(ipv6, 1400, 1400):
        assert ipv6.problems() == []


@pytest.mark.variant(of="test_a_project_with_builds_runs_on_all_nodes")
def test_images_and_volumes_travel_over_ipv6(ipv6: Cluster) -> None:
    import_small(ipv6.lab, 1)
    ipv6.lab.enter(
        1, "stack", "-H", f"unix://{ipv6.lab.host(1).stackd_socket}", "image", "push", SMALL
    )
    keeper = {
        "image": SMALL,
        "command": ["sh", "-c", "echo started >>/data/log; exec sleep 1000"],
        "volumes": ["data:/data"],
        "stop_signal": "SIGKILL",
    }
    file = ipv6.compose_file({"services": {"keeper": keeper}, "volumes": {"data": {}}})
    try:
        ipv6.stack("deploy", "-c", file, "--stable", "0", "shop", host=2)
        [first] = ipv6.wait_running("shop_keeper", 1)
        wait_for("its line", lambda: ipv6.enter(first, "cat", "/data/log").stdout)
        ipv6.stack("volume", "move", "shop_data", f"h{3 - first.host}")
        [second] = ipv6.wait_running("shop_keeper", 1, without=[first.id])
        assert second.host != first.host
        twice = "started\n" * 2
        wait_for("both lines", lambda: ipv6.enter(second, "cat", "/data/log").stdout == twice)
    finally:
        ipv6.remove_services()


@pytest.mark.variant(of="test_only_nodes_can_send_to_tunnels")
def test_only_nodes_can_send_to_the_tunnels_over_ipv6(ipv6: Cluster) -> None:
    def refused() -> int:
        return int(ipv6.lab.netd(1, "GET", "/counters")["refused_tunnel_packets"])

    before = refused()
    ipv6.lab.enter(OUTSIDER, "bash", "-c", f"echo outsider >/dev/udp/{ipv6.address(1)}/4789")
    wait_for("the packet to be counted", lambda: refused() == before + 1)


@pytest.mark.variant(of="test_an_invalid_token_is_refused_and_changes_nothing")
def test_a_node_of_the_other_family_is_refused_and_one_that_changes_harms_no_other(
    ipv6: Cluster,
) -> None:
    other = ipv6.lab.host(OUTSIDER).address4
    join = ("cluster", "join", "--token", ipv6.token(), ipv6.address(1))
    said = ipv6.stack(*join, "--advertise-addr", other, host=OUTSIDER, code=1).stderr
    assert "by IPv6" in said
    assert len(ipv6.rows("node", "ls")) == len(NODES)

    ipv6.stack(*join, host=OUTSIDER)
    try:
        ipv6.lab.kill_stackd(OUTSIDER)
        ipv6.lab.start_stackd(OUTSIDER, "--advertise-addr", other)
        wait_for("its address", lambda: ipv6.node(OUTSIDER)["Status"]["Addr"] == other)
        ipv6.deploy("shop", {"one": idle(placement=on(1))}, "--timeout", "120s")
        found = ipv6.problems(code=1)
        assert [one["Node"] for one in found] == ["h1", "h2"]
        assert all("and h3 IPv4" in one["Text"] for one in found)
    finally:
        ipv6.remove_services()
        ipv6.stack("cluster", "leave", host=OUTSIDER)
        ipv6.stack("node", "rm", "--force", "h3")
