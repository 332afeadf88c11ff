"""Lists and deletes the connections that the kernel tracks, through netlink.

`balancer`, `ingress` and `half_open_connections` use it. After a translated connection is deleted,
its next packet is balanced again: a TCP client gets an immediate reset from a backend that does not
know the connection, instead of waiting for one that has ended, and a UDP client moves on unnoticed.

Messages are those of linux/netfilter/nfnetlink_conntrack.h. A tuple is sent back as the bytes that
were received, so zones and all protocols work without code for them.
"""

import socket
import struct
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import msgspec

from cluster.network.kernel.namespaces import inside
from cluster.system.netlink_socket import (
    NESTED,
    NETLINK_NETFILTER,
    NetlinkSocket,
    attribute,
    attributes,
    netfilter_header,
)

SUBSYSTEM = 1 << 8
GET = SUBSYSTEM | 1
DELETE = SUBSYSTEM | 2
GET_STATISTICS = SUBSYSTEM | 5
HEADER = netfilter_header()

TUPLE_ORIG = 1
TUPLE_REPLY = 2
STATUS = 3
PROTOCOL_INFO = 4
MARK = 8
ID = 12
ZONE = 18
STATUS_MASK = 26
ASSURED = struct.pack(">I", 4)
INFO_TCP = 1
TCP_STATE = 1
SYN_SENT = 1
SYN_RECEIVED = 2
ESTABLISHED = 3
TIME_WAIT = 7
RESET = 8
STATISTICS_ENTRIES = 1
TUPLE_IP = 1
TUPLE_PROTO = 2
SOURCE_AND_DESTINATION = {socket.AF_INET: (1, 2), socket.AF_INET6: (3, 4)}
PROTO_NUM = 1
PROTO_SRC_PORT = 2
PROTO_DST_PORT = 3

HALF_CLOSED_TIMEOUT_S = 3600
_KERNELS_HALF_CLOSED_TIMEOUT_S = 60  # any other value was chosen by somebody, and stays


def keep_half_closed(namespace: str) -> None:
    """Track half-closed connections longer than the default minute; rules must be loaded."""
    setting = Path("/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_close_wait")
    with inside(namespace), suppress(OSError):  # then only late responses are lost
        if int(setting.read_text()) == _KERNELS_HALF_CLOSED_TIMEOUT_S:
            setting.write_text(str(HALF_CLOSED_TIMEOUT_S))


class Connection(msgspec.Struct, frozen=True, kw_only=True):
    """A tracked connection: the client called `destination`, and `reply_source` replies.

    `state` is the kernel's number of a TCP connection's state, 0 for other protocols. `id`
    distinguishes it from a later one of the same client port, except if that has the same address
    in memory: the kernel computes the ID from that address and the tuple.
    """

    protocol: int
    client: str
    destination: str
    destination_port: int
    reply_source: str
    state: int
    tuple_bytes: bytes
    zone: bytes
    id: bytes = b""
    client_port: int = 0


