"""Ingress ports: every node accepts connections, and the server sees the client's address."""

from collections import Counter
from collections.abc import Iterator
from functools import partial
from itertools import product

import pytest

from tools.lab.client_host import ClientHost
from tools.lab.cluster import HOSTS, Cluster, Container, idle, wait_for
from tools.workloads.probe_service import PORT, PROBE, both, load, probe, server, unchecked_server

KINDS = ("tcp", "udp")
TWO_HOSTS = {"constraints": ["node.hostname != h3"], "max_replicas_per_node": 1}


@pytest.fixture
def client(cluster: Cluster) -> Iterator[ClientHost]:
    with ClientHost(cluster.lab).plugged_in() as host:
        yield host


def from_client(client: ClientHost, *arguments: object) -> list[str]:
    return client.run(*probe("ask", *arguments)).stdout.splitlines()


def from_host(cluster: Cluster, host: int, *arguments: object) -> list[str]:
    return cluster.lab.enter(host, *probe("ask", *arguments)).stdout.splitlines()


def from_container(cluster: Cluster, container: Container, *arguments: object) -> list[str]:
    command = ("python3", "-c", PROBE.read_text(), "ask", *map(str, arguments))
    return cluster.enter(container, *command).stdout.splitlines()


def names(answers: list[str]) -> Counter[str]:
    return Counter(answer.split()[0] for answer in answers)


def answers_everywhere(cluster: Cluster, client: ClientHost, port: int, wanted: set[str]) -> None:
    """Wait until each node's port leads to exactly these tasks."""
    for host in HOSTS:
        ask = partial(from_client, client, "tcp", cluster.address(host), port, 2 * len(wanted))
        wait_for(
            f"h{host}:{port} to lead to {wanted}",
            lambda ask=ask: names(ask()) == dict.fromkeys(wanted, 2),
        )


def test_every_node_accepts_connections_and_the_server_sees_the_client(
    cluster: Cluster, client: ClientHost
) -> None:
    for host in HOSTS:
        cluster.lab.enter(host, "iptables", "-P", "FORWARD", "DROP")  # as Docker has it by default
    services = {
        "web": unchecked_server(*both(8080), placement=TWO_HOSTS),
        "other": idle(mode="global", placement={"constraints": ["node.hostname != h2"]}),
    }
    cluster.deploy("shop", services)
    web = cluster.wait_running("shop_web", 2)
    others = cluster.wait_running("shop_other", 2)  # one beside a server, and one without any
    assert {container.host for container in web} == {1, 2}
    answers_everywhere(cluster, client, 8080, {"1", "2"})
    for host, kind in product(HOSTS, KINDS):
        answers = Counter(from_client(client, kind, cluster.address(host), 8080, 4))
        assert answers == {f"1 {client.address}": 2, f"2 {client.address}": 2}, f"h{host}/{kind}"
    line = cluster.docker("service", "ls", "--format", "{{.Name}} {{.Ports}}").stdout
    assert "shop_web *:8080->8000/tcp, *:8080->8000/udp" in line.splitlines()

    # The hosts and their containers can use the port too.
    for host, kind in product(HOSTS, KINDS):
        for address in ("127.0.0.1", cluster.address(host)):
            answers = names(from_host(cluster, host, kind, address, 8080, 4))
            assert answers == {"1": 2, "2": 2}, f"h{host} to {address}/{kind}"
    for container, kind in product((web[0], *others), KINDS):
        places = {(cluster.address(host), 8080) for host in (container.host, 3)}
        for address, port in (*places, ("web", PORT)):
            answers = names(from_container(cluster, container, kind, address, port, 4))
            where = f"{container.service} on h{container.host} to {address}/{kind}"
            assert answers == {"1": 2, "2": 2}, where
    for container, kind in zip(others, KINDS, strict=True):
        answers = names(from_container(cluster, container, kind, "tasks.web", PORT, 1))
        assert answers in ({"1": 1}, {"2": 1}), f"h{container.host}"


@pytest.mark.variant(of="test_changes_under_load_lose_no_connection")
def test_ports_and_virtual_addresses_follow_updates_scaling_and_drains_under_load(
    cluster: Cluster, client: ClientHost
) -> None:
    def slots() -> set[str]:
        return {str(task.slot) for task in cluster.running_tasks("shop_web")}

    on_h1 = {"constraints": ["node.hostname == h1"]}
    cluster.deploy(
        "shop", {"web": server(f"8080:{PORT}", replicas=3), "other": idle(placement=on_h1)}
    )
    web = cluster.wait_running("shop_web", 3)
    (other,) = cluster.wait_running("shop_other", 1)
    answers_everywhere(cluster, client, 8080, {"1", "2", "3"})
    nodes = [cluster.address(host) for host in HOSTS]
    by_name = cluster.argv_in(other, "python3", "-c", PROBE.read_text(), "load", str(PORT), "web")
    with load(client.argv(*probe("load", 8080, *nodes))) as outer:
        with load(by_name) as inner:
            cluster.docker("service", "update", "--detach", "--force", "shop_web")
            cluster.wait_running("shop_web", 3, without=[c.id for c in web])
            cluster.stack("service", "scale", "shop_web=1")
            cluster.wait_running("shop_web", 1)
            answers_everywhere(cluster, client, 8080, slots())
            cluster.stack("service", "scale", "shop_web=3")
            web = cluster.wait_running("shop_web", 3)
        cluster.stack("node", "drain", "h2")
        cluster.wait_running("shop_web", 3, without=[c.id for c in web if c.host == 2])
    answers_everywhere(cluster, client, 8080, slots())
    assert inner.good > 100
    assert not inner.bad, inner.errors
    assert outer.good > 100
    # About one connection in several thousand may be refused on a busy machine; docs/reference/requirements.md.
    assert outer.bad <= 1 + outer.good // 1000, outer.errors
