"""Allocates the subnet, gateway and VNI of networks.

A network without a subnet in its spec gets the first free subnet from the cluster's address pools.
A subnet is free if it overlaps no other network and contains no node's address: tasks must reach
nodes, and nodes each other. It also avoids the routes of the nodes' hosts while there is room,
because a network hides all other users of its addresses from its containers.
"""

import functools
import ipaddress
import zlib
from collections.abc import Iterable, Iterator
from typing import Final

from msgspec.structs import replace

from cluster.errors import FailedPrecondition, InvalidArgument
from cluster.model.cluster import DEFAULT_ADDRESS_POOL, DEFAULT_SUBNET_SIZE
from cluster.model.networks.encryption import ENCRYPTED_VNI, encrypts_all, vxlan_id
from cluster.model.networks.ipv6 import VNIS, ipv6_config, ipv6_subnet
from cluster.model.networks.network import ENCRYPTION_OPTION, IpamConfig, Network, NetworkAllocation
from cluster.model.networks.network_view import DEFAULT_DATA_PORT
from cluster.model.spec_struct import ObjectStruct
from cluster.rules.networks import MAX_PREFIX_LENGTH
from cluster.store.state import ClusterState

FIRST_VNI: Final = 0x100000
"""Docker Swarm starts at 4096 and reaches this only after a million networks."""

LAST_VNI: Final = 0xFFFFFF

INGRESS_SUBNET: Final = "10.255.0.0/16"
"""The subnet of the ingress network with the default address pool."""

_PREFERRED_RANGES: Final = ("10.199.0.0/16", "10.192.0.0/10")
"""These parts of the default pool are used first. Providers count their private networks from
10.0.0.0, and a host may reach those through its default route, so that no route names them."""

_SPARE_POOL: Final = "172.16.0.0/16"
"""Follows the default pool, which a route may cover. The engine's bridges begin at 172.17.0.0."""

_MIN_DATA_PORT: Final = 1024
_MAX_DATA_PORT: Final = 49151

_CACHED_SUBNETS: Final = 4096  # each new network is compared with all others


def allocated(state: ClusterState, network: Network, routes: Iterable[str] = ()) -> Network:
    """Return the network with VNI, subnet and gateway; the VNI says whether it is encrypted.

    `routes` are avoided in addition to those that nodes have reported.

    Raises:
        FailedPrecondition: the subnet of its spec overlaps another network, or no subnet is free.
    """
    if network.allocation is not None:
        return network
    config = _config_of(network)
    taken = _taken(state, network)
    _check_ipv6_subnet(network, taken)
    if config.subnet:
        subnet = _own_subnet(config.subnet, taken)
    else:
        subnet = _free_subnet(
            state,
            (other.allocation.subnet for other, _ in taken if other.allocation is not None),
            routes_to_avoid(state, routes),
            is_ingress=network.spec.ingress,
        )
        subnet = ipaddress.IPv4Network(
            (subnet[0], max(subnet.prefixlen, _shortest_prefix(network)))
        )
    ip_range = ipaddress.IPv4Network(config.ip_range, strict=False) if config.ip_range else subnet
    network, flag = _with_encryption(state, network)
    vni = _free_vni(network, (other for other, _ in taken))
    allocation = NetworkAllocation(
        vni=vni | flag,
        subnet=str(subnet),
        gateway=config.gateway or _gateway(subnet, is_ingress=network.spec.ingress),
        ip_range=str(ip_range),
    )
    return replace(network, allocation=allocation)


def restored(state: ClusterState, network: Network) -> Network:
    """Return a removed network for its re-creation, with its former allocation.

    If another network has its VNI or subnet by now it gets new ones, unless its spec names the
    subnet. The network is encrypted if it was before, or if a new network would be.

    Raises:
        FailedPrecondition: the subnet of its spec overlaps another network, or no subnet is free.
    """
    former = network.allocation
    if former is None:
        return network
    taken = _taken(state, network)
    _check_ipv6_subnet(network, taken)
    subnet = ipaddress.IPv4Network(former.subnet)
    owner = next((other for other, part in taken if part.overlaps(subnet)), None)
    if _config_of(network).subnet:
        if owner is not None:
            raise FailedPrecondition.conflict(
                "network",
                f"network {network.spec.name} cannot be recreated: its subnet {subnet} overlaps",
                f"that of network {owner.spec.name}: remove that network, or deploy with another "
                "subnet",
            )
    elif (
        owner is not None
        or any(address in subnet for address in _node_addresses(state))
        or any(map(subnet.overlaps, routes_to_avoid(state).values()))
    ):
        return allocated(state, replace(network, allocation=None))
    vni = vxlan_id(former.vni)
    if any(other.allocation and vxlan_id(other.allocation.vni) == vni for other, _ in taken):
        vni = _free_vni(network, (other for other, _ in taken))
    network, flag = _with_encryption(state, network)
    return replace(network, allocation=replace(former, vni=vni | flag | former.vni & ENCRYPTED_VNI))


