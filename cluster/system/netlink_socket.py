"""Sends requests to the kernel through netlink(7), and reads its responses.

`cluster.network.kernel` speaks rtnetlink and nfnetlink with it, and the executor sock_diag.

pyroute2 is not used. It builds each message from many Python objects while tasks wait, and opens
its sockets lazily, in whichever namespace their thread is in by then. We need only a few kinds of
messages, whose format the kernel never changes. A new kind takes its numbers from the kernel's
headers.
"""

import os
import socket
import struct
from collections.abc import Iterator
from typing import Final

NETLINK_NETFILTER: Final = 12
REQUEST = 0x1
ACK = 0x4
DUMP = 0x300
REPLACE = 0x100
EXCLUSIVE = 0x200
CREATE = 0x400
NESTED: Final = 0x8000

_MESSAGE_HEADER_BYTES: Final = 16  # struct nlmsghdr
_ATTRIBUTE_HEADER_BYTES: Final = 4  # struct nlattr
_ERROR = 2
_DONE = 3
_INTERRUPTED: Final = 0x10
_TYPE_MASK: Final = 0x3FFF
_RECEIVE_BYTES: Final = 1 << 16  # the kernel sends at most half of that at once
_DUMP_ATTEMPTS: Final = 5


class NetlinkSocket:
    """A socket in the namespace of the thread that creates it, for one request at a time."""

    def __init__(self, protocol: int) -> None:
        self._socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, protocol)
        self._socket.bind((0, 0))

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()

    def request(self, kind: int, body: bytes, flags: int = 0) -> list[bytes]:
        """Send a request, and return the content of its responses once it is acknowledged.

        Raises:
            OSError: the kernel refused it.
        """
        return self._exchange(kind, REQUEST | ACK | flags, body)[0]

    def dump(self, kind: int, body: bytes) -> list[bytes]:
        """List objects, and retry if the kernel reports that a change has interrupted the list."""
        found: list[bytes] = []
        for _ in range(_DUMP_ATTEMPTS):
            found, is_interrupted = self._exchange(kind, REQUEST | DUMP, body)
            if not is_interrupted:
                break
        return found

    def _exchange(self, request: int, how: int, content: bytes) -> tuple[list[bytes], bool]:
        """Send a message; return the responses, and whether a change has interrupted a dump."""
        length = _MESSAGE_HEADER_BYTES + len(content)
        self._socket.send(struct.pack("=IHHII", length, request, how, 0, 0) + content)
        found: list[bytes] = []
        seen = 0
        while True:
            for kind, flags, body in messages(self._socket.recv(_RECEIVE_BYTES)):
                seen |= flags
                if kind in {_ERROR, _DONE}:
                    if code := -struct.unpack_from("=i", body)[0]:
                        raise OSError(code, os.strerror(code))
                    return found, bool(seen & _INTERRUPTED)
                found.append(body)


def messages(data: bytes) -> Iterator[tuple[int, int, bytes]]:
    """Yield kind, flags and content of each received message."""
    position = 0
    while position + _MESSAGE_HEADER_BYTES <= len(data):
        length, kind, flags = struct.unpack_from("=IHH", data, position)
        yield kind, flags, data[position + _MESSAGE_HEADER_BYTES : position + length]
        position += (length + 3) & ~3


def netfilter_header(family: int = socket.AF_INET) -> bytes:
    """Return what a message of nfnetlink has before its attributes."""
    return struct.pack("!BBH", family, 0, 0)


def attribute(kind: int, value: bytes) -> bytes:
    """Return an attribute of a message."""
    header = struct.pack("=HH", _ATTRIBUTE_HEADER_BYTES + len(value), kind)
    padding = bytes(-len(value) % 4)  # to a multiple of four bytes
    return header + value + padding


def attributes(data: bytes, position: int = 0) -> dict[int, bytes]:
    """Return the attributes from a position on, by their kinds."""
    return dict(in_order(data, position))


def in_order(data: bytes, position: int = 0) -> Iterator[tuple[int, bytes]]:
    """Yield kind and value of each attribute from a position on, also if a kind repeats."""
    while position + _ATTRIBUTE_HEADER_BYTES <= len(data):
        length, kind = struct.unpack_from("=HH", data, position)
        if length < _ATTRIBUTE_HEADER_BYTES:
            break
        yield kind & _TYPE_MASK, data[position + _ATTRIBUTE_HEADER_BYTES : position + length]
        position += (length + 3) & ~3