class Conntrack:
    """A conntrack socket for one address family, in the namespace of the thread that creates it."""

    def __init__(self, family: socket.AddressFamily = socket.AF_INET) -> None:
        self._family = family
        self._header = netfilter_header(family)
        self._socket = NetlinkSocket(NETLINK_NETFILTER)

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()

    def connections(self) -> list[Connection]:
        """Return the family's connections in this namespace, without the closed ones of TCP.

        The kernel replaces a closed or reset one when its client uses the port again. The new one
        may get the same `id`, so deleting the former one could break it.
        """
        return [one for one in self._listing(b"") if one.state not in {TIME_WAIT, RESET}]

    def half_open(self) -> list[Connection]:
        """Return the TCP connections that are being opened; there are few at any time."""
        # From Linux 5.15 on the kernel filters out connections that both sides have confirmed.
        unconfirmed = attribute(STATUS, bytes(4)) + attribute(STATUS_MASK, ASSURED)
        return [o for o in self._listing(unconfirmed) if o.state in {SYN_SENT, SYN_RECEIVED}]

    def _listing(self, filters: bytes) -> list[Connection]:
        dumped = self._socket.dump(GET, self._header + filters)
        parsed = (_connection(body, self._family) for body in dumped)
        return [connection for connection in parsed if connection is not None]

    def tcp_mark(self, server: tuple[str, int], client: tuple[str, int]) -> int:
        """Return the mark of a TCP connection, 0 if it has none or does not exist.

        Both ends are an address and a port as the server sees them, after any translation.

        Raises:
            OSError, ValueError: an address or a port is invalid.
        """
        source, destination = SOURCE_AND_DESTINATION[self._family]
        addresses = attribute(source, socket.inet_pton(self._family, server[0]))
        addresses += attribute(destination, socket.inet_pton(self._family, client[0]))
        ports = attribute(PROTO_NUM, bytes([socket.IPPROTO_TCP]))
        for kind, port in ((PROTO_SRC_PORT, server[1]), (PROTO_DST_PORT, client[1])):
            ports += attribute(kind, bytes(divmod(port, 256)))
        reply = attribute(TUPLE_IP | NESTED, addresses) + attribute(TUPLE_PROTO | NESTED, ports)
        body = self._header + attribute(TUPLE_REPLY | NESTED, reply)
        try:
            (found,) = self._socket.request(GET, body)
        except FileNotFoundError:
            return 0
        return int.from_bytes(attributes(found, len(HEADER)).get(MARK, b""), "big")

    def count(self) -> int:
        """Return how many connections this namespace has, of all families."""
        (found,) = self._socket.request(GET_STATISTICS, HEADER)
        return int.from_bytes(attributes(found, len(HEADER)).get(STATISTICS_ENTRIES, b""), "big")

    def delete_if(self, matches: Callable[[Connection], bool]) -> int:
        """Delete the connections for which `matches` is true, and return their number.

        Listing walks through the connections of all namespaces, so it is skipped if this one has
        none, which is cheap to find out.
        """
        if not self.count():
            return 0
        found = [connection for connection in self.connections() if matches(connection)]
        for connection in found:
            self.delete(connection)
        return len(found)

    def delete(self, connection: Connection) -> None:
        """Delete a connection if it still exists, but not a later one of the same client port."""
        body = attribute(TUPLE_ORIG | NESTED, connection.tuple_bytes)
        if connection.id:
            body += attribute(ID, connection.id)
        if connection.zone:
            body += attribute(ZONE, connection.zone)
        with suppress(FileNotFoundError):
            self._socket.request(DELETE, self._header + body)


def _connection(body: bytes, family: socket.AddressFamily) -> Connection | None:
    top = attributes(body, len(HEADER))
    original = top.get(TUPLE_ORIG)
    reply = top.get(TUPLE_REPLY)
    if original is None or reply is None:
        return None
    parts = attributes(original)
    back = attributes(reply)
    ips = attributes(parts[TUPLE_IP])
    reply_source = attributes(back[TUPLE_IP])
    protocol = attributes(parts[TUPLE_PROTO])
    source, destination = SOURCE_AND_DESTINATION[family]
    if destination not in ips or source not in reply_source:
        return None
    port = protocol.get(PROTO_DST_PORT, b"\0\0")
    return Connection(
        protocol=protocol[PROTO_NUM][0],
        client=socket.inet_ntop(family, ips[source]),
        destination=socket.inet_ntop(family, ips[destination]),
        destination_port=int.from_bytes(port, "big"),
        reply_source=socket.inet_ntop(family, reply_source[source]),
        state=_tcp_state(top.get(PROTOCOL_INFO, b"")),
        tuple_bytes=original,
        zone=top.get(ZONE, b""),
        id=top.get(ID, b""),
        client_port=int.from_bytes(protocol.get(PROTO_SRC_PORT, b""), "big"),
    )


def _tcp_state(protocol_info: bytes) -> int:
    tcp = attributes(protocol_info).get(INFO_TCP, b"")
    return int.from_bytes(attributes(tcp).get(TCP_STATE, b""), "big")
