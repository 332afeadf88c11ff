"""What a host forwards: published ports and traffic of its containers, nothing for neighbors."""

import contextlib
import signal
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.integration.network.plain_containers import PUBLISHED, plain_container
from tools.workloads.data_plane import PORT, DataPlane, eventually

BRIDGE = "172.17.0.0/16"  # of the engine's plain containers

LOAD_PROVIDER_RULES = """iptables-restore <<END
*filter
:FORWARD ACCEPT [0:0]
:InstanceServices - [0:0]
-A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A INPUT -i lo -j ACCEPT
-A INPUT -p udp --dport 4789 -j ACCEPT
-A INPUT -j REJECT
-A FORWARD -j REJECT
-A OUTPUT -d 169.254.0.0/16 -j InstanceServices
-A InstanceServices -p tcp -j REJECT --reject-with tcp-reset
COMMIT
END
"""
"""Rules of the same shape as those in Oracle Cloud's images, with the port of the tunnels open."""

LOAD_OLDER_COPY = "iptables-save | grep -v docker_gwbridge | iptables-restore"
FURTHER_RELOAD = pytest.mark.variant(of="test_containers_keep_their_way_out_after_a_reload")


@contextlib.contextmanager
def way_through(plane: DataPlane, host: int, subnet: str) -> Iterator[None]:
    """Have the client send packets for a subnet to a host, as a neighbour on its network can."""
    way = (subnet, "via", plane.lab.host(host).address)
    assert not plane.client.run("ip", "route", "add", *way).returncode
    try:
        yield
    finally:
        plane.client.run("ip", "route", "delete", *way)


def policy(plane: DataPlane, host: int) -> str:
    return plane.inside(f"h{host}", "iptables", "-S", "FORWARD").stdout.splitlines()[0]


def restart(plane: DataPlane, host: int, *start: Callable[[int], None]) -> None:
    """Cut a host's power and start its programs in an order; rules and forwarding are new."""
    plane.lab.poweroff(host)
    plane.lab.boot(host)
    assert plane.inside(f"h{host}", "cat", "/proc/sys/net/ipv4/ip_forward").stdout == "0\n"
    assert not plane.inside(f"h{host}", "nft", "list", "ruleset").stdout
    for program in start:
        program(host)


def published_ports_answer(plane: DataPlane, host: int) -> bool:
    address = plane.lab.host(host).address
    return plane.answering("client", "tcp", address, 8080, 2) == {"web.1": 1, "web.2": 1}


@pytest.mark.parametrize("first", ["netd", "engine"])
def test_a_restarted_host_forwards_only_published_ports(plane: DataPlane, first: str) -> None:
    address = plane.lab.host(3).address
    if first == "engine":
        restart(plane, 3, plane.lab.start_engine)
    else:
        restart(plane, 3)
    plane.lab.start_netd(3)
    eventually(lambda: published_ports_answer(plane, 3), "published ports answer")
    plane.lab.start_engine(3)
    assert published_ports_answer(plane, 3)
    assert policy(plane, 3) == "-P FORWARD DROP"
    with plain_container(plane, 3) as inner, way_through(plane, 3, BRIDGE):
        assert plane.ask("client", "tcp", address, PUBLISHED)[0].startswith("plain ")
        assert plane.ask("client", "tcp", inner, PORT + 1)[0].startswith("error")
        assert plane.ask("plain", "tcp", plane.lab.host(1).address, 8080)[0].startswith("web.")
        assert plane.ask("plain", "tcp", address, 8080)[0].startswith("web.")


def test_a_host_that_is_a_router_stays_a_router(plane: DataPlane) -> None:
    restart(plane, 3)
    plane.inside("h3", "sysctl", "-w", "net.ipv4.ip_forward=1")
    plane.lab.start_netd(3)
    plane.lab.start_engine(3)
    eventually(lambda: published_ports_answer(plane, 3), "published ports answer")
    assert policy(plane, 3) == "-P FORWARD ACCEPT"


def test_the_chain_is_reset_for_an_engine_without_iptables(plane: DataPlane) -> None:
    restart(plane, 3, plane.lab.start_netd)
    eventually(lambda: policy(plane, 3) == "-P FORWARD DROP", "the chain is closed")
    plane.lab.start_engine(3, "--iptables=false")
    try:
        eventually(lambda: policy(plane, 3) == "-P FORWARD ACCEPT", "the chain is open")
        assert published_ports_answer(plane, 3)
    finally:
        restart(plane, 3, plane.lab.start_netd, plane.lab.start_engine)


