"""The limits of the relay, with clients and a server in one namespace of their own."""

import contextlib
import os
import select
import socket
import struct
import subprocess
import time
from collections.abc import Iterator

import pytest

from cluster.network.device_names import UPLINK_INSIDE_ADDRESS
from cluster.network.kernel import namespaces
from cluster.network.ports import port_relay
from cluster.network.ports.ingress_rules import PortRule
from cluster.network.ports.port_guard_rules import GUARD_TABLE
from cluster.network.ports.port_relay import PortRelay, Target
from cluster.network.ports.port_reservations import PortReservations
from tools.workloads.data_plane import eventually

PORT = 8080
CLIENTS = ("fd00:1::1", "fd00:1::2", "fd00:2::1", "fd00:3::1")
LIMIT_S = 60.0


class Relayed:
    """A port for TCP and UDP; the test is both its clients and its server."""

    def __init__(self, opened: contextlib.ExitStack) -> None:
        self._opened = opened
        self.server = self._kept(socket.create_server((UPLINK_INSIDE_ADDRESS, PORT)))
        self.datagrams = self._kept(socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
        self.datagrams.bind((UPLINK_INSIDE_ADDRESS, PORT))

    def client(self, source: str = CLIENTS[0], kind: int = socket.SOCK_STREAM) -> socket.socket:
        client = self._kept(socket.socket(socket.AF_INET6, kind))
        client.bind((source, 0))
        client.connect(("::1", PORT))
        return client

    def connection(self) -> tuple[socket.socket, socket.socket]:
        return self.client(), self._kept(self.server.accept()[0])

    def is_served(self, source: str = CLIENTS[0]) -> bool:
        """Connect, and stay connected; a client that is not served must be reset."""
        try:
            client = self.client(source)
            if client in select.select([client, self.server], [], [], LIMIT_S)[0]:
                client.recv(1)
        except ConnectionResetError:
            return False
        self._kept(self.server.accept()[0])
        return True

    def _kept(self, one: socket.socket) -> socket.socket:
        one.settimeout(LIMIT_S)
        return self._opened.enter_context(one)


@pytest.fixture
def port(monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest) -> Iterator[Relayed]:
    monkeypatch.setattr(port_relay, "CHECK_INTERVAL_S", 0.05)
    name = f"relay-test-{os.getpid()}"
    with contextlib.ExitStack() as opened:
        namespaces.create(name)
        opened.callback(namespaces.remove, name)
        opened.enter_context(namespaces.inside(name))
        added = [f"address add {one} dev lo nodad" for one in CLIENTS]
        commands = ["link set lo up", f"address add {UPLINK_INSIDE_ADDRESS} dev lo", *added]
        subprocess.run(["ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)
        rules = {
            kind: PortRule(protocol=kind, published_port=PORT, target_port=PORT)
            for kind in ("tcp", "udp")
        }
        listeners = opened.enter_context(contextlib.closing(PortReservations(6)))
        assert not listeners.reserve(rules)
        relay = opened.enter_context(contextlib.closing(PortRelay(name)))
        target = getattr(request, "param", Target(PORT))
        relay.serve(dict.fromkeys(listeners.sockets(rules), target), frozenset())
        yield Relayed(opened)


def reset(end: socket.socket) -> None:
    end.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    end.close()


def fill(end: socket.socket) -> int:
    """Send until nothing more is accepted; return how much that was."""
    sent = 0
    end.settimeout(0.5)
    with contextlib.suppress(TimeoutError):
        while True:
            sent += end.send(bytes(1 << 16))
    return sent


def test_one_client_cannot_take_all_connections_and_all_clients_have_a_limit(
    port: Relayed, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(port_relay, "MAX_CONNECTIONS_OF_CLIENT", 2)
    monkeypatch.setattr(port_relay, "MAX_CONNECTIONS", 3)
    first = port.connection()
    served = [port.is_served(CLIENTS[number]) for number in (0, 1, 2, 3)]
    assert served == [True, False, True, False]
    for end in first:
        end.close()
    eventually(port.is_served, "the client is served again")


@pytest.mark.parametrize("gone", [0, 1], ids=["client", "server"])
def test_a_silent_end_does_not_keep_a_connection_whose_other_end_is_gone(
    port: Relayed, monkeypatch: pytest.MonkeyPatch, gone: int
) -> None:
    monkeypatch.setattr(port_relay, "MAX_CONNECTIONS", 1)
    ends = port.connection()
    ends[gone].shutdown(socket.SHUT_WR)
    assert ends[1 - gone].recv(1) == b""
    assert not port.is_served()
    reset(ends[gone])  # as its kernel does at the next keepalive
    eventually(port.is_served, "the connection is released")


def test_a_client_that_reads_nothing_does_not_outlast_its_server(
    port: Relayed, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(port_relay, "MAX_CONNECTIONS", 1)
    monkeypatch.setattr(port_relay, "LAST_BYTES_TIMEOUT_S", 0.2)
    _, server = port.connection()
    fill(server)
    listed = subprocess.check_output(["ss", "-6Htn", f"sport = {PORT}"], text=True)
    assert 0 < int(listed.split()[2]) < 4 * port_relay.UNSENT_BYTES
    reset(server)
    eventually(port.is_served, "the connection is released")


def test_a_late_reader_gets_the_whole_response_to_a_request_that_it_has_ended(
    port: Relayed,
) -> None:
    client, server = port.connection()
    client.shutdown(socket.SHUT_WR)
    assert server.recv(1) == b""
    sent = fill(server)
    server.close()
    received = 0
    while part := client.recv(1 << 16):
        received += len(part)
        time.sleep(0.005)  # so that the relay checks the connection meanwhile
    assert received == sent


def test_a_reset_of_either_end_reaches_the_other(port: Relayed) -> None:
    for gone in (0, 1):
        ends = port.connection()
        ends[gone].sendall(b"x")
        assert ends[1 - gone].recv(1) == b"x"
        reset(ends[gone])
        with pytest.raises(ConnectionResetError):
            ends[1 - gone].recv(1)


def test_a_further_udp_client_replaces_the_one_that_was_silent_longest(
    port: Relayed, monkeypatch: pytest.MonkeyPatch
) -> None:
    def seen_as(client: socket.socket) -> tuple[str, int]:
        client.send(b"?")
        _, flow = port.datagrams.recvfrom(1)
        port.datagrams.sendto(b"!", flow)
        assert client.recv(1) == b"!"
        return flow

    monkeypatch.setattr(port_relay, "MAX_FLOWS", 2)
    busy, silent, *further = (port.client(kind=socket.SOCK_DGRAM) for _ in range(6))
    own = seen_as(busy)
    seen_as(silent)
    for client in (*further, silent):
        assert seen_as(busy) == own
        seen_as(client)
    flows = subprocess.check_output(["ss", "-4Hun", f"dport = {PORT}"], text=True)
    assert len(flows.splitlines()) == 2


@pytest.mark.parametrize("port", [Target(PORT, is_guarded=True)], indirect=True)
def test_a_guarded_port_takes_no_client_while_its_rules_are_missing(port: Relayed) -> None:
    client = port.client(kind=socket.SOCK_DGRAM)
    client.send(b"unchecked")
    assert not port.is_served()
    subprocess.run(["nft", "add", "table", "inet", GUARD_TABLE], check=True)
    assert port.is_served()
    client.send(b"checked")
    assert port.datagrams.recv(20) == b"checked"
