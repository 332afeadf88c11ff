"""What a host forwards: published ports and traffic of its containers, nothing for neighbors."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator

import pytest

from tests.integration.network.plain_containers import PUBLISHED, plain_container
from tools.workloads.data_plane import PORT, DataPlane, eventually

BRIDGE = "172.17.0.0/16"  # of the engine's plain containers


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


def test_ipv6_forwarding_is_not_changed(plane: DataPlane) -> None:
    restart(plane, 3, plane.lab.start_netd)
    eventually(lambda: policy(plane, 3) == "-P FORWARD DROP", "the chain is closed")
    shown = plane.inside("h3", "cat", "/proc/sys/net/ipv6/conf/all/forwarding").stdout
    assert shown == "0\n"
    plane.lab.start_engine(3)
