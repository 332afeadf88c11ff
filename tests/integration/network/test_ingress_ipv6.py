"""Published ports over IPv6, for servers that listen on IPv4 only, and ports with allowed sources."""

from collections import Counter
from collections.abc import Iterator
from typing import Any

import pytest

from cluster.model.ids import ServiceId
from cluster.model.networks.network_view import PublishedPort
from tools.workloads.data_plane import PORT, PROBE, PYTHON, DataPlane, eventually
from tools.workloads.held_connection import holding

KINDS = ("tcp", "udp")
REFUSED = ["error ConnectionRefusedError"]
GUARDED = {"host_ips": ("127.0.0.1",), "addresses": ("0.0.0.0", "::")}


def publish(plane: DataPlane, port: int, **settings: Any) -> None:
    plane.ports[:] = [one for one in plane.ports if one.published_port != port]
    plane.ports += [
        PublishedPort(
            protocol=kind,
            published_port=port,
            target_port=PORT,
            service_id=ServiceId("idshop_web"),
            **settings,
        )
        for kind in KINDS
    ]
    plane.send()


@pytest.fixture
def node(plane: DataPlane) -> Iterator[Any]:
    """h3, which has no task; ports that a test publishes are removed afterwards."""
    before = list(plane.ports)
    yield plane.lab.host(3)
    if plane.ports != before:
        plane.ports[:] = before
        plane.send()


def is_answered(plane: DataPlane, place: str, address: str, port: int) -> bool:
    """Whether TCP and UDP are answered; otherwise both must be refused, and not time out."""
    said = [plane.ask(place, kind, address, port) for kind in KINDS]
    if all(one[0].startswith("web.") for one in said):
        return True
    assert said == [REFUSED, REFUSED], f"{place} to {address}"
    return False


@pytest.mark.parametrize("kind", KINDS)
def test_every_node_relays_ipv6_clients_and_forwards_no_ipv6(plane: DataPlane, kind: str) -> None:
    for number in (1, 3):
        address = plane.lab.host(number).address6
        seen = {f"web.1 10.255.0.{number}": 2, f"web.2 10.255.0.{number}": 2}
        for place, called in (("client", address), (f"h{number}", address), (f"h{number}", "::1")):
            assert Counter(plane.ask(place, kind, called, 8080, 4)) == seen, f"{place} to {called}"
        forwarding = plane.inside(f"h{number}", "cat", "/proc/sys/net/ipv6/conf/all/forwarding")
        assert forwarding.stdout == "0\n"


def test_the_relay_carries_large_streams_and_datagrams_whole(plane: DataPlane, node: Any) -> None:
    echo = (
        "import os, socket, sys, threading\n"
        "data = b''.join(os.urandom(500).hex().encode() + b'\\n' for _ in range(20000))\n"
        "s = socket.create_connection((sys.argv[1], 8080), 30)\n"
        "threading.Thread(target=lambda: (s.sendall(data), s.shutdown(socket.SHUT_WR))).start()\n"
        "stream = s.makefile('rb'); stream.readline()\n"
        "print(stream.read() == data)\n"
    )
    assert plane.inside("client", PYTHON, "-c", echo, node.address6).stdout == "True\n"
    said = plane.inside("client", PYTHON, PROBE, "large", node.address6, "8080", "8000")
    assert said.stdout.startswith("8000 web."), said.stderr


def test_a_datagram_is_answered_from_the_address_that_was_called(
    plane: DataPlane, node: Any
) -> None:
    second = f"{node.address6}:2"
    plane.inside("h3", "ip", "address", "add", f"{second}/64", "dev", "eth0", "nodad")
    try:
        assert is_answered(plane, "client", second, 8080)
        assert is_answered(plane, "client", node.address6, 8080)
    finally:
        plane.inside("h3", "ip", "address", "delete", f"{second}/64", "dev", "eth0")


def test_a_port_is_on_its_addresses_of_either_version_only(plane: DataPlane, node: Any) -> None:
    ways = [("h3", "127.0.0.1"), ("h3", "::1"), ("client", node.address), ("client", node.address6)]
    for address, wanted in (
        ("0.0.0.0", [True, False, True, False]),
        ("::", [False, True, False, True]),
        ("::1", [False, True, False, False]),
        (node.address6, [False, False, False, True]),
    ):
        publish(plane, 8090, addresses=(address,))
        assert [is_answered(plane, *way, 8090) for way in ways] == wanted, address


