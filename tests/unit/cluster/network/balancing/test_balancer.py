"""Which UDP flows are deleted when a virtual address gets its first backend."""

import socket

import pytest

from cluster.network.balancing.balancer import was_refused
from cluster.network.kernel.conntrack import Connection

VIP, TASK = "10.0.1.2", "10.0.1.7"


@pytest.mark.parametrize(
    ("protocol", "destination", "reply_source", "wanted"),
    [
        (socket.IPPROTO_UDP, VIP, VIP, True),
        (socket.IPPROTO_UDP, VIP, TASK, False),
        (socket.IPPROTO_UDP, TASK, TASK, False),
        (socket.IPPROTO_TCP, VIP, VIP, False),
    ],
)
def test_a_flow_to_an_address_without_backends_was_refused(
    protocol: int, destination: str, reply_source: str, wanted: bool
) -> None:
    flow = Connection(
        protocol=protocol,
        client="10.0.1.9",
        destination=destination,
        destination_port=53,
        reply_source=reply_source,
        state=0,
        tuple_bytes=b"",
        zone=b"",
    )
    assert was_refused(flow, {VIP}) is wanted
