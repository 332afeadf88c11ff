"""Encrypted networks carry packets of their members only, and only inside WireGuard."""

import contextlib
from collections.abc import Iterator
from functools import partial

import msgspec
import pytest
from msgspec.structs import replace

from cluster.ca.wireguard_key import new_node_key
from cluster.model.networks.encryption import ENCRYPTED_VNI, USER_SPACE
from cluster.model.networks.network_view import NodeView
from cluster.network.device_names import namespace_name, tunnel_address, tunnel_mac
from tests.support.canary import Stream, echoing, listening, streaming
from tools.workloads.data_plane import PYTHON, DataPlane, Net, eventually

SECRET, VNI = "secretnet0", 0x100001  # shop_front, which is plain, has the same
ONE, TWO = "10.50.9.11", "10.50.9.12"

ONLY_ANSWERS = """table inet answers { chain input {
    type filter hook input priority 0; iifname eth0 ip protocol udp ct state != established drop
}; }"""

SEND = """
import socket, sys
packet = bytes.fromhex(sys.argv[1])
for address in sys.argv[2:]:
    for port in (4788, 4789):
        try:
            socket.socket(socket.AF_INET, socket.SOCK_DGRAM).sendto(packet, (address, port))
        except OSError:
            pass
"""


@pytest.fixture(scope="module")
def secret(plane: DataPlane) -> Iterator[DataPlane]:
    """The hosts with an encrypted network, and a container in it on h1 and on h2."""
    plane.add_network(Net(SECRET, "secret", VNI | ENCRYPTED_VNI, "10.50.9"))
    plane.run(1, "secret.1", {SECRET: ONE})
    plane.run(2, "secret.2", {SECRET: TWO})
    yield plane
    plane.stop("secret.1")
    plane.stop("secret.2")
    del plane.nets[SECRET]
    plane.send()


def is_reached(plane: DataPlane) -> bool:
    return not plane.inside("secret.1", "busybox", "ping", "-c1", "-W1", TWO).returncode


def wait_reached(plane: DataPlane) -> None:
    eventually(partial(is_reached, plane), "the containers reach each other", limit_s=90)


def put(plane: DataPlane, host: int, view: NodeView) -> dict[str, str]:
    return plane.lab.netd(host, "PUT", "/view", msgspec.to_builtins(view))["problems"]


def program_of(plane: DataPlane, host: int) -> str:
    """The process ID of a host's wireguard-go, "" if none runs."""
    if plane.lab.netd(host, "GET", "/key")["info"]["Implementation"] != USER_SPACE:
        pytest.skip("the hosts share a kernel that has WireGuard")
    return plane.inside(f"h{host}", "pgrep", "-f", f"{USER_SPACE} stk-").stdout.strip()


def received(plane: DataPlane, network_id: str) -> int:
    """How many packets the tunnel of a network on h2 has received."""
    counter = "/sys/class/net/vx0/statistics/rx_packets"
    in_network = ("ip", "netns", "exec", namespace_name(network_id))
    return int(plane.inside("h2", *in_network, "cat", counter).stdout)


@contextlib.contextmanager
def stream_to(plane: DataPlane, source: str, address: str) -> Iterator[Stream]:
    target = {ONE: "secret.1", TWO: "secret.2"}[address]
    with (
        echoing(partial(plane.argv_in, target), 9000),
        streaming(partial(plane.argv_in, source), "x", address, 9000) as stream,
    ):
        yield stream


@contextlib.contextmanager
def only_answers(plane: DataPlane, host: int) -> Iterator[None]:
    plane.lab.enter(host, "nft", ONLY_ANSWERS)
    try:
        yield
    finally:
        plane.lab.enter(host, "nft", "delete table inet answers")


def test_only_tunnels_through_wireguard_go_wait_to_merge_segments(secret: DataPlane) -> None:
    assert program_of(secret, 2)
    for network_id, wait_ns in ((SECRET, "100000"), ("frontnet00", "0")):
        read = ("ip", "netns", "exec", namespace_name(network_id), "cat")
        said = secret.inside("h2", *read, "/sys/class/net/vx0/gro_flush_timeout")
        assert said.stdout.strip() == wait_ns


def test_tunnel_packets_from_outside_wireguard_do_not_enter(secret: DataPlane) -> None:
    wait_reached(secret)
    macs = bytes.fromhex((tunnel_mac(2) + tunnel_mac(1)).replace(":", ""))
    packet = b"\x08\0\0\0" + VNI.to_bytes(3, "big") + b"\0" + macs + b"\x08\0" + bytes(46)
    outer, inner = secret.lab.host(2).address, tunnel_address(2)
    before, plain_before = received(secret, SECRET), received(secret, "frontnet00")
    for place in ("client", "h1"):  # they address the inside of WireGuard through h2's link
        secret.inside(place, "ip", "route", "add", inner, "via", outer)
    for place in ("client", "h1", "h2", "web.1", "web.2", "secret.2"):
        assert not secret.inside(place, PYTHON, "-c", SEND, packet.hex(), outer, inner).stderr
    for place in ("client", "h1"):
        secret.inside(place, "ip", "route", "delete", inner)
    # the plain network takes the same packet from a node
    eventually(lambda: received(secret, "frontnet00") > plain_before, "the control arrives")
    assert received(secret, SECRET) == before
    assert is_reached(secret)
    assert received(secret, SECRET) > before


