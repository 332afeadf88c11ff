"""Finds the ports that the old server protects in a way that would not hold in the cluster.

The owner's rules in DOCKER-USER and the engine's default address exist on one server, whereas a
port without an address opens on every node, also on those that are added later. `server_ports`
reads them, and `obstacles` asks for the findings. These follow the first packet of a client through
the rules, once as Docker forwards it and once as a node does.
"""

import ipaddress
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.network.device_names import (
    DISGUISED_ADDRESS,
    ENGINE_BRIDGE,
    GATEWAY_BRIDGE,
    UPLINK_HOST,
)
from cluster.network.firewall.firewall_rules import (
    ACCEPT,
    DROP,
    BaseChain,
    Packet,
    first_packet,
    iptables_chains,
    verdicts,
)
from stack.compose.types import Port, Service
from stack.engine_api.losses import Loss
from stack.engine_api.port_limits import ADDRESS_OPTION
from stack.engine_api.proxy import HTTP_PORT, HTTPS_PORT
from stack.engine_api.user_chain import USER_CHAIN
from stack.engine_api.wording import name_some
from stack.features.migrate.facts import Binding, Facts, PortProtection
from stack.features.migrate.open_databases import cut_off_clients

_OF_THE_CLIENT: Final = frozenset({"saddr", "conduct"})
"""The fields of a packet by which bans and limits tell one client from another."""

_MAX_NAMED_PORTS: Final = 5
_MAX_PRIVATE_CLIENTS: Final = 20
"""So many private networks of the rules are tried as clients; a list of bans can have thousands."""

_LIMIT: Final = (
    "list its clients in x-allow at the port (['0.0.0.0/0', '::/0'] is everybody), or give it the"
    " address 127.0.0.1 and run 'docker compose up -d'"
)


class _Way(NamedTuple):
    """The first packet of a client of a port, as the owner's `rules` see it before and after."""

    rules: BaseChain
    under_compose: Packet
    in_cluster: Packet


def port_obstacles(facts: Facts) -> Iterator[str]:
    """Yield the ports that would open, and the open ones that a rule would close."""
    chains = _user_chains(facts.protection)
    for service in facts.services:
        found: dict[str, dict[str, None]] = {}  # the ports that have each problem, in their order
        for port, binding in _published(facts, service):
            ways = list(_ways(facts.protection, chains, binding))
            if problem := _problem(port, binding, ways):
                found.setdefault(problem, {})[f"{binding.published}/{binding.protocol}"] = None
        for problem, ports in found.items():
            yield f"port {name_some(list(ports), _MAX_NAMED_PORTS)} of {service.name} {problem}"


def closing_ports(facts: Facts) -> Iterator[Loss]:
    """Yield the ports of databases that are open on the server, and that a cluster closes."""
    chains = _user_chains(facts.protection)
    for service in facts.services:
        open_ports = []
        for port, binding in _published(facts, service):
            ways = list(_ways(facts.protection, chains, binding))
            # A port with a problem is an obstacle anyway, which a choice removes too.
            if _is_on_all_addresses(binding.address) and not _problem(port, binding, ways):
                open_ports.append(port)
        yield from cut_off_clients(service, open_ports)


def port_cautions(facts: Facts) -> Iterator[str]:
    """Yield a warning for each service whose public ports have bans or limits on this server."""
    chains = _user_chains(facts.protection)
    for service in facts.services:
        rules: set[str] = set()
        for port, binding in _published(facts, service):
            if port.allow or not _is_on_all_addresses(binding.address):
                continue
            for way in _ways(facts.protection, chains, binding):
                packet = way.under_compose
                of_anybody = {key: packet[key] for key in packet.keys() - _OF_THE_CLIENT}
                if not _closing(way.rules, packet, binding):
                    rules.update(_dropping(way.rules, of_anybody))
        if rules:
            yield (
                f"rules in {USER_CHAIN} turn some clients of {service.name} away, such as"
                f" '{min(rules)}': other nodes need their own"
            )


def _problem(port: Port, binding: Binding, ways: Sequence[_Way]) -> str:
    """Return why the cluster would treat a port's clients otherwise, with the way out; or ""."""
    is_everywhere = _is_on_all_addresses(port.host_ip)
    if is_everywhere and not port.allow and not _is_on_all_addresses(binding.address):
        return (
            f"would open on all addresses, as only a setting of Docker, such as ip in daemon.json,"
            f" limits it to {binding.address}: add x-allow to the port, or give it that address and"
            " run 'docker compose up -d'"
        )
    for way in ways:
        rule = "" if port.allow else _closing(way.rules, way.under_compose, binding)
        if rule and is_everywhere:
            return f"would open on other nodes, as only this server has the rule '{rule}': {_LIMIT}"
        if rule and _is_let_in(way.rules, way.in_cluster, like=way.under_compose):
            return f"would open, as the rule '{rule}' would no longer match: {_LIMIT}"
    for way in ways:
        is_open = ACCEPT in verdicts(way.rules, way.under_compose)
        if is_open and ACCEPT not in verdicts(way.rules, way.in_cluster):
            return (
                f"would be closed by the rule '{_dropping(way.rules, way.in_cluster)[0]}': let it"
                " in by its number, as the container's address and bridge change"
            )
    return ""


