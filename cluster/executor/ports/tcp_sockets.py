"""Lists the TCP sockets of a container through sock_diag(7).

Unlike ``/proc/net/tcp``, this lists the listeners without a walk through all connections of the
host, and tells whether an IPv6 socket takes IPv4. All functions block. They raise `OSError` if the
process has ended, or if the kernel lacks sock_diag.
"""

import socket
import struct
from contextlib import closing
from ipaddress import IPv4Address, IPv6Address
from pathlib import Path
from typing import Final, NamedTuple

from cluster.system import libc
from cluster.system.netlink_socket import NetlinkSocket, attributes

# <linux/sock_diag.h>, <linux/inet_diag.h> and <net/tcp_states.h>
_NETLINK_SOCK_DIAG: Final = 4
_SOCK_DIAG_BY_FAMILY: Final = 20
_INET_DIAG_SKV6ONLY: Final = 11
_ESTABLISHED: Final = 1 << 1
_CLOSE_WAIT: Final = 1 << 8
_LISTEN: Final = 1 << 10
_REQUEST: Final = struct.Struct("=BB2xI2s46x")  # family, protocol, states, local port
_RESPONSE: Final = struct.Struct("=B3x2s2x16s20x8s4xI8xI")  # see `_socket`


class TcpSocket(NamedTuple):
    """A socket with its local address; a listener for both IP versions has ``0.0.0.0``."""

    address: IPv4Address | IPv6Address
    port: int
    cookie: bytes  # no other socket ever has it
    queued: int  # for a listener, the connections that its program has yet to accept
    inode: int  # as in the links of /proc/PID/fd; 0 if no program has a descriptor for it


def listeners(pid: int) -> list[TcpSocket]:
    """Return the listening sockets in the network namespace of a process."""
    return _sockets(pid, _LISTEN, port=0)


def waiting_connections(pid: int, port: int) -> frozenset[bytes]:
    """Return the cookies of the connections to a port that no program has accepted yet."""
    connections = _sockets(pid, _ESTABLISHED | _CLOSE_WAIT, port)
    return frozenset(connection.cookie for connection in connections if not connection.inode)


def _sockets(pid: int, states: int, port: int) -> list[TcpSocket]:
    responses = []
    with closing(_netlink_socket_of(pid)) as kernel:
        for family in (socket.AF_INET, socket.AF_INET6):
            request = _REQUEST.pack(family, socket.IPPROTO_TCP, states, port.to_bytes(2, "big"))
            responses += kernel.dump(_SOCK_DIAG_BY_FAMILY, request)
    return [_socket(response) for response in responses]


def _netlink_socket_of(pid: int) -> NetlinkSocket:
    with libc.in_network_namespace(Path(f"/proc/{pid}/ns/net")):
        return NetlinkSocket(_NETLINK_SOCK_DIAG)


def _socket(response: bytes) -> TcpSocket:
    family, port, packed, cookie, queued, inode = _RESPONSE.unpack_from(response)
    address: IPv4Address | IPv6Address = IPv4Address(packed[:4])
    if family == socket.AF_INET6:
        ipv6 = IPv6Address(packed)
        is_ipv6_only = any(attributes(response, _RESPONSE.size).get(_INET_DIAG_SKV6ONLY, b""))
        takes_all_ipv4 = ipv6.is_unspecified and not is_ipv6_only
        address = IPv4Address(0) if takes_all_ipv4 else ipv6.ipv4_mapped or ipv6
    return TcpSocket(address, int.from_bytes(port, "big"), cookie, queued, inode)
