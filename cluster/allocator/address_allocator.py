"""Allocates the IP addresses of each network.

An address is in use by the network itself (gateway, network and broadcast address, auxiliary
addresses), by a service (its virtual IP), by a node (in the ingress network), or by a task that has
not ended. All of this is read from the state, so a new leader continues where the last one stopped.
A released address is reused only after all others, so that stale caches and connections do no harm;
only the position in that order is kept in memory. The addresses that replicas keep between their
tasks (`lasting_addresses`) are given to others only when a network is full.
"""

import ipaddress
from collections.abc import Iterator
from functools import lru_cache
from typing import Final

from cluster.allocator.ipv6_addresses import blocked_ipv4, claim, users_of
from cluster.allocator.service_networks import fixed_addresses
from cluster.errors import FailedPrecondition, InvalidArgument
from cluster.model.ids import NetworkId
from cluster.model.networks.network import Network
from cluster.model.services.endpoint import address_key
from cluster.store.state import ClusterState

MAX_TRIES: Final = 1 << 20
"""Limit of addresses that one search tries."""

_CACHED_ADDRESSES: Final = 65536  # the same addresses are parsed in every pass


class NoFreeAddress(FailedPrecondition):
    """All addresses of a network are in use."""


AddressCursors = dict[NetworkId, int]
"""The last allocated address of each network, as a number; kept for a term of leadership."""


class AddressAllocator:
    """Allocates addresses on top of a state; none is allocated twice."""

    def __init__(self, state: ClusterState, cursors: AddressCursors) -> None:
        self._state = state
        self._cursors = cursors
        # By network, the addresses known to be in use. `_is_held` also looks up tasks and nodes.
        self._held: dict[str, set[int]] = {}
        self._released: set[tuple[str, int]] = set()
        self._requested: dict[str, set[int]] = {}
        self._full: set[str] = set()  # so that thousands of waiting tasks cause one search
        self._users6: dict[str, dict[str, str]] = {}

    def allocate(self, network: Network, owner: str) -> str:
        """Allocate and return a free address of a network that has a subnet.

        Raises:
            NoFreeAddress: all are in use; the message names `owner` and a fix.
        """
        assert network.allocation is not None
        if network.id not in self._full:
            address = self.allocate_unused(network) or self._reclaim(network)
            if address:
                return address
            self._full.add(network.id)
        ip_range = ipaddress.IPv4Network(network.allocation.ip_range)
        size = ip_range.num_addresses
        raise NoFreeAddress(
            f"network {network.spec.name} has no free address for {owner}: all {size} of "
            f"{ip_range} are taken; remove some of its tasks or services, or use a network with a "
            "larger subnet"
        ).naming_no_others()

    def allocate_unused(self, network: Network) -> str:
        """Allocate an address that nobody holds or keeps; return "" if there is none."""
        assert network.allocation is not None
        held = self._held_of(network)
        requested = self._requested_in(network)
        ip_range = ipaddress.IPv4Network(network.allocation.ip_range)
        first = int(ip_range.network_address)
        size = ip_range.num_addresses
        last = self._cursors.get(network.id, 0)
        start = last + 1 - first if first <= last < first + size else 0
        for step in range(min(size, MAX_TRIES)):
            number = first + (start + step) % size
            if number in held or number in requested:
                continue
            address = str(ipaddress.IPv4Address(number))
            if self._state.services.count("lasting address", address_key(network.id, address)):
                continue
            is_free = not self._is_held(network, number)
            held.add(number)  # in either case, so that a full network is looked up only once
            if is_free:
                self._cursors[network.id] = number
                return address
        return ""

    def inherit(self, network: Network, address: str, service_id: str) -> bool:
        """Allocate a lasting address for the next task of its service, unless it has given way."""
        is_requested = _number(address) in self._requested_in(network)
        if is_requested or self.is_held_by_others(network, address, service_id):
            return False
        self._held_of(network).add(_number(address))
        return True

    def is_held_by_others(self, network: Network, address: str, service_id: str) -> bool:
        """Whether anything but the stored tasks of its service uses a lasting address."""
        holders = self._state.tasks.find("network", address_key(network.id, address))
        is_foreign = any(task.service_id != service_id for task in holders)
        return is_foreign or _number(address) in self._held_of(network)

    def reserve(self, network: Network, address: str, owner: str) -> str:
        """Allocate a requested address, and return it.

        Raises:
            InvalidArgument: the address is not in the network.
            FailedPrecondition: it is in use.
        """
        assert network.allocation is not None
        try:
            number = _number(address)
        except ValueError:
            number = 0
        if ipaddress.IPv4Address(number) not in ipaddress.IPv4Network(network.allocation.subnet):
            raise InvalidArgument(
                f"address {address} for {owner}: expected an IPv4 address in network "
                f"{network.spec.name}, {network.allocation.subnet}"
            )
        if self._is_held(network, number):
            raise FailedPrecondition(
                f"address {address} of network {network.spec.name} is taken: {owner} cannot have "
                "it; remove the task or service that has it, or request another address"
            ).naming_no_others()
        self._held_of(network).add(number)
        return address

    def reserve_ipv6(self, network: Network, address: str, service_id: str, owner: str) -> None:
        """Allocate a requested IPv6 address, which the tasks of one service may pass on.

        Raises:
            InvalidArgument: the address is not in the network.
            FailedPrecondition: it is in use.
        """
        if network.id not in self._users6:
            self._users6[network.id] = users_of(self._state, network)
        claim(self._users6[network.id], network, address, service_id, owner)

    def release(self, network: Network, address: str) -> None:
        """Release an address for a task that replaces its owner."""
        self._held_of(network).discard(_number(address))
        self._released.add((network.id, _number(address)))

    def counts(self, network: Network) -> tuple[int, int]:
        """Return how many addresses are in use, and how many `allocate` can still give."""
        assert network.allocation is not None
        taken = self._held_of(network) | self._requested_in(network)
        taken.update(_number(one.partition("/")[0]) for one in _indexed(self._state, network))
        ip_range = ipaddress.IPv4Network(network.allocation.ip_range)
        first = int(ip_range.network_address)
        size = ip_range.num_addresses
        return len(taken), size - sum(first <= number < first + size for number in taken)

    def _reclaim(self, network: Network) -> str:
        """Allocate a lasting address that no task holds, if possible one that no name has had."""
        assert network.allocation is not None
        ip_range = ipaddress.IPv4Network(network.allocation.ip_range)
        services = self._state.services.find("network", network.id)
        kept = (one for service in services for one in service.endpoint.lasting_addresses)
        for lasting in sorted(kept, key=lambda one: (one.is_named, bool(one.place))):
            number = _number(lasting.address)
            if lasting.network_id != network.id or ipaddress.IPv4Address(number) not in ip_range:
                continue
            if not self._is_held(network, number) and number not in self._requested_in(network):
                self._held_of(network).add(number)
                return lasting.address
        return ""

    def _requested_in(self, network: Network) -> set[int]:
        """Return the addresses that `allocate` must skip, as users have requested them.

        These are the fixed addresses of services, and the IPv4 addresses from which a requested
        IPv6 address would be computed.
        """
        known = self._requested.get(network.id)
        if known is None:
            services = self._state.services.find("network", network.id)
            named = (
                fixed_addresses(service.spec).get(network.spec.name, "") for service in services
            )
            known = {_number(address) for address in named if address}
            self._requested[network.id] = known
            known.update(map(_number, blocked_ipv4(self._state, network)))
        return known

    def _is_held(self, network: Network, number: int) -> bool:
        state = self._state
        address = str(ipaddress.IPv4Address(number))
        users = state.tasks.count("network", address_key(network.id, address))
        users += state.nodes.count("address", address) if network.spec.ingress else 0
        is_stored = users > 0 and (network.id, number) not in self._released
        return is_stored or number in self._held_of(network)

    def _held_of(self, network: Network) -> set[int]:
        held = self._held.get(network.id)
        if held is None:
            held = self._held[network.id] = set(_held(self._state, network))
        return held