def _closing(rules: BaseChain, packet: Packet, binding: Binding) -> str:
    """Return a rule that keeps the public or a private network from a port, "" if none does.

    Bans of some addresses and limits of the rate do not make a port private. Public web servers
    often drop private networks too, as forged sources.
    """
    is_of_web = binding.published in {HTTP_PORT, HTTPS_PORT}
    clients = [packet] if is_of_web else _clients(rules, packet)
    found = (rule for client in clients for rule in _dropping(rules, client))
    return next(found, "")


def _is_let_in(rules: BaseChain, packet: Packet, *, like: Packet) -> bool:
    """Whether some client may pass with `packet` whom the rules treat otherwise with `like`."""
    for client, before in zip(_clients(rules, packet), _clients(rules, like), strict=True):
        ends = verdicts(rules, client)
        if ACCEPT in ends and _dropping(rules, before) and ends != verdicts(rules, before):
            return True
    return False


def _clients(rules: BaseChain, packet: Packet) -> Iterator[Packet]:
    """Yield the packet of the public, and one from each private network that a rule drops."""
    yield packet
    dropping = (rule for chain in rules.chains.values() for rule in chain if rule.action == DROP)
    conditions = (condition for rule in dropping for condition in rule.conditions)
    sources = (value for one in conditions if one.field == "saddr" for value in one.values)
    networks = (one for one in sources if not isinstance(one, str | range))
    private = [one for one in networks if one.is_private and one.num_addresses > 1]
    for network in private[:_MAX_PRIVATE_CLIENTS]:
        yield {**packet, "saddr": (network[1],)}


def _dropping(rules: BaseChain, packet: Packet) -> list[str]:
    """Return the rules that may drop a packet."""
    return sorted(one.removeprefix(f"{DROP} ") for one in verdicts(rules, packet) - {ACCEPT})


def _user_chains(protection: PortProtection) -> dict[int, BaseChain]:
    """Return DOCKER-USER by IP version, with verdicts that name the rule which drops."""
    found = {}
    for version, listing in protection.listings.items():
        base = next(iptables_chains(listing))
        chains = {
            name: [one._replace(target=one.text) if one.action == DROP else one for one in rules]
            for name, rules in base.chains.items()
        }
        found[version] = base._replace(name=USER_CHAIN, policy=ACCEPT, chains=chains)
    return found


def _published(facts: Facts, service: Service) -> Iterator[tuple[Port, Binding]]:
    """Yield each port that the engine has published, with its entry in the compose files."""
    networks = (facts.compose.networks[one.name] for one in service.networks)
    declared = {(one.driver_opts or {}).get(ADDRESS_OPTION) for one in networks}
    for container in facts.containers_of(service.name):
        for binding in facts.protection.bindings.get(container.id, ()):
            for port in service.ports:
                numbers = range(port.published, max(port.published, port.published_end) + 1)
                has_number = not port.published or binding.published in numbers
                has_address = _is_on_all_addresses(port.host_ip) or port.host_ip == binding.address
                is_same = (port.target, port.protocol) == (binding.target, binding.protocol)
                if is_same and has_number and has_address:
                    address = binding.address if binding.address in declared else port.host_ip
                    yield replace(port, host_ip=address), binding


def _ways(
    protection: PortProtection, chains: Mapping[int, BaseChain], binding: Binding
) -> Iterator[_Way]:
    """Yield the ways to a port, from each device of the server to its container."""
    bound = ipaddress.ip_address(binding.address)
    if bound.version not in chains:
        return
    devices = protection.devices
    bridges = {
        ipaddress.ip_address(address): devices.get(gateway, GATEWAY_BRIDGE)
        for address, gateway in binding.gateways.items()
        if ipaddress.ip_address(address).version == bound.version
    }
    for text, device in devices.items():
        own = ipaddress.ip_address(text)
        is_bridge = ENGINE_BRIDGE.fullmatch(device) or device in bridges.values()
        is_bound = bound.is_unspecified or own == bound
        if is_bridge or not is_bound or own.version != bound.version:
            continue
        arriving = first_packet(binding.protocol, binding.published, device, text)
        forwarded = {
            **arriving,
            "dport": (binding.target,),
            "type": ("unicast",),
            "state": ("new", "dnat"),
        }
        in_cluster: Packet = {**arriving, "oif": ("",)}  # the relay takes IPv6 clients on the host
        if own.version == 4:
            disguised = ipaddress.ip_address(DISGUISED_ADDRESS)
            in_cluster = {**forwarded, "daddr": (disguised,), "oif": (UPLINK_HOST,)}
        for address, bridge in bridges.items():
            under_compose = {**forwarded, "daddr": (address,), "oif": (bridge,)}
            yield _Way(chains[bound.version], under_compose, in_cluster)


def _is_on_all_addresses(address: str) -> bool:
    """Whether an address limits nothing; many files say 0.0.0.0 although a rule closes the port."""
    return not address or ipaddress.ip_address(address).is_unspecified
