"""Prevents conflicts between the IPv6 addresses that users choose and those that are computed.

Only IPv4 addresses are allocated, and IPv6 addresses are computed from them
(`cluster.model.networks.ipv6`). `address_allocator` skips each IPv4 address that would lead to a
chosen IPv6 address, and a chosen address must not be in use.
"""

import ipaddress
from collections.abc import Iterator

from cluster.allocator.service_networks import fixed_addresses
from cluster.errors import FailedPrecondition, InvalidArgument
from cluster.model.networks.ipv6 import (
    NAMED,
    Ipv6Subnet,
    canonical,
    ipv6_config,
    ipv6_subnet,
    named_by,
)
from cluster.model.networks.network import Network
from cluster.store.state import ClusterState


def blocked_ipv4(state: ClusterState, network: Network) -> Iterator[str]:
    """Yield the IPv4 addresses that must stay free, as users have chosen their IPv6 addresses."""
    ipv6 = ipv6_subnet(network)
    if ipv6 is None or network.allocation is None:
        return
    services = state.services.find("network", network.id)
    plain = state.attachments.find("network", network.id)
    named = (
        *_of_network(network, ipv6),
        *(fixed_addresses(service.spec).get(network.spec.name + NAMED) for service in services),
        *(
            named_by(task.spec, network.spec.name)
            for task in state.tasks.find("network", network.id)
        ),
        *(one.endpoint.address6 for one in plain if one.endpoint is not None),
    )
    for address in filter(None, named):
        if ipv4 := ipv6.ipv4_of(address, network.allocation.subnet):
            yield ipv4


def users_of(state: ClusterState, network: Network) -> dict[str, str]:
    """Return the IPv6 addresses in use, each with the ID of its task's service or attachment."""
    ipv6 = ipv6_subnet(network)
    if ipv6 is None:
        return {}
    users = dict.fromkeys(_of_network(network, ipv6), "")
    for service in state.services.find("address", network.id):
        vips = (ip.address for ip in service.endpoint.virtual_ips if ip.network_id == network.id)
        users |= dict.fromkeys(map(ipv6.address_of, vips), "")
    for task in state.tasks.find("network", network.id):
        for place in (one for one in task.networks if one.network_id == network.id):
            named = named_by(task.spec, network.spec.name)
            users[named or ipv6.address_of(place.address.partition("/")[0])] = task.service_id
    for plain in state.attachments.find("network", network.id):
        named = plain.endpoint.address6 if plain.endpoint is not None else ""
        users[named or ipv6.address_of(plain.address.partition("/")[0])] = plain.id
    return users


def claim(users: dict[str, str], network: Network, address: str, user: str, owner: str) -> str:
    """Add an address to the result of `users_of`, and return it in its usual spelling.

    Raises:
        InvalidArgument: the address is not in the network.
        FailedPrecondition: another user has it.
    """
    ipv6 = ipv6_subnet(network)
    name = network.spec.name
    if ipv6 is None:
        raise InvalidArgument(
            f"address {address} for {owner}: network {name} has no IPv6; leave the address out, "
            "or use a network that was created with IPv6"
        )
    try:
        is_inside = ipaddress.IPv6Address(address) in ipaddress.IPv6Network(ipv6.subnet)
    except ValueError:
        is_inside = False
    if not is_inside:
        raise InvalidArgument(
            f"address {address} for {owner}: expected an IPv6 address in network {name},"
            f" {ipv6.subnet}"
        )
    if users.setdefault(canonical(address), user) != user:
        raise FailedPrecondition(
            f"address {address} of network {name} is taken: {owner} cannot have it; remove the "
            "task or service that has it, or request another address"
        ).naming_no_others()
    return canonical(address)


def _of_network(network: Network, ipv6: Ipv6Subnet) -> tuple[str, ...]:
    others = ipv6_config(network.spec).auxiliary_addresses or {}
    return ipv6.subnet.partition("/")[0], ipv6.gateway, *map(canonical, others.values())
