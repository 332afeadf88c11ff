"""Looks up the names and addresses of services and tasks, for `dns_server`.

A container can look up the names of all networks that it is in, and no others. If several
stacks have a name, of whatever kind, a task gets that of its own stack. Otherwise a name in the
network of the query takes precedence over one in its other networks.

A name leads to the serving tasks that have it. If there are none, it leads to the starting tasks
that the leader has marked for that (`cluster.dispatcher.compose_names`). The leader also says when
a task finds itself under its service's names. The name of any other task exists without an address,
and still belongs to its address in reverse lookups.
"""

import ipaddress
import socket
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import chain
from typing import Final

import msgspec
from msgspec.structs import replace

from cluster.model.networks import network_view
from cluster.network.names.dns_message import can_be_encoded

REVERSE_SUFFIX: Final = b".in-addr.arpa"
REVERSE6_SUFFIX: Final = b".ip6.arpa"
SEARCH_SUFFIX: Final = b"." + network_view.SEARCH_DOMAIN.encode()
_TASKS: Final = network_view.TASKS_PREFIX.encode()

_Names = Mapping[bytes, tuple[bytes, ...]]


class NameTables(msgspec.Struct, frozen=True, kw_only=True):
    """The names that some services and their tasks have in one network.

    A container's host name may be that of a service, so `primary` takes precedence over
    `of_containers`. `expected` has the names that their containers have whenever they run.
    """

    primary: _Names
    of_containers: _Names
    expected: frozenset[bytes]


class Zone(msgspec.Struct, frozen=True, kw_only=True):
    """The names of one network, in lower case, with packed addresses of both IP versions.

    `stacks` has the stacks of services with tasks on this node, by service ID, and `by_stack` the
    names of all services and tasks of these stacks.
    """

    view: network_view.NetworkView
    names: Mapping[bytes, tuple[bytes, ...]]
    stacks: Mapping[str, str]
    by_stack: Mapping[str, NameTables]
    reverse: Mapping[bytes, bytes]
    suffix: bytes
    names_of_services: Mapping[str, Sequence[bytes]]  # of those in `stacks`, without shared aliases
    with_one_replica: frozenset[str]  # IDs of services


class Client(msgspec.Struct, frozen=True):
    """A local container: its networks, that of the query first, and what it finds there.

    `names` are the tables of names in the order in which they are searched, each with the suffix of
    its network. With `has_resolvers` the container has its own resolvers for external names. With
    `is_mixed` its networks differ in their IP versions.
    """

    zones: tuple[Zone, ...]
    names: tuple[tuple[Mapping[bytes, tuple[bytes, ...]], bytes], ...]
    suffixes: tuple[bytes, ...]
    may_forward: bool
    has_resolvers: bool = False
    is_mixed: bool = False
    stack: str = ""


class Directory(msgspec.Struct, frozen=True, kw_only=True):
    """All zones by network ID, and the local containers by network ID and address there."""

    zones: Mapping[str, Zone] = {}
    clients: Mapping[tuple[str, str], Client] = {}
    own_index: int = 0
    serial: int = 0


class Lookup(msgspec.Struct, frozen=True, gc=False):
    """The result of a lookup.

    `addresses` is None for a name outside the cluster, which is forwarded if `may_forward`, unless
    the client has resolvers of its own for that (`has_own_resolvers`). It is empty for a name in a
    network that no task is serving.
    """

    addresses: tuple[bytes, ...] | None = None
    pointer: bytes = b""
    exists: bool = False
    may_forward: bool = False
    has_own_resolvers: bool = False