def test_relayed_connections_drain_and_a_port_without_tasks_refuses(
    plane: DataPlane, node: Any
) -> None:
    with plane.holding("client", node.address6, 8080) as held:
        own = held.peer.split()[0]
        (other,) = {"web.1", "web.2"} - {own}
        with plane.states("draining", own):
            for kind in KINDS:
                assert plane.answering("client", kind, node.address6, 8080, 4) == {other: 4}
        with plane.states("draining", own, other):
            assert not is_answered(plane, "client", node.address6, 8080)
            assert held.say("x") == "x"


def test_a_program_on_the_ipv6_port_keeps_it_and_ipv4_is_published(
    plane: DataPlane, node: Any
) -> None:
    text = (
        "import socket, sys\n"
        "s = socket.create_server(('::', 8091), family=socket.AF_INET6)\n"
        "print('ready', flush=True); sys.stdin.read()\n"
    )
    with holding(plane.argv_in("h3", PYTHON, "-c", text)):
        publish(plane, 8091, allow=(plane.client.address,), **GUARDED)
        connect = f"import socket; socket.create_connection(('{node.address6}', 8091), 20)"
        assert not plane.inside("client", PYTHON, "-c", connect).returncode, "it is not guarded"
        assert is_answered(plane, "client", node.address, 8091)
        (problem,) = plane.lab.netd(3, "GET", "/status")["ports"]
        assert problem.startswith("port [::]:8091/tcp cannot be published on this node: Address")
    plane.send()
    assert is_answered(plane, "h3", node.address6, 8091)
    assert not is_answered(plane, "client", node.address6, 8091)


def test_a_port_is_refused_to_all_but_its_allowed_sources(plane: DataPlane, node: Any) -> None:
    ways = [
        ("client", node.address),
        ("client", node.address6),
        ("h1", node.address),
        ("cli.1", node.address),
        ("cli.1", plane.lab.host(1).address),
        ("web.1", plane.lab.host(1).address),
    ]
    for allow, wanted in (
        (("cluster",), [False, False, True, True, True, True]),
        ((plane.client.address, "2001:db8::/32"), [True, False, False, False, False, False]),
        (("192.0.2.0/24", f"{plane.client.address6}/127"), [False, True] + [False] * 4),
    ):
        publish(plane, 8092, allow=allow, **GUARDED)
        assert [is_answered(plane, *way, 8092) for way in ways] == wanted, allow
    for address in ("127.0.0.1", "::1", node.address, node.address6):
        assert is_answered(plane, "h3", address, 8092)
    assert is_answered(plane, "client", node.address, 8080)


def test_a_source_that_is_no_longer_allowed_loses_its_connections(
    plane: DataPlane, node: Any
) -> None:
    sources = (plane.client.address, plane.client.address6, "cluster")
    publish(plane, 8092, allow=sources, **GUARDED)
    with (
        plane.holding("client", node.address, 8092) as first,
        plane.holding("client", node.address6, 8092) as second,
        plane.holding("h1", node.address, 8092) as kept,
    ):
        assert [held.say("x") for held in (first, second, kept)] == ["x"] * 3
        publish(plane, 8092, allow=("cluster",), **GUARDED)
        reset = "error ConnectionResetError"
        assert [held.say("x") for held in (first, second, kept)] == [reset, reset, "x"]


def test_flushed_guards_return_and_go_with_their_port(plane: DataPlane, node: Any) -> None:
    def is_guarded() -> bool:
        return "stackyard_ports" in plane.inside("h3", "nft", "list", "tables").stdout

    publish(plane, 8092, allow=("cluster",), **GUARDED)
    # Periodic checks alone would need 15 s for each round.
    flush = "until nft delete table inet stackyard_ports; do sleep 0.02; done; "
    assert not plane.inside("h3", "timeout", "50", "sh", "-c", flush * 30).returncode
    eventually(is_guarded, "the guards are back")
    assert not is_answered(plane, "client", node.address6, 8092)
    publish(plane, 8092)
    assert not is_guarded()
    assert is_answered(plane, "client", node.address6, 8092)
