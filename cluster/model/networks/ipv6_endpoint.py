"""The settings with which the engine gives a container its addresses in a network with IPv6.

The executor uses them for tasks, the API for plain containers; `cluster.network.plugin` reads them.
"""

from typing import Final

from cluster.model.networks.ipv6 import Ipv6Subnet
from cluster.model.networks.network_view import ADDRESS6_OPTION, NO_IPV4_OPTION

_WITHOUT_IPV4_SINCE: Final = (1, 48)
"""The API version of Docker Engine 28. Older engines forward DNS queries over IPv4 only, so their
containers keep an IPv4 address in every network. In an IPv6-only network that address reaches only
the resolver.
"""


def ipv6_options(
    ipv6: Ipv6Subnet | None, ipv4: str, named: str, api_version: tuple[int, int]
) -> dict[str, str]:
    """Return the driver options that give an endpoint its IPv6 address.

    That address is `named` if the user has chosen one, and else computed from `ipv4`.
    """
    if ipv6 is None:
        return {}
    address = named or ipv6.address_of(ipv4.partition("/")[0])
    options = {ADDRESS6_OPTION: ipv6.with_length(address)}
    return options | {NO_IPV4_OPTION: "1"} if _lacks_ipv4(ipv6, api_version) else options


def resolver_address(gateway: str, ipv6: Ipv6Subnet | None, api_version: tuple[int, int]) -> str:
    """Return where containers reach the resolver of the network with these gateways."""
    return ipv6.gateway if ipv6 is not None and _lacks_ipv4(ipv6, api_version) else gateway


def _lacks_ipv4(ipv6: Ipv6Subnet, api_version: tuple[int, int]) -> bool:
    return ipv6.is_alone and api_version >= _WITHOUT_IPV4_SINCE