def test_a_flushed_chain_is_restored(plane: DataPlane) -> None:
    restart(plane, 3, plane.lab.start_netd)
    eventually(lambda: policy(plane, 3) == "-P FORWARD DROP", "the chain is closed")
    plane.lab.start_engine(3)
    for change in (("-P", "FORWARD", "ACCEPT"), ("-F", "FORWARD")):
        assert not plane.inside("h3", "iptables", *change).returncode
    eventually(lambda: policy(plane, 3) == "-P FORWARD DROP", "the chain is closed", limit_s=90)


def rules(plane: DataPlane, host: int) -> str:
    return plane.inside(f"h{host}", "iptables-save").stdout


def firewall_problems(plane: DataPlane, host: int) -> list[str]:
    order = {"id": "o1", "own_index": host, "own_address": plane.lab.host(host).address}
    return plane.lab.netd(host, "POST", "/diagnosis", order).get("firewall", [])


def test_a_diagnosis_waits_for_an_earlier_one_that_still_runs(plane: DataPlane) -> None:
    with ThreadPoolExecutor() as pool:
        diagnoses = [pool.submit(firewall_problems, plane, 1) for _ in range(2)]
    assert [diagnosis.result() for diagnosis in diagnoses] == [[], []]


@pytest.mark.parametrize(
    ("first", "reload"),
    [
        ("netd", "nft flush ruleset"),
        pytest.param("engine", "nft flush ruleset", marks=FURTHER_RELOAD),
        pytest.param("engine", LOAD_PROVIDER_RULES, marks=FURTHER_RELOAD, id="provider"),
        pytest.param("netd", LOAD_OLDER_COPY, marks=FURTHER_RELOAD, id="older copy"),
    ],
)
def test_containers_keep_their_way_out_after_a_reload(
    plane: DataPlane, first: str, reload: str
) -> None:
    def reaches_outside(name: str) -> bool:
        [answer] = plane.ask(name, "tcp", plane.lab.host(1).address, 8080)
        return answer.endswith(f" {plane.lab.host(3).address}")

    if first == "engine":
        restart(plane, 3, plane.lab.start_engine)
    else:
        restart(plane, 3)
    plane.lab.start_netd(3)
    eventually(lambda: published_ports_answer(plane, 3), "published ports answer")
    plane.lab.start_engine(3)
    plane.run(3, "mailer.1", {"frontnet00": "10.50.1.51"})
    try:
        with plain_container(plane, 3) as inner, way_through(plane, 3, BRIDGE):
            assert firewall_problems(plane, 3) == []
            assert not plane.inside("h3", "sh", "-c", reload).returncode
            eventually(lambda: reaches_outside("mailer.1"), "the task has a way out", limit_s=60)
            eventually(lambda: published_ports_answer(plane, 3), "published ports answer")
            plane.lab.kill_netd(3)
            plane.lab.start_netd(3)
            assert firewall_problems(plane, 3) == ["fallback"]
            assert policy(plane, 3) == "-P FORWARD DROP"
            assert reaches_outside("plain")
            for outsider in ("client", "mailer.1"):
                assert plane.ask(outsider, "tcp", inner, PORT + 1)[0].startswith("error")
    finally:
        plane.stop("mailer.1")
        plane.send()
        plane.lab.kill_engine(3, signal.SIGTERM)
        plane.lab.start_engine(3)
    eventually(lambda: "FALLBACK" not in rules(plane, 3), "the engine's rules suffice", limit_s=60)
    eventually(lambda: published_ports_answer(plane, 3), "published ports answer")
    assert policy(plane, 3) == "-P FORWARD DROP"


def test_a_host_with_a_providers_rules_reaches_its_own_ports(plane: DataPlane) -> None:
    restart(plane, 3)
    try:
        assert not plane.inside("h3", "sh", "-c", LOAD_PROVIDER_RULES).returncode
        plane.lab.start_netd(3)
        eventually(
            lambda: plane.ask("h3", "tcp", "127.0.0.1", 8080)[0].startswith("web."),
            "the host reaches its own port",
        )
        assert published_ports_answer(plane, 3)
    finally:
        restart(plane, 3, plane.lab.start_netd, plane.lab.start_engine)


def test_ipv6_forwarding_is_not_changed(plane: DataPlane) -> None:
    restart(plane, 3, plane.lab.start_netd)
    eventually(lambda: policy(plane, 3) == "-P FORWARD DROP", "the chain is closed")
    shown = plane.inside("h3", "cat", "/proc/sys/net/ipv6/conf/all/forwarding").stdout
    assert shown == "0\n"
    plane.lab.start_engine(3)
