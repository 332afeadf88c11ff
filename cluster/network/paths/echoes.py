"""Sends and receives the packets of `watch` in a probe network, for the network thread only.

The probes are ICMP echo requests. The kernel of the other node answers them, as it would forward a
task's packets, also while that node's daemons are busy or restart. A *notice* is a datagram that
tells a node that the managers have given it up, which its own stackd may be unable to learn.
"""

import contextlib
import socket
import struct
from collections.abc import Iterator
from typing import Final

from cluster.network.kernel import namespaces
from cluster.network.paths.quality import PACKETS
from cluster.network.probe import PORT, ProbeNetwork, probe_address

_ECHO_REPLY: Final = 0
_ECHO_REQUEST: Final = 8
_ECHO: Final = struct.Struct("!BxHI")  # the type, the checksum and the number of the round
_IP_HEADER_BYTES: Final = 20
_RECEIVE_BYTES: Final = 128
_MAX_READS: Final = 1024  # in one round, however much another node sends

# <linux/icmp.h>: the filter has a bit for each type that the socket is to drop.
_SOL_RAW: Final = 255
_ICMP_FILTER: Final = 1
_ONLY_REPLIES: Final = struct.pack("=I", 0xFFFFFFFF ^ (1 << _ECHO_REPLY))

_NOTICE: Final = b"down"


class Echoes:
    """The sockets in one probe network."""

    def __init__(self, network: ProbeNetwork) -> None:
        self.network = network
        with namespaces.inside(network.namespace):
            self._icmp = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP)
        self._icmp.setblocking(False)  # noqa: FBT003 - the socket's own signature
        self._icmp.setsockopt(_SOL_RAW, _ICMP_FILTER, _ONLY_REPLIES)
        self._icmp.bind((network.socket.getsockname()[0], 0))

    def send_round(self, index: int, number: int) -> None:
        """Send the requests of a round to a node."""
        checksum = _checksum(_ECHO.pack(_ECHO_REQUEST, 0, number))
        request = _ECHO.pack(_ECHO_REQUEST, checksum, number)
        with contextlib.suppress(OSError):  # then they count as lost
            for _ in range(PACKETS):
                self._icmp.sendto(request, (probe_address(index), 0))

    def send_notice(self, index: int) -> None:
        """Tell a node that it is down."""
        with contextlib.suppress(OSError):  # the next round sends another one
            self.network.socket.sendto(_NOTICE, (probe_address(index), PORT))

    def answers(self) -> Iterator[tuple[int, int]]:
        """Yield the node's index and the round of each answer that has arrived."""
        for index, packet in _received(self._icmp):
            if len(packet) == _IP_HEADER_BYTES + _ECHO.size:
                _, _, number = _ECHO.unpack_from(packet, _IP_HEADER_BYTES)
                yield index, number

    def notifiers(self) -> set[int]:
        """Return the indexes of the nodes from which a notice has arrived."""
        return {index for index, data in _received(self.network.socket) if data == _NOTICE}

    def close(self) -> None:
        """Close the sockets, and leave the network in place."""
        self._icmp.close()
        self.network.close()


def _received(source: socket.socket) -> Iterator[tuple[int, bytes]]:
    with contextlib.suppress(OSError):  # nothing more is waiting
        for _ in range(_MAX_READS):
            data, (address, _) = source.recvfrom(_RECEIVE_BYTES)
            yield int.from_bytes(socket.inet_aton(address)[2:], "big"), data


def _checksum(packet: bytes) -> int:
    """Return the Internet checksum (RFC 1071) of a packet that is not all zeros."""
    return -int.from_bytes(packet, "big") % 0xFFFF
