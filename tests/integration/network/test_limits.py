"""One stack fills each limit of published ports in a real stack-netd, and another goes on working.

The test itself is the clients, on h3, and the server of the stack `greedy`, in web.1. The stack
`modest` has web.2.
"""

import contextlib
import resource
import select
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.daemon.interpreter.process_settings import raise_file_limit
from cluster.model.ids import ServiceId
from cluster.model.networks.network_view import PublishedPort, ServiceEndpoint
from cluster.network.kernel import namespaces
from cluster.network.ports.port_relay import MAX_CONNECTIONS, MAX_CONNECTIONS_OF_CLIENT, MAX_FLOWS
from tools.lab.host import running
from tools.workloads.data_plane import INGRESS, PORT, DataPlane, Net, eventually

GREEDY, MODEST, SERVER = 10_000, 20_000, 9000  # ports
CLIENTS = [f"fd00:47:{number}::1" for number in range(5)]
LIMIT_S = 60.0
MEMORY_BYTES = 256 << 20


class Node:
    """h3, whose stack-netd gets a limit on its memory; it is replaced after the test."""

    def __init__(self, plane: DataPlane, opened: contextlib.ExitStack) -> None:
        self.plane, self.opened = plane, opened
        self.pid = running(plane.lab.host(3), "netd") or -1
        assert b"stack-netd" in Path(f"/proc/{self.pid}/cmdline").read_bytes()
        resource.prlimit(self.pid, resource.RLIMIT_DATA, (MEMORY_BYTES, MEMORY_BYTES))

    def publish(self, stack: str, first: int, count: int = 1, protocol: str = "tcp") -> None:
        self.plane.ports += [
            PublishedPort(
                protocol=protocol,
                published_port=port,
                target_port=SERVER if stack == "greedy" else PORT,
                service_id=ServiceId(stack),
            )
            for port in range(first, first + count)
        ]
        self.plane.send(3)

    def server(self, kind: int) -> socket.socket:
        init, pid = running(self.plane.lab.host(1), "init"), self.plane.containers["web.1"].pid
        server = self._socket(f"/proc/{init}/root/proc/{pid}/ns/net", socket.AF_INET, kind)
        server.bind(("", SERVER))
        return server

    def call(self, source: str, port: int, kind: int = socket.SOCK_STREAM) -> socket.socket:
        client = self._socket(f"/proc/{self.pid}/ns/net", socket.AF_INET6, kind)
        client.bind((source, 0))
        client.connect(("::1", port))
        return client

    def _socket(self, namespace: str, family: int, kind: int) -> socket.socket:
        with namespaces.inside(namespace):
            made = self.opened.enter_context(socket.socket(family, kind))
        made.settimeout(LIMIT_S)
        return made


@pytest.fixture
def node(plane: DataPlane) -> Iterator[Node]:
    raise_file_limit()
    # The tests count every place, and the relay may still hold connections of earlier tests.
    plane.lab.kill_netd(3)
    plane.lab.start_netd(3)
    plane.send(3)
    ingress, ports, nets = plane.nets[INGRESS], list(plane.ports), dict(plane.nets)
    changed = plane.add_network(Net(INGRESS, ingress.name, ingress.vni, ingress.prefix))
    for task, stack in (("web.1", ServiceId("greedy")), ("web.2", ServiceId("modest"))):
        changed.tasks[task] = replace(ingress.tasks[task], service_id=stack)
        changed.services.append(ServiceEndpoint(service_id=stack, name="web", stack=stack))
    with contextlib.ExitStack() as opened:
        for address in CLIENTS:
            plane.lab.enter(3, "ip", "address", "add", address, "dev", "lo", "nodad")
            opened.callback(plane.lab.enter, 3, "ip", "address", "delete", address, "dev", "lo")
        yield Node(plane, opened)
        plane.lab.kill_netd(3)
    plane.ports[:], plane.nets = ports, nets
    plane.lab.start_netd(3)
    plane.send(3)


def test_idle_connections_to_a_range_of_1100_ports_leave_room_for_another_stack(node: Node) -> None:
    server = node.server(socket.SOCK_STREAM)
    server.listen(1024)
    node.publish("greedy", GREEDY, 1100)
    idle = select.poll()
    for first in range(0, MAX_CONNECTIONS, 128):
        for number in range(first, first + 128):
            source = CLIENTS[number // MAX_CONNECTIONS_OF_CLIENT]
            idle.register(node.call(source, GREEDY + number % 1100), select.POLLIN)
        for _ in range(128):
            node.opened.enter_context(server.accept()[0])
    with pytest.raises(ConnectionResetError):
        node.call(CLIENTS[4], GREEDY).recv(1)
    assert not idle.poll(0)

    # A deployment: the rules of its new network need a new context of libnftables.
    network = node.plane.add_network(Net("modestnet0", "modest_default", 0x100047, "10.50.47"))
    task = node.plane.nets[INGRESS].tasks["web.2"]
    network.tasks["web.2"] = replace(task, address="10.50.47.2")
    network.services.append(ServiceEndpoint(service_id=task.service_id, name="w", vip="10.50.47.9"))
    node.publish("modest", MODEST)
    for _ in range(20):
        assert node.call(CLIENTS[4], MODEST).recv(5) == b"web.2"
    eventually(lambda: len(idle.poll(0)) == 20, "as many idle connections are reset")
    assert node.call(CLIENTS[0], MODEST).recv(5) == b"web.2"  # this client is at its own limit too


def test_udp_clients_of_one_stack_do_not_replace_those_of_another(node: Node) -> None:
    def flows(port: int) -> list[str]:
        inside = ("nsenter", f"--net=/run/netns/stknet-{INGRESS[:8]}")
        return node.plane.lab.enter(
            3, *inside, "ss", "-4Hun", f"dport = {port}"
        ).stdout.splitlines()

    server = node.server(socket.SOCK_DGRAM)
    node.publish("greedy", GREEDY, protocol="udp")
    node.publish("modest", MODEST, protocol="udp")
    client = node.call(CLIENTS[0], MODEST, socket.SOCK_DGRAM)
    client.send(b"?")
    assert client.recv(5) == b"web.2"
    (own,) = flows(MODEST)
    for _ in range(MAX_FLOWS + 10):
        node.call(CLIENTS[0], GREEDY, socket.SOCK_DGRAM).send(b"?")
        server.recv(1)
    assert (flows(MODEST), len(flows(GREEDY))) == ([own], MAX_FLOWS - 1)


def test_ports_and_connections_of_one_stack_cannot_take_all_open_files(node: Node) -> None:
    resource.prlimit(node.pid, resource.RLIMIT_NOFILE, (512, 512))
    node.server(socket.SOCK_STREAM).listen(1024)
    node.publish("greedy", GREEDY, 300)
    for _ in range(300):
        with contextlib.suppress(ConnectionResetError):
            node.call(CLIENTS[0], GREEDY)
    with pytest.raises(ConnectionResetError):
        node.call(CLIENTS[0], GREEDY).recv(1)
    node.publish("modest", MODEST)
    assert node.call(CLIENTS[0], MODEST).recv(5) == b"web.2"
    (problem,) = node.plane.lab.netd(3, "GET", "/status")["ports"]
    assert "some ports of greedy are not published on this node, as they need 600" in problem
