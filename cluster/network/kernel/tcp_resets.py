"""Finds and ends single TCP connections in the namespace of a container, through sock_diag(7).

A program sees the end as an aborted connection. Only established connections are touched: the
kernel falls back to a listener in its search, and a half-closed socket may have unread data.
"""

import socket
import struct
from contextlib import closing
from typing import Final, NamedTuple

from cluster.network.kernel import namespaces
from cluster.system.netlink_socket import NetlinkSocket

# <linux/sock_diag.h>, <linux/inet_diag.h> and <net/tcp_states.h>
_NETLINK_SOCK_DIAG: Final = 4
_SOCK_DIAG_BY_FAMILY: Final = 20
_SOCK_DESTROY: Final = 21
_ESTABLISHED: Final = 1
_ANY_COOKIE: Final = b"\xff" * 8
_REQUEST: Final = struct.Struct("!BB6xHH16s16s4x8s")  # see `_request`
_RESPONSE: Final = struct.Struct("=xB42x8s")  # the state and the cookie


class TcpEnd(NamedTuple):
    """One end of a connection. No other socket ever has its `cookie`."""

    namespace: str
    address: str
    port: int
    peer_address: str
    peer_port: int
    cookie: bytes = _ANY_COOKIE


def established(end: TcpEnd) -> TcpEnd | None:
    """Return an end with its cookie if it is established, and otherwise None."""
    try:
        (response,) = _request(_SOCK_DIAG_BY_FAMILY, end)
    except OSError:  # the connection or its container has ended
        return None
    state, cookie = _RESPONSE.unpack_from(response)
    return end._replace(cookie=cookie) if state == _ESTABLISHED else None


def abort(end: TcpEnd) -> bool:
    """End a connection, and return whether it was still established.

    Raises:
        OSError: the kernel lacks ``CONFIG_INET_DIAG_DESTROY``.
    """
    found = established(end)
    if found is not None:
        _request(_SOCK_DESTROY, found)
    return found is not None


def _request(kind: int, end: TcpEnd) -> list[bytes]:
    family = socket.AF_INET6 if ":" in end.address else socket.AF_INET
    addresses = (socket.inet_pton(family, one) for one in (end.address, end.peer_address))
    body = _REQUEST.pack(
        family, socket.IPPROTO_TCP, end.port, end.peer_port, *addresses, end.cookie
    )
    with namespaces.inside(end.namespace):
        kernel = NetlinkSocket(_NETLINK_SOCK_DIAG)
    with closing(kernel):
        return kernel.request(kind, body)
