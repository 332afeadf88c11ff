"""The IPv6 addresses of a network, which are computed from its IPv4 addresses.

Every network has an IPv4 subnet, from which `cluster.allocator` numbers its members. A member's
IPv6 address ends with the bits of its IPv4 address, so nothing more is allocated or stored.
"""

from __future__ import annotations

import functools
import hashlib
import ipaddress
import socket
from typing import Final

from cluster.model.ids import NetworkId
from cluster.model.spec_struct import ObjectStruct

FEATURE: Final = "ipv6"
"""Marks a node that gives containers IPv6 addresses; see `NodeDescription.features`."""


class Ipv6Subnet(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The IPv6 part of a network; `subnet` and `ip_range` are in CIDR notation.

    Computed addresses are in `ip_range`, which is at least as large as the IPv4 subnet. With
    `is_alone` the network carries no IPv4.
    """

    subnet: str
    gateway: str
    ip_range: str
    is_alone: bool = False

    def address_of(self, ipv4: str) -> str:
        """Return the IPv6 address of the member with an IPv4 address; neither has a length."""
        first, mask = _first_and_mask(self.ip_range)
        number = first | int.from_bytes(socket.inet_aton(ipv4), "big") & mask
        return socket.inet_ntop(socket.AF_INET6, number.to_bytes(16, "big"))

    def ipv4_of(self, address: str, ipv4_subnet: str) -> str:
        """Return the address in the IPv4 subnet from which an IPv6 address is computed, or ""."""
        first, mask = _first_and_mask(ipv4_subnet)
        ipv4 = str(ipaddress.IPv4Address(first | int(ipaddress.IPv6Address(address)) & mask))
        return ipv4 if self.address_of(ipv4) == canonical(address) else ""

    def with_length(self, address: str) -> str:
        """Return an address with the prefix length of the subnet."""
        return f"{address}/{self.subnet.partition('/')[2]}"


def unique_local(network_id: NetworkId) -> Ipv6Subnet:
    """Return a /64 whose global ID (RFC 4193) is computed from the ID of a network."""
    prefix = b"\xfd" + hashlib.sha256(network_id.encode()).digest()[:5]
    subnet = ipaddress.IPv6Network((prefix.ljust(16, b"\0"), 64))
    return Ipv6Subnet(subnet=str(subnet), gateway=str(subnet[1]), ip_range=str(subnet))


def canonical(address: str) -> str:
    """Return an IPv6 address as sockets and the kernel's listings spell it."""
    return socket.inet_ntop(socket.AF_INET6, ipaddress.IPv6Address(address).packed)


@functools.lru_cache(maxsize=4096)
def _first_and_mask(text: str) -> tuple[int, int]:
    subnet = ipaddress.ip_network(text)
    return int(subnet.network_address), int(subnet.hostmask)