def build_directory(view: network_view.NodeView, before: Directory | None = None) -> Directory:
    """Return the directory of a view; zones of unchanged networks are reused."""
    zones: dict[str, Zone] = {}
    local: dict[str, list[tuple[str, network_view.TaskEndpoint]]] = {}
    is_same_node = before is not None and before.own_index == view.own_index
    for network in view.networks:
        known = before.zones.get(network.id) if before and is_same_node else None
        zones[network.id] = (
            known if known and known.view == network else _zone(network, view.own_index)
        )
        for task in network.tasks:
            if task.node_index == view.own_index:
                local.setdefault(task.task_id, []).append((network.id, task))
    clients = {}
    for members in local.values():  # one task, with its endpoint in each of its networks
        networks = {network_id for network_id, _ in members}
        own_names = {
            network_id: _own_names(zones[network_id], task) for network_id, task in members
        }
        for network_id, task in members:
            search_order = (network_id, *sorted(networks - {network_id}))
            stack = zones[network_id].stacks.get(task.service_id, "")
            for address in _addresses_of(task, zones[network_id].view):
                clients[network_id, address] = _client(
                    zones, search_order, own_names, stack, has_resolvers=task.has_resolvers
                )
    return Directory(zones=zones, clients=clients, own_index=view.own_index, serial=view.revision)


def look_up(directory: Directory, network_id: str, client: str, name: bytes) -> Lookup:
    """Look up a name in lower case without a trailing dot.

    The query came from the address `client` in a network. Names are such as "web", "tasks.web",
    "web.shop_default" or "5.1.0.10.in-addr.arpa"; all but the last may end with the search domain.
    """
    asking = directory.clients.get((network_id, client))
    if asking is None:
        asking = _client(directory.zones, (network_id,), {})
    is_searched = name.endswith(SEARCH_SUFFIX)
    if is_searched:
        name = name.removesuffix(SEARCH_SUFFIX)
    elif name.endswith((REVERSE_SUFFIX, REVERSE6_SUFFIX)):
        return _reverse(asking.zones, name, may_forward=asking.may_forward)
    has_suffix = name.endswith(asking.suffixes)
    for names, suffix in asking.names:
        addresses = names.get(name)
        if addresses is None and has_suffix and name.endswith(suffix):
            addresses = names.get(name.removesuffix(suffix))
        if addresses is not None:
            if asking.is_mixed:
                addresses = _with_other_version(asking, name, addresses)
            return Lookup(addresses, exists=True)
    # Names without a dot belong to the cluster and must not be looked up elsewhere.
    is_internal_name = is_searched or has_suffix or b"." not in name or name.startswith(_TASKS)
    if is_internal_name or not asking.may_forward:
        return Lookup()
    return Lookup(may_forward=True, has_own_resolvers=asking.has_resolvers)


def _addresses_of(
    task: network_view.TaskEndpoint, network: network_view.NetworkView
) -> tuple[str, ...]:
    if network.ipv6 is None:
        return (task.address,)
    return task.address, task.address6 or network.ipv6.address_of(task.address)


def _with_other_version(asking: Client, name: bytes, found: tuple[bytes, ...]) -> tuple[bytes, ...]:
    """Return `found`, and addresses of the missing IP version from the client's other networks.

    Only addresses of the same services or tasks as in `found` are added.
    """

    def owner(address: bytes) -> bytes:
        zone = next(zone for zone in asking.zones if address in zone.reverse)
        return zone.reverse[address].removesuffix(zone.suffix)

    owners = set(map(owner, found))
    for names, _ in asking.names:
        sizes = set(map(len, found))
        found += tuple(a for a in names.get(name, ()) if len(a) not in sizes and owner(a) in owners)
    return found


def _client(
    zones: Mapping[str, Zone],
    networks: tuple[str, ...],
    own_names: Mapping[str, _Names],
    stack: str = "",
    *,
    has_resolvers: bool = False,
) -> Client:
    known = tuple(zones[network_id] for network_id in networks if network_id in zones)
    own = ((own_names[zone.view.id], zone.suffix) for zone in known if own_names.get(zone.view.id))
    of_stack = _names_of_stack(known, stack)
    return Client(
        known,
        names=(*own, *of_stack, *((zone.names, zone.suffix) for zone in known)),
        suffixes=tuple(zone.suffix for zone in known),
        may_forward=any(not zone.view.is_internal for zone in known),
        has_resolvers=has_resolvers,
        is_mixed=len({(zone.view.has_ipv4, zone.view.ipv6 is None) for zone in known}) > 1,
        stack=stack,
    )


