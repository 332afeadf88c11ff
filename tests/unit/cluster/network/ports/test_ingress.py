"""Which ports the host reserves, and which UDP flows go when ports or their tasks change."""

import socket
from contextlib import closing

import pytest

from cluster.network.device_names import UPLINK_INSIDE_ADDRESS
from cluster.network.kernel.conntrack import Connection
from cluster.network.ports.ingress import is_misdirected, is_unpublished
from cluster.network.ports.ingress_rules import PortRule
from cluster.network.ports.port_reservations import PortReservations
from tools.support.free_port import free_port

HOST, TASK, OTHER = "192.0.2.1", "10.255.0.7", "10.255.0.8"


def flow(
    destination: str, port: int, reply_source: str, protocol: int = socket.IPPROTO_UDP
) -> Connection:
    return Connection(
        protocol=protocol,
        client="192.0.2.9",
        destination=destination,
        destination_port=port,
        reply_source=reply_source,
        state=0,
        tuple_bytes=b"",
        zone=b"",
    )


@pytest.mark.parametrize(
    ("port", "reply_source", "wanted"),
    [
        (514, TASK, False),
        (514, OTHER, True),  # the port is another service's now
        (514, UPLINK_INSIDE_ADDRESS, True),  # refused, as no task served yet
        (515, TASK, True),  # published no more
    ],
)
def test_a_flow_is_misdirected_unless_its_port_leads_there(
    port: int, reply_source: str, wanted: bool
) -> None:
    rule = PortRule(protocol="udp", published_port=514, target_port=5, backends=(TASK,))
    assert (
        is_misdirected(flow(UPLINK_INSIDE_ADDRESS, port, reply_source), {rule.key: rule}) is wanted
    )


def test_a_flow_that_is_older_than_its_published_port_is_not_redirected() -> None:
    assert is_unpublished(flow(HOST, 514, HOST), {514}, {HOST})
    assert not is_unpublished(flow(HOST, 514, UPLINK_INSIDE_ADDRESS), {514}, {HOST})
    assert not is_unpublished(flow("198.51.100.1", 514, "198.51.100.1"), {514}, {HOST})
    assert not is_unpublished(flow(HOST, 515, HOST), {514}, {HOST})
    assert not is_unpublished(flow(HOST, 514, HOST, socket.IPPROTO_TCP), {514}, {HOST})


def test_a_port_is_reserved_as_soon_as_its_listener_has_ended() -> None:
    with closing(PortReservations()) as reservations:
        with socket.create_server(("127.0.0.1", free_port())) as listener:
            address = listener.getsockname()
            rule = PortRule(protocol="tcp", published_port=address[1], target_port=80, backends=())
            assert "already in use" in reservations.reserve({rule.key: rule})[rule.key]
            with socket.create_connection(address) as client:
                listener.accept()[0].close()  # the side that closes first stays in TIME-WAIT
                assert client.recv(1) == b""

        assert reservations.reserve({rule.key: rule}) == {}
        with pytest.raises(OSError, match="already in use"):
            socket.create_server(address).close()