def routes_to_avoid(
    state: ClusterState, further: Iterable[str] = ()
) -> dict[str, ipaddress.IPv4Network]:
    """Return the routes of all nodes and the `further` ones, by their texts.

    A route around a pool that the user has chosen is left out: that choice declares the pool free.
    """
    chosen = [_subnet(pool) for pool in _pools(state)[0] if pool != DEFAULT_ADDRESS_POOL]
    found = {}
    for text in sorted({*further, *(route for node in state.nodes for route in node.routes)}):
        try:
            route = _subnet(text)
        except ValueError:  # a node can report any text
            continue
        if not any(pool != route and pool.subnet_of(route) for pool in chosen):
            found[text] = route
    return found


class AddressPools(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The pools from which networks get subnets, and the UDP port between nodes."""

    pools: tuple[str, ...] = ()
    subnet_size: int = DEFAULT_SUBNET_SIZE
    data_port: int = DEFAULT_DATA_PORT


def address_pools(pools: tuple[str, ...], subnet_size: int, data_port: int) -> AddressPools:
    """Return the settings of a new cluster; a number of 0 selects its default.

    Without `pools` the default pool is used. As in Docker Swarm, it is listed among the cluster's
    pools only if no subnet size is given either.

    Raises:
        InvalidArgument: a pool is not an IPv4 network or overlaps another one, or a number is out
            of range.
    """
    size = subnet_size or DEFAULT_SUBNET_SIZE
    if not 1 <= size <= MAX_PREFIX_LENGTH:
        raise InvalidArgument(f"SubnetSize: {size} is not between 1 and {MAX_PREFIX_LENGTH}")
    port = data_port or DEFAULT_DATA_PORT
    if not _MIN_DATA_PORT <= port <= _MAX_DATA_PORT:
        raise InvalidArgument(
            f"DataPathPort: {port} is not between {_MIN_DATA_PORT} and {_MAX_DATA_PORT}"
        )
    networks: list[ipaddress.IPv4Network] = []
    for text in pools:
        try:
            pool = ipaddress.IPv4Network(text, strict=False)
        except ValueError as error:
            raise InvalidArgument(f"DefaultAddrPool: {text!r}: {error}") from None
        if pool.prefixlen > size:
            raise InvalidArgument(f"DefaultAddrPool: {pool} is smaller than one subnet, a /{size}")
        if any(pool.overlaps(other) for other in networks):
            raise InvalidArgument(f"DefaultAddrPool: {pool} overlaps another pool")
        networks.append(pool)
    texts = tuple(map(str, networks)) or (() if subnet_size else (DEFAULT_ADDRESS_POOL,))
    return AddressPools(pools=texts, subnet_size=size, data_port=port)


def _with_encryption(state: ClusterState, network: Network) -> tuple[Network, int]:
    """Return the network and the flag that marks its VNI as encrypted, 0 if it is not.

    If the cluster encrypts all networks, the returned network has the option for encryption.
    """
    options = network.spec.options or {}
    if state.cluster is not None and encrypts_all(state.cluster.spec.labels):
        options = {ENCRYPTION_OPTION: "", **options}
        network = replace(network, spec=replace(network.spec, options=options))
    return network, ENCRYPTED_VNI if ENCRYPTION_OPTION in options else 0


def _config_of(network: Network) -> IpamConfig:
    configs = network.spec.ipam.config if network.spec.ipam else ()
    for config in configs:
        if ":" not in config.subnet:
            return config
    return IpamConfig()


def _taken(state: ClusterState, network: Network) -> list[tuple[Network, ipaddress.IPv4Network]]:
    """Return all other networks with their subnets."""
    return [
        (other, _subnet(other.allocation.subnet))
        for other in state.networks
        if other.allocation is not None and other.id != network.id
    ]


@functools.lru_cache(maxsize=_CACHED_SUBNETS)
def _subnet(text: str) -> ipaddress.IPv4Network:
    return ipaddress.IPv4Network(text)


def _own_subnet(
    text: str, taken: Iterable[tuple[Network, ipaddress.IPv4Network]]
) -> ipaddress.IPv4Network:
    subnet = ipaddress.IPv4Network(text, strict=False)
    for other, part in taken:
        if part.overlaps(subnet):
            raise _overlap(str(subnet), other, str(part))
    return subnet


def _overlap(subnet: str, other: Network, other_subnet: str) -> FailedPrecondition:
    """Return the error for a requested subnet that overlaps one of another network."""
    return FailedPrecondition.conflict(
        "network",
        f"IPAM.Config: subnet {subnet} overlaps",
        f"{other_subnet} of network {other.spec.name}: choose another, or leave it out",
    ).at("IPAM.Config")


def _wants_ipv6(network: Network) -> bool:
    return network.spec.enable_ipv6 and not network.spec.ingress


def _check_ipv6_subnet(
    network: Network, taken: Iterable[tuple[Network, ipaddress.IPv4Network]]
) -> None:
    text = ipv6_config(network.spec).subnet
    for other, _ in taken if text and _wants_ipv6(network) else ():
        subnet = ipaddress.IPv6Network(text, strict=False)
        part = ipv6_subnet(other)
        if part is not None and subnet.overlaps(ipaddress.IPv6Network(part.subnet)):
            raise _overlap(str(subnet), other, part.subnet)


def _shortest_prefix(network: Network) -> int:
    """Return the prefix length of the largest IPv4 subnet that the IPv6 range has room for."""
    config = ipv6_config(network.spec)
    if not config.subnet or not _wants_ipv6(network):
        return 0
    ipv6_range = ipaddress.IPv6Network(config.ip_range or config.subnet, strict=False)
    host_bits = ipaddress.IPV6LENGTH - ipv6_range.prefixlen
    return ipaddress.IPV4LENGTH - host_bits


def _free_subnet(
    state: ClusterState, taken: Iterable[str], routes: Iterable[str], *, is_ingress: bool
) -> ipaddress.IPv4Network:
    nodes = (int(address) for address in _node_addresses(state) if address.version == 4)
    used = [*map(_first_and_last, taken), *((address, address) for address in nodes)]
    places = list(_places(state, is_ingress=is_ingress))
    # Routes never make a deployment fail; the doctor names the overlap.
    for busy in ([*used, *map(_first_and_last, routes)], used):
        subnet = _first_gap(places, sorted(busy))
        if subnet is not None:
            return subnet
    pools, size = _pools(state)
    raise FailedPrecondition(
        "could not find an available, non-overlapping IPv4 address pool: every /"
        f"{size} of {', '.join(pools)} is taken; remove networks that are not used, or give the "
        "network a subnet"
    ).naming_no_others()


def _first_gap(
    places: Iterable[tuple[ipaddress.IPv4Network, int]], busy: list[tuple[int, int]]
) -> ipaddress.IPv4Network | None:
    """Return the first subnet of `_places` outside the sorted ranges of addresses in `busy`."""
    for pool, size in places:
        length = 1 << (pool.max_prefixlen - size)
        first, end_of_pool = _first_and_last(str(pool))
        for begin, end in busy:
            if begin >= first + length:
                break  # and all others begin later
            if end >= first:
                first = (end // length + 1) * length
        if first < end_of_pool:
            return ipaddress.IPv4Network((first, size))
    return None


@functools.lru_cache(maxsize=_CACHED_SUBNETS)
def _first_and_last(text: str) -> tuple[int, int]:
    subnet = _subnet(text)
    return int(subnet.network_address), int(subnet.broadcast_address)


def _node_addresses(
    state: ClusterState,
) -> list[ipaddress.IPv4Address | ipaddress.IPv6Address]:
    addresses = {addr for node in state.nodes for addr in (node.status.addr, node.address) if addr}
    return [ipaddress.ip_address(addr) for addr in addresses]


def _places(
    state: ClusterState, *, is_ingress: bool
) -> Iterator[tuple[ipaddress.IPv4Network, int]]:
    """Yield where to look for a subnet, each with the subnet's prefix length."""
    pools, size = _pools(state)
    if is_ingress and pools == (DEFAULT_ADDRESS_POOL,):
        ingress = ipaddress.IPv4Network(INGRESS_SUBNET)
        yield ingress, ingress.prefixlen
    if pools == (DEFAULT_ADDRESS_POOL,):
        preferred = (text for text in _PREFERRED_RANGES if _subnet(text).prefixlen <= size)
        pools = (*preferred, DEFAULT_ADDRESS_POOL, _SPARE_POOL)
    for text in pools:
        pool = ipaddress.IPv4Network(text, strict=False)
        yield pool, max(size, pool.prefixlen)


def _pools(state: ClusterState) -> tuple[tuple[str, ...], int]:
    cluster = state.cluster
    if cluster is None:
        return (DEFAULT_ADDRESS_POOL,), DEFAULT_SUBNET_SIZE
    return cluster.address_pools or (DEFAULT_ADDRESS_POOL,), cluster.subnet_size


def _gateway(subnet: ipaddress.IPv4Network, *, is_ingress: bool) -> str:
    """Return the first address; in the ingress network the last, as nodes have the first ones."""
    return str(subnet.broadcast_address - 1 if is_ingress else subnet.network_address + 1)


def _free_vni(new: Network, networks: Iterable[Network]) -> int:
    """Return the first free VNI from a start that depends on the network's ID.

    Nodes may still have the device of a network that was just removed, and cannot have two with one
    VNI. So a VNI must not be reused soon.
    """
    taken = {vxlan_id(one.allocation.vni) for one in networks if one.allocation is not None}
    vnis = VNIS if _wants_ipv6(new) else range(FIRST_VNI, LAST_VNI + 1)
    start = zlib.crc32(new.id.encode())
    in_turn = (vnis[(start + step) % len(vnis)] for step in range(len(vnis)))
    return next(vni for vni in in_turn if vni not in taken)