def _names_of_stack(zones: Sequence[Zone], stack: str) -> Iterator[tuple[_Names, bytes]]:
    """Yield the tables of a stack's names in the order of the search, each with its suffix.

    While one of its containers is away, a namesake in another stack must not stand in for it.
    """
    own = [(zone.by_stack[stack], zone.suffix) for zone in zones if stack in zone.by_stack]
    yield from ((tables.primary, suffix) for tables, suffix in own)
    yield from ((tables.of_containers, suffix) for tables, suffix in own)
    for tables, suffix in own:
        absent = tables.expected.difference(tables.of_containers)
        taken = [name for name in absent if any(name in zone.names for zone in zones)]
        if taken:
            yield dict.fromkeys(taken, ()), suffix


def _own_names(zone: Zone, task: network_view.TaskEndpoint) -> _Names:
    """Return the names in a network that lead to a task itself, when it is the one to ask."""
    if task.finds_itself == "never":
        return {}
    names = [name.lower().encode() for name in task.hostnames]
    if task.finds_itself == "always" or task.service_id in zone.with_one_replica:
        names += zone.names_of_services.get(task.service_id, ())
    addresses = map(_packed, _addresses_of(task, zone.view))
    return dict.fromkeys(names, tuple(one for one in addresses if one in zone.reverse))


def _zone(network: network_view.NetworkView, own_index: int) -> Zone:
    suffix = b"." + network.name.lower().encode()
    reverse: dict[bytes, bytes] = {}
    for family in network_view.by_family(network):
        for service in family.services:
            addresses = filter(None, (service.vip, *service.named_addresses))
            reverse |= dict.fromkeys(map(_packed, addresses), service.name.encode() + suffix)
        reverse |= {_packed(task.address): task.name.encode() + suffix for task in family.tasks}
    local = {task.service_id for task in network.tasks if task.node_index == own_index}
    stacks: dict[str, str] = {
        s.service_id: s.stack for s in network.services if s.service_id in local
    }
    tables = _name_tables(network)
    parts = _parts_of_stacks(network, set(stacks.values()) - {""})
    by_stack = {
        stack: tables if part == network else _name_tables(part) for stack, part in parts.items()
    }
    return Zone(
        view=network,
        names={**tables.of_containers, **tables.primary},
        stacks=stacks,
        by_stack=by_stack,
        reverse=reverse,
        suffix=suffix,
        names_of_services=_unshared_names(network, stacks),
        with_one_replica=_with_one_replica(network),
    )


def _parts_of_stacks(
    network: network_view.NetworkView, stacks: Iterable[str]
) -> dict[str, network_view.NetworkView]:
    """Return for each stack the network with only its services and tasks."""
    stack_by_id = {service.service_id: service.stack for service in network.services}
    services = defaultdict(list)
    for service in network.services:
        services[stack_by_id[service.service_id]].append(service)
    tasks = defaultdict(list)
    for task in network.tasks:
        tasks[stack_by_id.get(task.service_id, "")].append(task)
    return {
        stack: replace(network, services=tuple(services[stack]), tasks=tuple(tasks[stack]))
        for stack in stacks
    }


def _name_tables(network: network_view.NetworkView) -> NameTables:
    families = network_view.by_family(network)
    endpoints = [(task, _packed(task.address)) for one in families for task in one.tasks]
    names = _names_of_tasks(endpoints, lambda task: (task.name, *task.aliases))
    hostnames = _names_of_tasks(endpoints, lambda task: task.hostnames)
    serving: dict[str, list[bytes]] = {}
    for family in families:
        for service_id, backends in network_view.backends_in(family).items():
            serving.setdefault(service_id, []).extend(map(_packed, backends))
    for service in chain.from_iterable(one.services for one in families):
        tasks = tuple(sorted(serving.get(service.service_id, ()))) if service.service_id else ()
        addresses = (_packed(service.address or service.vip),) if service.vip else tasks
        for name in (service.name, *service.aliases):
            key = name.lower().encode()
            _add(names, key, addresses)
            _add(names, _TASKS + key, tasks)
    expected = (name for s in network.services for name in (s.hostname, *s.container_names))
    return NameTables(
        primary=names,
        of_containers=hostnames | _container_names(families),
        expected=frozenset(name.lower().encode() for name in expected if name),
    )


