"""Connection tracking in a namespace of the test: connections are counted, listed and deleted."""

import os
import socket
from collections.abc import Iterator
from contextlib import closing

import msgspec
import pytest

from cluster.network.kernel import namespaces
from cluster.network.kernel.conntrack import SYN_SENT, Conntrack
from cluster.network.kernel.netlink import Netlink
from cluster.network.kernel.nftables import Nftables, RulesError

RULES = """\
table ip test {
  chain output {
    type nat hook output priority -100;
    ip daddr 127.0.0.9 dnat to 127.0.0.1
  }
}
"""


@pytest.fixture
def namespace() -> Iterator[str]:
    name = f"sytest-{os.getpid()}"
    namespaces.create(name)
    try:
        netlink = Netlink(name)
        netlink.set_up("lo")
        netlink.close()
        yield name
    finally:
        namespaces.remove(name)


def test_matching_connections_are_deleted(namespace: str) -> None:
    with namespaces.inside(namespace):
        rules, conntrack = Nftables(), Conntrack()
        datagrams = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    with closing(rules), closing(conntrack), datagrams:
        rules.run(RULES)
        assert conntrack.count() == 0
        datagrams.sendto(b"x", ("127.0.0.9", 9999))
        assert conntrack.count() == 1
        (connection,) = conntrack.connections()
        assert (connection.destination, connection.destination_port) == ("127.0.0.9", 9999)
        assert connection.reply_source == "127.0.0.1"
        assert conntrack.delete_if(lambda c: c.destination == "127.0.0.8") == 0
        assert conntrack.delete_if(lambda c: c.destination == "127.0.0.9") == 1
        assert conntrack.count() == 0


def test_another_connection_from_the_same_client_port_is_kept(namespace: str) -> None:
    with namespaces.inside(namespace):
        conntrack = Conntrack()
        datagrams = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        rules = Nftables()
    with closing(rules), closing(conntrack), datagrams:
        rules.run(RULES)
        datagrams.sendto(b"x", ("127.0.0.9", 9999))
        (connection,) = conntrack.connections()
        # Made up: a connection that follows at once may get the memory of the one before it, and
        # then the kernel gives it the same id.
        earlier = msgspec.structs.replace(connection, id=bytes(b ^ 1 for b in connection.id))
        conntrack.delete(earlier)
        assert conntrack.connections() == [connection]
        conntrack.delete(connection)
        assert conntrack.count() == 0


@pytest.mark.parametrize("is_reset", [False, True])
def test_a_closed_connection_stays_and_its_port_follows_the_new_rules(
    namespace: str, is_reset: bool
) -> None:
    with namespaces.inside(namespace):
        rules, conntrack = Nftables(), Conntrack()
        server = socket.create_server(("", 8000))
        clients = [socket.socket(), socket.socket()]
    with closing(rules), closing(conntrack), server:
        for client, task in zip(clients, ("127.0.0.1", "127.0.0.2"), strict=True):
            rules.run(RULES.replace("127.0.0.1", task))
            client.bind(("127.0.0.1", 40000))
            client.connect(("127.0.0.9", 8000))
            with client, server.accept()[0] as accepted:
                assert accepted.getsockname()[0] == task
                assert [one.reply_source for one in conntrack.connections()] == [task]
                accepted.close()
                assert client.recv(1) == b""
                if is_reset:
                    client.send(b"a request into the closed connection")
            assert (conntrack.delete_if(lambda _: True), conntrack.count()) == (0, 1)
            rules.run("flush chain ip test output\n")


def test_half_open_connections_are_listed(namespace: str) -> None:
    with namespaces.inside(namespace):
        rules, conntrack = Nftables(), Conntrack()
        server = socket.create_server(("127.0.0.1", 8000))
        opening = socket.socket()
        opening.setblocking(False)
    rules.run(RULES)
    rules.run(
        "add chain ip test input { type filter hook input priority 0; }\n"
        "add rule ip test input tcp dport 8001 drop\n"
    )
    with namespaces.inside(namespace):
        opened = socket.create_connection(("127.0.0.1", 8000))
    with pytest.raises(BlockingIOError):
        opening.connect(("127.0.0.9", 8001))
    assert {c.destination_port for c in conntrack.connections()} == {8000, 8001}
    (found,) = conntrack.half_open()
    assert (found.destination_port, found.reply_source, found.state) == (
        8001,
        "127.0.0.1",
        SYN_SENT,
    )
    conntrack.delete(found)
    conntrack.delete(found)  # as if it had gone by itself
    assert {c.destination_port for c in conntrack.connections()} == {8000}
    for one in (server, opening, opened):
        one.close()
    conntrack.close()
    rules.close()


def test_invalid_rules_change_nothing_and_raise_an_error(namespace: str) -> None:
    rules = Nftables(namespace)
    rules.run(RULES)
    with pytest.raises(RulesError, match="No such file"):
        rules.run("add table ip other\nflush chain ip test absent\n")
    assert rules.has_table("ip", "test")
    assert not rules.has_table("ip", "other")
    rules.close()
