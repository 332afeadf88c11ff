"""Redirects a container's DNS queries from the engine's resolver to a port of `container_resolver`.

The rules are in the container's network namespace. Their table belongs to the netlink socket that
created it (``flags owner``, from Linux 5.12 on): the kernel removes both together, however the
process ends, and queries reach the engine's resolver again.

They rewrite ports without connection tracking, and before the engine's own rules. Queries with the
source `ENGINE_RESOLVER` are not redirected, so `container_resolver` can still reach the engine's.

The messages are written by hand, as a libnftables context takes half a megabyte for each container.
Protocol: nfnetlink, linux/netfilter/nf_tables.h.
"""

from __future__ import annotations

import errno
import os
import socket
import struct
from typing import Final

from cluster.network.device_names import TABLE
from cluster.network.netlink_socket import (
    ACK,
    APPEND,
    CREATE,
    NESTED,
    NETLINK_NETFILTER,
    REQUEST,
    attribute,
    error_code,
    message,
    messages,
    netfilter_header,
)

ENGINE_RESOLVER: Final = "127.0.0.11"
"""Where containers send their queries, on port 53 of their own namespace."""

DNS_PORT: Final = 53

BATCH_BEGIN, BATCH_END, NEW_TABLE, NEW_CHAIN, NEW_RULE = 0x10, 0x11, 0xA00, 0xA03, 0xA06
SUBSYSTEM: Final = 10
OWNER_FLAG: Final = 2
HOOK_OUTPUT: Final = 3
RAW_PRIORITY: Final = -300
REGISTER: Final = 1
EQUAL, UNEQUAL = 0, 1
NETWORK_HEADER, TRANSPORT_HEADER = 1, 2
SOURCE_ADDRESS, DESTINATION_ADDRESS, SOURCE_PORT, DESTINATION_PORT, UDP_CHECKSUM = 12, 16, 0, 2, 6
META_L4PROTO: Final = 16
CHAIN: Final = b"output\0"


UNSUPPORTED: Final = (
    errno.EOPNOTSUPP,
    errno.EPROTONOSUPPORT,
    errno.EAFNOSUPPORT,
    errno.EINVAL,
    errno.ENOENT,
)


class RedirectUnsupported(OSError):
    """The kernel is older than Linux 5.12, or lacks a module of nftables."""


class Redirect:
    """The rules in one namespace."""

    def __init__(self, port: int) -> None:
        """Redirect queries in the calling thread's namespace to a UDP port of `ENGINE_RESOLVER`.

        Raises:
            RedirectUnsupported: the kernel does not support the rules.
            OSError: the kernel refused them.
        """
        self._socket = _open_netlink()
        try:
            self._socket.bind((0, 0))
            self._socket.send(render_rules(port))
            self._check()
        except OSError:
            self._socket.close()
            raise

    def close(self) -> None:
        """Remove the rules."""
        self._socket.close()

    def _check(self) -> None:
        """Raise the first error; the kernel has responded when `send` returns."""
        while True:
            try:
                data = self._socket.recv(1 << 16)
            except BlockingIOError:
                return
            for kind, _, body in messages(data):
                if code := error_code(kind, body):
                    kind_of_error = RedirectUnsupported if code in UNSUPPORTED else OSError
                    raise kind_of_error(code, f"nftables: {os.strerror(code)}")


def _open_netlink() -> socket.socket:
    try:
        return socket.socket(
            socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, NETLINK_NETFILTER
        )
    except OSError as error:
        if error.errno in UNSUPPORTED:
            raise RedirectUnsupported(error.errno, f"nftables: {error.strerror}") from error
        raise


def render_rules(port: int) -> bytes:
    """Return the netlink messages that create the table with its rules, as one transaction."""
    address, dns = socket.inet_aton(ENGINE_RESOLVER), struct.pack("!H", DNS_PORT)
    own = struct.pack("!H", port)
    table = TABLE.encode() + b"\0"
    hook = _number(1, HOOK_OUTPUT) + attribute(2, struct.pack("!i", RAW_PRIORITY))
    chain = (
        attribute(1, table)
        + attribute(3, CHAIN)
        + attribute(7, b"filter\0")
        + _nested(4, hook)
        + _number(5, 1)  # policy accept
    )
    query = _rule(table, UNEQUAL, EQUAL, address, (DESTINATION_PORT, dns, own))
    response = _rule(table, EQUAL, UNEQUAL, address, (SOURCE_PORT, own, dns))
    return b"".join(
        (
            _message(BATCH_BEGIN, 0, b"", SUBSYSTEM),
            _message(NEW_TABLE, CREATE, attribute(1, table) + _number(2, OWNER_FLAG)),
            _message(NEW_CHAIN, CREATE, chain),
            _message(NEW_RULE, CREATE | APPEND, query),
            _message(NEW_RULE, CREATE | APPEND, response),
            _message(BATCH_END, 0, b"", SUBSYSTEM),
        )
    )


def _rule(
    table: bytes, source: int, destination: int, address: bytes, port: tuple[int, bytes, bytes]
) -> bytes:
    """Return a rule that rewrites a port of untracked UDP packets.

    `source` and `destination` are how these addresses must compare with `address`; `port` is its
    offset in the UDP header, the old value and the new one.
    """
    offset, old, new = port
    written = (
        _number(5, REGISTER)
        + _number(2, TRANSPORT_HEADER)
        + _number(3, offset)
        + _number(4, 2)
        + _number(6, 1)  # the Internet checksum
        + _number(7, UDP_CHECKSUM)
    )
    expressions = (
        _load(NETWORK_HEADER, SOURCE_ADDRESS, 4),
        _compare(source, address),
        _load(NETWORK_HEADER, DESTINATION_ADDRESS, 4),
        _compare(destination, address),
        _expression(b"meta", _number(2, META_L4PROTO) + _number(1, REGISTER)),
        _compare(EQUAL, bytes([socket.IPPROTO_UDP])),
        _load(TRANSPORT_HEADER, offset, 2),
        _compare(EQUAL, old),
        _expression(b"notrack", b""),
        _expression(b"immediate", _number(1, REGISTER) + _nested(2, attribute(1, new))),
        _expression(b"payload", written),
    )
    return attribute(1, table) + attribute(2, CHAIN) + _nested(4, b"".join(expressions))


def _load(header: int, offset: int, size: int) -> bytes:
    numbers = (REGISTER, header, offset, size)
    return _expression(b"payload", b"".join(_number(i, n) for i, n in enumerate(numbers, 1)))


def _compare(how: int, value: bytes) -> bytes:
    data = _nested(3, attribute(1, value))
    return _expression(b"cmp", _number(1, REGISTER) + _number(2, how) + data)


def _expression(name: bytes, data: bytes) -> bytes:
    return _nested(1, attribute(1, name + b"\0") + (_nested(2, data) if data else b""))


def _number(kind: int, value: int) -> bytes:
    return attribute(kind, struct.pack("!I", value))


def _nested(kind: int, data: bytes) -> bytes:
    return attribute(kind | NESTED, data)


def _message(kind: int, flags: int, data: bytes, resource: int = 0) -> bytes:
    flags |= REQUEST | (ACK if flags else 0)
    family = 0 if resource else socket.AF_INET
    return message(kind, flags, netfilter_header(family, resource) + data)
