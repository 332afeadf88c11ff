"""The IPv6 addresses of a network, which are computed from its IPv4 addresses.

Every network has an IPv4 subnet, from which `cluster.allocator` numbers its members. A member's
IPv6 address ends with the bits of its IPv4 address, so nothing more is allocated or stored.
"""

import functools
import ipaddress
from typing import TYPE_CHECKING, Final
lazy import hashlib  # `stack` starts faster without it

from cluster.model.ids import NetworkId
from cluster.model.networks.encryption import vxlan_id
from cluster.model.networks.network import IpamConfig, Network, NetworkSpec
from cluster.model.spec_struct import ObjectStruct

if TYPE_CHECKING:
    from cluster.model.services.service import TaskSpec

_CACHED_ADDRESSES: Final = 16384  # each view has mostly the addresses of the last one
_CACHED_RANGES: Final = 4096  # one for each network


VNIS: Final = range(0x80000, 0x100000)
"""The vxlan IDs of networks with IPv6. Older releases accepted ``EnableIPv6`` without effect, and
gave out none of these IDs. Such a network stays without IPv6, as its containers have no address.
"""

NAMED: Final = "/ipv6"
"""Follows a network's name in `TaskExtensions.addresses`, for the task's IPv6 address."""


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
        """Return the IPv6 address for a member's IPv4 address; both without a prefix length."""
        return _computed(self.ip_range, ipv4)

    def ipv4_of(self, address: str, ipv4_subnet: str) -> str:
        """Return the address in the IPv4 subnet from which an IPv6 address is computed, or ""."""
        first, mask = _first_and_mask(ipv4_subnet)
        ipv4 = str(ipaddress.IPv4Address(first | int(ipaddress.IPv6Address(address)) & mask))
        return ipv4 if self.address_of(ipv4) == canonical(address) else ""

    def with_length(self, address: str) -> str:
        """Return an address with the prefix length of the subnet."""
        return f"{address}/{self.subnet.partition('/')[2]}"


def has_ipv6(network: Network) -> bool:
    """Whether the members of a network get IPv6 addresses."""
    given = network.allocation
    return network.spec.enable_ipv6 and given is not None and vxlan_id(given.vni) in VNIS


def ipv6_subnet(network: Network) -> Ipv6Subnet | None:
    """Return the IPv6 part of a network, None if it has none."""
    if not has_ipv6(network):
        return None
    config = ipv6_config(network.spec)
    text = config.subnet or unique_local(network.id).subnet
    subnet = ipaddress.IPv6Network(text, strict=False)
    return Ipv6Subnet(
        subnet=str(subnet),
        gateway=canonical(config.gateway or str(subnet[1])),
        ip_range=str(ipaddress.IPv6Network(config.ip_range or text, strict=False)),
        is_alone=network.spec.enable_ipv4 is False,
    )


def ipv6_config(spec: NetworkSpec) -> IpamConfig:
    """Return the IPv6 range that the user has named, or an empty one."""
    configs = spec.ipam.config if spec.ipam else ()
    return next((config for config in configs if ":" in config.subnet), IpamConfig())


def named_by(spec: TaskSpec, network_name: str) -> str:
    """Return the IPv6 address that a task has by its spec, "" if it is computed."""
    return spec.extensions.addresses.get(network_name + NAMED, "") if spec.extensions else ""


def unique_local(network_id: NetworkId) -> Ipv6Subnet:
    """Return a /64 whose global ID (RFC 4193) is computed from the ID of a network."""
    prefix = b"\xfd" + hashlib.sha256(network_id.encode()).digest()[:5]
    subnet = ipaddress.IPv6Network((prefix.ljust(16, b"\0"), 64))
    return Ipv6Subnet(subnet=str(subnet), gateway=str(subnet[1]), ip_range=str(subnet))


def canonical(address: str) -> str:
    """Return an IPv6 address as sockets and the kernel's listings spell it."""
    return str(ipaddress.IPv6Address(int(ipaddress.IPv6Address(address))))


@functools.lru_cache(maxsize=_CACHED_ADDRESSES)
def _computed(ip_range: str, ipv4: str) -> str:
    first, mask = _first_and_mask(ip_range)
    return str(ipaddress.IPv6Address(first | int(ipaddress.IPv4Address(ipv4)) & mask))


@functools.lru_cache(maxsize=_CACHED_RANGES)
def _first_and_mask(text: str) -> tuple[int, int]:
    subnet = ipaddress.ip_network(text)
    return int(subnet.network_address), int(subnet.hostmask)