def with_prefix_length(network: Network, address: str) -> str:
    """Return an address with the prefix length of the network's subnet."""
    assert network.allocation is not None
    return f"{address}/{ipaddress.IPv4Network(network.allocation.subnet).prefixlen}"


def _held(state: ClusterState, network: Network) -> Iterator[int]:
    """Yield the addresses of the network itself, of its services and of its plain containers."""
    assert network.allocation is not None
    subnet = ipaddress.IPv4Network(network.allocation.subnet)
    yield int(subnet.network_address)
    yield int(subnet.broadcast_address)
    yield _number(network.allocation.gateway)
    for config in network.spec.ipam.config if network.spec.ipam else ():
        for address in (config.auxiliary_addresses or {}).values():
            if ":" not in address:
                yield _number(address)
    for service in state.services.find("address", network.id):
        for virtual_ip in service.endpoint.virtual_ips:
            if virtual_ip.network_id == network.id:
                yield _number(virtual_ip.address.partition("/")[0])
    for attachment in state.attachments.find("network", network.id):
        yield _number(attachment.address.partition("/")[0])


def _indexed(state: ClusterState, network: Network) -> Iterator[str]:
    """Yield the addresses of tasks and nodes, which `_is_held` finds by the state's indexes."""
    for task in state.tasks.find("network", network.id):
        yield from (a.address for a in task.networks if a.network_id == network.id)
        if task.stay is not None:
            yield from (i.address for i in task.stay.virtual_ips if i.network_id == network.id)
    if network.spec.ingress:
        yield from (node.ingress_address for node in state.nodes if node.ingress_address)


@lru_cache(maxsize=_CACHED_ADDRESSES)
def _number(address: str) -> int:
    return int(ipaddress.IPv4Address(address))