def test_a_key_that_is_not_in_the_view_opens_nothing(secret: DataPlane) -> None:
    wait_reached(secret)
    secret.lab.netd(1, "PUT", "/key", msgspec.to_builtins(new_node_key("node1")))
    assert not is_reached(secret)
    secret.give_key(1)
    secret.send()
    wait_reached(secret)

    # a node's former key is worthless as soon as the others have the next
    current = secret.keys[1]
    secret.keys[1] = new_node_key("node1")
    secret.send()
    before = received(secret, SECRET)
    assert not is_reached(secret)
    assert received(secret, SECRET) == before
    secret.keys[1] = current
    secret.send()
    wait_reached(secret)

    view = secret.view(2)
    assert not put(secret, 2, replace(view, nodes=view.nodes[1:]))
    before = received(secret, SECRET)
    assert not is_reached(secret)
    assert received(secret, SECRET) == before
    secret.send()


def test_a_rotation_needs_no_leader_and_loses_nothing_once_the_key_is_announced(
    secret: DataPlane,
) -> None:
    wait_reached(secret)
    former, coming = secret.keys[1], new_node_key("node1")
    own, *others = secret.view(2).nodes
    nodes = (replace(own, next_public_key=coming.public_key), *others)
    with stream_to(secret, "secret.1", TWO) as out, stream_to(secret, "secret.2", ONE) as back:
        assert not put(secret, 2, replace(secret.view(2), nodes=nodes))
        wait_reached(secret)
        secret.lab.netd(1, "PUT", "/key", msgspec.to_builtins(coming))
        wait_reached(secret)
        assert not put(secret, 2, replace(secret.view(2), nodes=nodes))  # as a new leader may
        wait_reached(secret)
    assert (out.returned, back.returned) == (out.sent, back.sent)
    assert out.sent

    secret.lab.kill_netd(2)
    secret.lab.start_netd(2)
    secret.lab.netd(2, "GET", "/status")
    wait_reached(secret)

    secret.lab.netd(1, "PUT", "/key", msgspec.to_builtins(former))
    assert not is_reached(secret)
    secret.send()
    wait_reached(secret)


def test_a_plain_network_that_comes_back_encrypted_uses_wireguard(secret: DataPlane) -> None:
    net = secret.add_network(Net("againnet00", "again", VNI + 99, "10.50.8"))
    secret.run(1, "again.1", {net.id: "10.50.8.11"})
    secret.run(2, "again.2", {net.id: "10.50.8.12"})
    net.vni |= ENCRYPTED_VNI
    secret.send()
    try:
        with (
            listening(secret.lab) as heard,
            echoing(partial(secret.argv_in, "again.2"), 9000),
            streaming(partial(secret.argv_in, "again.1"), "x", "10.50.8.12", 9000),
        ):
            ping = ("busybox", "ping", "-c1", "-W1", "10.50.8.12")
            eventually(lambda: not secret.inside("again.1", *ping).returncode, "an answer")
        assert not heard.words
    finally:
        secret.stop("again.1")
        secret.stop("again.2")
        secret.remove_network(net)
        secret.send()


def test_views_without_keys_change_nothing(secret: DataPlane) -> None:
    wait_reached(secret)
    for host in (1, 2):
        view = secret.view(host)
        nodes = tuple(replace(node, public_key="") for node in view.nodes)
        assert not put(secret, host, replace(view, nodes=nodes))
    assert secret.answering("secret.1", "tcp", TWO) == {"secret.2": 1}
    secret.send()


def test_wireguard_go_outlives_stack_netd_and_comes_back_without_a_clear_packet(
    secret: DataPlane,
) -> None:
    lab, first = secret.lab, program_of(secret, 1)
    wait_reached(secret)
    with listening(lab) as heard, stream_to(secret, "secret.1", TWO):
        lab.kill_netd(1)
        assert is_reached(secret)
        lab.start_netd(1)
        lab.netd(1, "GET", "/status")
        assert program_of(secret, 1) == first

        lab.enter(1, "kill", "-9", first)
        wait_reached(secret)
        second = program_of(secret, 1)
        assert second != first

        lab.kill_netd(1)
        lab.enter(1, "kill", "-9", second)
        assert not is_reached(secret)
        lab.start_netd(1)
        wait_reached(secret)
    assert heard.encrypted
    assert not heard.words


def test_hosts_whose_firewalls_let_only_answers_in_reach_each_other(secret: DataPlane) -> None:
    with only_answers(secret, 1), only_answers(secret, 2):
        for host in (1, 2):  # so that they have no session
            secret.give_key(host)
        for host in (1, 2):  # a port for which the firewalls know no flow
            assert not put(secret, host, replace(secret.view(host), encryption_port=4801))
        wait_reached(secret)
        assert secret.answering("secret.2", "tcp", ONE) == {"secret.1": 1}
    secret.send()


def test_a_port_in_use_is_a_problem_of_the_encrypted_networks_only(secret: DataPlane) -> None:
    problems = put(secret, 1, replace(secret.view(1), encryption_port=8080))  # it is published
    assert list(problems) == [SECRET]
    assert problems[SECRET].startswith("UDP port 8080 is in use on this node")
    secret.send()
    wait_reached(secret)
