"""The guard and the doctor compare ports with the real ufw and firewalld, as an outsider does."""

import re
from collections.abc import Iterator

import pytest

from tests.support.host_firewalls import firewalld, restart_engine, ufw
from tools.lab.client_host import ClientHost
from tools.lab.cluster import Cluster, wait_for
from tools.workloads.probe_service import PORT, unchecked_server

CLUSTER_PORTS = ("2377/tcp", "2378/tcp", "4789/udp", "4788/udp")
BYPASSING, OPENED, GUARDED, LOOPBACK, OF_ENGINE, GUARDED_OF_ENGINE, BESIDE_INGRESS = range(
    8081, 8088
)


def port(published: int, **more: object) -> dict[str, object]:
    return {"target": PORT, "published": published, **more}


@pytest.fixture
def outsider(cluster: Cluster) -> Iterator[ClientHost]:
    client = ClientHost(cluster.lab)
    with client.plugged_in():
        yield client


@pytest.mark.variant(of="test_a_port_is_named_if_it_is_forwarded_and_certainly_closed_on_the_host")
def test_the_doctor_names_exactly_the_ports_that_an_outsider_reaches_past_a_firewall(
    cluster: Cluster, outsider: ClientHost
) -> None:
    def reached(host: int) -> set[int]:
        knock = f"timeout 3 bash -c 'read line </dev/tcp/{cluster.address(host)}/$0' $p && echo $p"
        script = f"for p in $(seq {BYPASSING} {BESIDE_INGRESS}); do ({knock}) & done; wait"
        return set(map(int, outsider.run("sh", "-c", script).stdout.split()))

    only_ours = {"x-allow": "cluster"}
    web = unchecked_server(
        port(BYPASSING),
        port(OPENED),
        port(LOOPBACK, host_ip="127.0.0.1"),
        port(BESIDE_INGRESS, mode="host"),
    )
    services = {
        "web": web,
        "guarded": unchecked_server(port(GUARDED, **only_ours)),
        "direct": unchecked_server(port(OF_ENGINE, mode="host")),
        "guarded-direct": unchecked_server(port(GUARDED_OF_ENGINE, mode="host", **only_ours)),
    }
    for service in services.values():
        service["deploy"] = {"mode": "global"}
    allowed = (*CLUSTER_PORTS, f"{OPENED}/tcp")
    bypassing = {BYPASSING, OF_ENGINE, BESIDE_INGRESS}

    with ufw(cluster.lab, 2, *allowed), firewalld(cluster.lab, 3, *allowed):  # and h1 has none
        try:
            [flushed] = cluster.problems()
            assert (flushed["Node"], flushed["Remedy"]) == ("h3", "restart the Docker Engine there")
            restart_engine(cluster.lab, 3)
            refusal = cluster.deploy("shop", services, code=1).stderr
            assert set(re.findall(r"--accept (\d+)", refusal)) == set(map(str, bypassing))
            assert f"on h2: ufw allow {BYPASSING}/tcp" in refusal
            assert f"on h3: firewall-cmd --permanent --add-port {BYPASSING}/tcp" in refusal
            assert not cluster.service_names()
            cluster.deploy("shop", services, *(f"--accept={number}" for number in bypassing))
            for host in cluster.hosts:
                wait_for(
                    f"ports of h{host}",
                    lambda h=host: reached(h) == {*bypassing, OPENED},
                    limit_s=60,
                )
            found = cluster.problems()
        finally:
            cluster.remove_services()
            wait_for("the containers to go", lambda: not cluster.containers(all_states=True))

    said = r"port (\d+)/tcp of shop_\w+ is open to everybody over IPv4, although (\w+) closes it"
    assert {(one["Node"], *re.findall(said, one["Text"])) for one in found} == {
        (node, (str(number), firewall))
        for node, firewall in (("h2", "ufw"), ("h3", "firewalld"))
        for number in bypassing
    }
    assert all("x-allow: cluster" in one["Remedy"] for one in found)
