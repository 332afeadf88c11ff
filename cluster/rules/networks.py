"""Validates a cluster network: its name, drivers, addresses and MTU.

`cluster.commands.networks` and `cluster.allocator.subnets` add what depends on other networks.
"""

from collections.abc import Iterator, Sequence
from typing import Final

# `stack` starts faster without it.
lazy from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network

from cluster.model.networks.network import (
    MAX_MTU,
    MIN_IPV6_MTU,
    MIN_MTU,
    MTU_OPTION,
    IpamConfig,
    NetworkSpec,
)
from cluster.rules.problem import Problem, shown, unplaced
from cluster.rules.spec_forms import NAME
from stack.engine_api.port_limits import ADDRESS_OPTION, bound_address
from stack.engine_api.well_known import PREDEFINED_NETWORKS

_MORE_BITS_OF_IPV6: Final = 128 - 32  # a prefix that is this much longer holds as many addresses

MAX_PREFIX_LENGTH: Final = 29
"""A smaller subnet has no room for gateway, virtual IP and a few tasks."""

_SPECIAL_IPV6: Final = ("::/8", "fe80::/10", "ff00::/8")  # loopback and IPv4, link, multicast
_DRIVERS: Final = ("", "overlay", "bridge")  # Docker's client sends bridge by default


def network_problems(spec: NetworkSpec) -> Iterator[Problem]:
    """Yield the problems of a spec whose values `value_checks` has checked."""
    if not spec.name or not NAME.fits(spec.name):
        yield Problem(
            "Name",
            f"invalid network name {shown(spec.name)}: use at most {NAME.longest} "
            f"{NAME.description}",
        )
    if spec.name.lower() in PREDEFINED_NETWORKS:
        yield unplaced("Name", f"network with name {spec.name} already exists", "taken")
    if spec.driver not in _DRIVERS:
        text = f"{spec.driver!r}: cluster networks use the driver overlay"
        yield Problem("Driver", text, "unsupported")
    if spec.ipam is not None and spec.ipam.driver not in {"", "default"}:
        text = f"{spec.ipam.driver!r}: the cluster allocates addresses; leave it out"
        yield Problem("IPAM.Driver", text, "unsupported")
    configs = spec.ipam.config if spec.ipam else ()
    for number, config in enumerate(configs):
        yield from _of_range(f"IPAM.Config[{number}]", config)
    of_ipv4 = [n for n, config in enumerate(configs) if config.subnet and ":" not in config.subnet]
    if len(of_ipv4) > 1:
        text = "one IPv4 subnet per network; leave out all but one"
        message = f"network {spec.name}: IPAM.Config: {text}"
        place = f"IPAM.Config[{of_ipv4[1]}].Subnet"
        yield Problem(place, text, "limit", message, subject=("network", spec.name))
    if spec.enable_ipv6 and not spec.ingress:
        yield from _of_ipv6(configs)
    address = (spec.options or {}).get(ADDRESS_OPTION)
    if address is not None and bound_address(address) is None:
        text = f"{shown(address)} is not an IP address: write one such as 127.0.0.1"
        yield Problem(f"Options[{ADDRESS_OPTION}]", text, "limit")
    least = MIN_IPV6_MTU if spec.enable_ipv6 else MIN_MTU
    mtu = (spec.options or {}).get(MTU_OPTION)
    if mtu is None:
        return
    is_number = mtu.isdecimal() and len(mtu) <= len(str(MAX_MTU))
    if not is_number or not least <= int(mtu) <= MAX_MTU:
        text = f"invalid MTU {mtu!r}: give a number of bytes from {least} to {MAX_MTU}"
        yield Problem(f"Options[{MTU_OPTION}]", text)


def _of_ipv6(configs: Sequence[IpamConfig]) -> Iterator[Problem]:
    """Check the IPv6 subnet; its range must hold an address for each one of the IPv4 subnet."""
    numbers = [number for number, config in enumerate(configs) if ":" in config.subnet]
    if len(numbers) > 1:
        text = "one IPv6 subnet per network; leave out all but one"
        yield Problem(f"IPAM.Config[{numbers[1]}].Subnet", text, "limit")
    if not numbers:
        return
    config = configs[numbers[0]]
    place = f"IPAM.Config[{numbers[0]}]"
    ipv4 = next((one.subnet for one in configs if one.subnet and ":" not in one.subnet), "")
    try:
        subnet = IPv6Network(config.subnet, strict=False)
        ip_range = IPv6Network(config.ip_range or config.subnet, strict=False)
        longest = IPv4Network(ipv4, strict=False).prefixlen if ipv4 else MAX_PREFIX_LENGTH
    except ValueError:  # `_of_range` reports it
        return
    if "%" in config.subnet + config.ip_range or any(
        subnet.overlaps(IPv6Network(other)) for other in _SPECIAL_IPV6
    ):
        text = f"{shown(config.subnet)} cannot be routed: use a unique local subnet, in fd00::/8"
        yield Problem(f"{place}.Subnet", text, "limit")
    elif ip_range.prefixlen > longest + _MORE_BITS_OF_IPV6:
        needed = longest + _MORE_BITS_OF_IPV6
        beside = f" beside {ipv4}" if ipv4 else ""
        text = f"{ip_range} is too small: at least a /{needed} is needed{beside}"
        yield Problem(f"{place}.{'IPRange' if config.ip_range else 'Subnet'}", text, "limit")


def _of_range(place: str, config: IpamConfig) -> Iterator[Problem]:
    if not config.subnet:
        if config.gateway or config.ip_range or config.auxiliary_addresses:
            yield Problem(f"{place}.Subnet", "required with a gateway or a range")
        return
    try:
        subnet = ip_network(config.subnet, strict=False)
    except ValueError as error:
        yield Problem(f"{place}.Subnet", f"invalid subnet: {error}")
        return
    if config.gateway:
        yield from _of_part(f"{place}.Gateway", config.gateway, subnet)
    if config.ip_range:
        yield from _of_part(f"{place}.IPRange", config.ip_range, subnet, is_range=True)
    for name, address in (config.auxiliary_addresses or {}).items():
        yield from _of_part(f"{place}.AuxiliaryAddresses[{name}]", address, subnet)
    if subnet.version == 4 and subnet.prefixlen > MAX_PREFIX_LENGTH:
        text = f"subnet {subnet} is too small: at least a /{MAX_PREFIX_LENGTH} is needed"
        yield Problem(f"{place}.Subnet", text, "limit", f"IPAM.Config: {text}")


def _of_part(
    place: str, text: str, subnet: IPv4Network | IPv6Network, *, is_range: bool = False
) -> Iterator[Problem]:
    """Check an address or a range of them."""
    try:
        part = ip_network(text if is_range else ip_address(text), strict=False)
    except ValueError as error:
        yield Problem(place, str(error))
        return
    if part[0] not in subnet or part[-1] not in subnet:
        yield Problem(place, f"{text} is not in the subnet {subnet}")
