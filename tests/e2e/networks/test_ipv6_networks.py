"""Networks with IPv6, from the compose file to the containers, on old and new engines."""

import ipaddress
import json
from collections.abc import Iterator
from typing import Any

import pytest

from tools.lab.cluster import Cluster, Container, idle, wait_for

IMAGE = "stackyard/test:1"
SERVE = (
    "mkdir -p /tmp/w; hostname >/tmp/w/index.html; trap exit TERM; httpd -p 80 -h /tmp/w -f & wait"
)
NAMED = "fd00:34::10"
NETWORKS = {
    "chosen": {"enable_ipv6": True},
    "own": {"enable_ipv6": True, "ipam": {"config": [{"subnet": "fd00:34::/112"}]}},
    "alone": {"enable_ipv6": True, "enable_ipv4": False, "internal": True},
    "plain": {},
}


def server(networks: Any, **deploy: Any) -> dict[str, Any]:
    return {**idle(**deploy), "command": ["sh", "-c", SERVE], "networks": networks}


def on(host: int) -> dict[str, Any]:
    return {"constraints": [f"node.hostname == h{host}"]}


def deploy(cluster: Cluster, database_host: int) -> str:
    services = {
        "web": server(["plain", "chosen", "own"], mode="global"),
        "db": server({"own": {"ipv6_address": NAMED}}, placement=on(database_host)),
        "only": server(["alone"], mode="global"),
        "old": server(["plain"]),
    }
    file = cluster.compose_file({"services": services, "networks": NETWORKS})
    options = ("--stable", "0", "--resolve-image", "never")
    return cluster.stack("deploy", "-c", file, *options, "six").stderr


def addresses(cluster: Cluster, container: Container, name: str, kind: str = "AAAA") -> set[str]:
    shown = cluster.enter(container, "sh", "-c", f"nslookup -type={kind} {name} || true").stdout
    return {line.split()[1] for line in shown.splitlines() if line.startswith("Address: ")}


def wait_for_answer(cluster: Cluster, client: Container, host: str, of: Container) -> None:
    command = ("sh", "-c", f"timeout 5 wget -qO- 'http://{host}' || true")
    wait_for(
        f"h{client.host} to reach {host}",
        lambda: cluster.enter(client, *command).stdout.strip() == of.id[:12],
    )


@pytest.fixture(scope="module")
def six(hosts: Cluster) -> Iterator[Cluster]:
    hosts.restore()
    assert "warning" not in deploy(hosts, 2)
    yield hosts
    hosts.restore()


def test_enable_ipv6_alone_gives_addresses_names_and_a_virtual_address(six: Cluster) -> None:
    (network,) = json.loads(six.stack("network", "inspect", "six_chosen").stdout)
    subnet = ipaddress.IPv6Network(network["IPAM"]["Config"][1]["Subnet"])
    assert subnet.subnet_of(ipaddress.IPv6Network("fd00::/8"))
    shown, web = network["Services"]["six_web"], six.wait_running("six_web", 3)
    own = {
        six.inspect(one)["NetworkSettings"]["Networks"]["six_chosen"]["GlobalIPv6Address"]
        for one in web
    }
    assert own == {task["EndpointIPv6"] for task in shown["Tasks"]}
    for client in web:
        wait_for("all names", lambda c=client: addresses(six, c, "tasks.web.six_chosen") == own)
        assert addresses(six, client, "web"), "also where the first network has no IPv6"
        assert addresses(six, client, "web.six_chosen") == {shown["VIPv6"]}
        for one in web:
            wait_for_answer(six, client, f"[{shown['VIPv6']}]", one)


def test_a_container_outside_networks_with_ipv6_has_no_ipv6_address(six: Cluster) -> None:
    (old,) = six.wait_running("six_old", 1)
    listed = six.enter(old, "cat", "/proc/net/if_inet6").stdout
    assert {line.split()[-1] for line in listed.splitlines()} <= {"lo"}
    assert not addresses(six, old, "web")


def test_a_network_without_ipv4_has_names_and_carries_ipv6_only(six: Cluster) -> None:
    tasks = six.wait_running("six_only", 3)
    for client in tasks:
        for one in tasks:
            wait_for_answer(six, client, "only", one)
        assert not addresses(six, client, "only", "A")
        version = six.lab.engine(client.host, "GET", "/version")["Version"]
        if int(version.partition(".")[0]) >= 28:
            assert "eth" not in six.enter(client, "ip", "-4", "-o", "address").stdout


@pytest.mark.variant(of="test_a_named_address_passes_to_the_next_task_when_the_last_has_ended")
def test_a_named_ipv6_address_moves_with_its_task(six: Cluster) -> None:
    for host in (2, 3):
        deploy(six, host)
        (database,) = six.wait_running("six_db", 1)
        assert database.host == host
        for client in six.wait_running("six_web", 3):
            wait_for_answer(six, client, f"[{NAMED}]", database)
            assert addresses(six, client, "tasks.db") == {NAMED}
    six.stack("service", "scale", "six_db=2")
    wait_for("two other addresses", lambda: len(addresses(six, client, "tasks.db") - {NAMED}) == 2)


def test_plain_containers_get_ipv6_addresses(six: Cluster) -> None:
    create = ("network", "create", "-d", "overlay", "--attachable", "--ipv6")
    six.docker(*create, "--subnet", "fd00:35::/64", "yard")
    run = ("run", "-d", "--network", "yard")
    named = (*run, "--ip6", "fd00:35::7")
    box = six.docker(*named, "--name", "box", IMAGE, "sh", "-c", SERVE, host=2).stdout[:12]
    other = six.docker(*run, IMAGE, host=3).stdout.strip()
    ask = ("exec", other, "sh", "-c", "nslookup box; timeout 5 wget -qO- 'http://[fd00:35::7]'")
    wait_for("an answer", lambda: box in six.docker(*ask, host=3, code=None).stdout)
    assert "Address: fd00:35::7" in six.docker(*ask, host=3).stdout
    assert "is taken" in six.docker(*named, IMAGE, host=3, code=125).stderr