def _container_names(
    families: Iterable[network_view.NetworkView],
) -> dict[bytes, tuple[bytes, ...]]:
    names: dict[bytes, tuple[bytes, ...]] = {}
    for service in chain.from_iterable(family.services for family in families):
        for name in service.container_names if service.vip else ():
            _add(names, name.lower().encode(), (_packed(service.address or service.vip),))
    return names


def _names_of_tasks(
    endpoints: Iterable[tuple[network_view.TaskEndpoint, bytes]],
    names_of: Callable[[network_view.TaskEndpoint], Iterable[str]],
) -> dict[bytes, tuple[bytes, ...]]:
    """Return for each name the serving tasks that have it, or else those that are named early."""
    serving: dict[bytes, list[bytes]] = {}
    starting: dict[bytes, list[bytes]] = {}
    for task, address in endpoints:
        for name in names_of(task):
            key = name.lower().encode()
            serving.setdefault(key, [])
            if task.state == "serving":
                serving[key].append(address)
            elif task.is_named_early:
                starting.setdefault(key, []).append(address)
    return {key: tuple(found or starting.get(key, ())) for key, found in serving.items()}


def _unshared_names(
    network: network_view.NetworkView, stacks: Mapping[str, str]
) -> dict[str, list[bytes]]:
    """Return the names of the services in `stacks` that no other service of their stack has."""
    owners: dict[tuple[str, str], set[str]] = {}
    for service in network.services:
        for name in (service.name, *service.aliases):
            owners.setdefault((service.stack, name.lower()), set()).add(service.service_id)
    names: dict[str, list[bytes]] = {}
    for (_, name), (service_id, *others) in owners.items():
        if service_id in stacks and not others:
            names.setdefault(service_id, []).append(name.encode())
    return names


def _with_one_replica(network: network_view.NetworkView) -> frozenset[str]:
    """Return the IDs of the services whose tasks are all in one slot, as during an update."""
    replicas = {(task.service_id, task.name.removesuffix(task.task_id)) for task in network.tasks}
    counts = Counter(service_id for service_id, _ in replicas)
    return frozenset(service_id for service_id, count in counts.items() if count == 1)


def _packed(address: str) -> bytes:
    return socket.inet_pton(socket.AF_INET6 if ":" in address else socket.AF_INET, address)


def _add(names: dict[bytes, tuple[bytes, ...]], name: bytes, addresses: tuple[bytes, ...]) -> None:
    """Add addresses to a name: an alias that services share resolves to all of them."""
    names[name] = tuple(sorted({*names.get(name, ()), *addresses}))


def _reverse(zones: tuple[Zone, ...], name: bytes, *, may_forward: bool) -> Lookup:
    address = _reversed_address(name)
    if address is None:
        return Lookup(may_forward=may_forward)
    for zone in zones:
        whole = zone.reverse.get(address.packed, b"")
        # both names resolve to the address
        for pointer in (whole, whole.removesuffix(zone.suffix)):
            if can_be_encoded(pointer):
                return Lookup((), pointer=pointer, exists=True)
    subnets = [zone.view.subnet for zone in zones]
    subnets += [zone.view.ipv6.subnet for zone in zones if zone.view.ipv6 is not None]
    is_internal_name = any(address in ipaddress.ip_network(subnet) for subnet in subnets)
    return Lookup(may_forward=may_forward and not is_internal_name)


def _reversed_address(name: bytes) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    parts = name.split(b".")[-3::-1]  # reversed, and without "in-addr.arpa" or "ip6.arpa"
    try:
        if name.endswith(REVERSE_SUFFIX):
            return ipaddress.IPv4Address(b".".join(parts).decode())
        if all(len(part) == 1 for part in parts):
            return ipaddress.IPv6Address(bytes.fromhex(b"".join(parts).decode()))
    except ValueError:
        pass
    return None
