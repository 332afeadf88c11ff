"""The rules of a cluster network: its name, drivers, addresses and MTU.

`cluster.commands.networks` and `cluster.allocator.subnets` add what depends on other networks.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from cluster.model.network import MAX_MTU, MIN_MTU, MTU_OPTION, IpamConfig, NetworkSpec
from cluster.rules.problem import Problem, shown, unplaced
from cluster.rules.spec_forms import NAME
from stack.engine_api.well_known import PREDEFINED_NETWORKS

if TYPE_CHECKING:
    from ipaddress import IPv4Network, IPv6Network

MAX_PREFIX_LENGTH: Final = 29
"""A smaller subnet has no room for gateway, virtual IP and a few tasks."""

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
        text = "one IPv4 subnet a network; leave out all but one"
        message = f"network {spec.name}: IPAM.Config: {text}"
        yield Problem(f"IPAM.Config[{of_ipv4[1]}].Subnet", text, "limit", message)
    mtu = (spec.options or {}).get(MTU_OPTION)
    if mtu is not None and not (
        mtu.isdecimal() and len(mtu) < 6 and MIN_MTU <= int(mtu) <= MAX_MTU
    ):
        text = f"invalid MTU {mtu!r}: give a number of bytes from {MIN_MTU} to {MAX_MTU}"
        yield Problem(f"Options[{MTU_OPTION}]", text)


def _of_range(place: str, config: IpamConfig) -> Iterator[Problem]:
    import ipaddress  # `stack` starts faster without it

    if not config.subnet:
        if config.gateway or config.ip_range or config.auxiliary_addresses:
            yield Problem(f"{place}.Subnet", "required beside a gateway or a range")
        return
    try:
        subnet = ipaddress.ip_network(config.subnet, strict=False)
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
    import ipaddress

    try:
        part = ipaddress.ip_network(text if is_range else ipaddress.ip_address(text), strict=False)
    except ValueError as error:
        yield Problem(place, str(error))
        return
    if part[0] not in subnet or part[-1] not in subnet:
        yield Problem(place, f"{text} is not in the subnet {subnet}")
