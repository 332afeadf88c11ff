"""Finds published ports that outside clients reach although the host's firewall closes them.

Firewalls such as ufw and firewalld guard what is delivered to the host. A connection to a published
port is translated and forwarded, and never meets those rules. `cluster.network.netd_process` runs
this check for `stack cluster doctor`, and before a new port is published. It only reads, and sends
no packet.
"""

import ipaddress
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, suppress
from typing import Final

from cluster.model.messages.diagnosis import BypassedFirewall, DiagnosisOrder, OpenPort
from cluster.model.networks.address_family import family_of
from cluster.network.device_names import (
    DISGUISED_ADDRESS,
    TABLE,
    UPLINK_HOST,
    UPLINK_INSIDE_ADDRESS,
)
from cluster.network.firewall.firewall_rules import (
    DNAT,
    DROP,
    BaseChain,
    Packet,
    first_packet,
    iptables_chains,
    nftables_chains,
    verdicts,
)
from cluster.network.firewall.host_firewall import saved_rules
from cluster.network.kernel.netlink import Netlink
from cluster.network.kernel.nftables import Nftables, tables_at_input

FAR_AWAY: Final = {"IPv4": "198.51.100.1", "IPv6": "2001:db8::1"}
"""Addresses for documentation, to which only a host's default route leads."""

ALL_OF: Final = {"IPv4": "0.0.0.0", "IPv6": "::"}  # noqa: S104 - what a service may say


def bypassed_firewalls(
    order: DiagnosisOrder, disguised: Mapping[str, int] | None = None
) -> tuple[BypassedFirewall, ...]:
    """Compare the ports of an order with the firewall in the namespace of the calling thread.

    `disguised` has the ports that the firewall sees in place of published ones, such as "80/tcp".
    """
    if not order.ports:
        return ()
    with closing(Netlink()) as host, closing(Nftables()) as rules:
        devices = host.devices_by_address()
        ruleset = rules.ruleset()
        sources = {family: host.source_address_to(one) for family, one in FAR_AWAY.items()}
    found: list[BypassedFirewall] = []
    for family, source in sources.items():
        # Outside clients arrive at the device of the default route. Without such a route, take the
        # device at which other nodes arrive.
        device = devices.get(source) or devices.get(order.own_address, "")
        own = [one for one, at in devices.items() if at == device and family_of(one) == family]
        own = [one for one in own if not ipaddress.ip_address(one).is_link_local]
        chains = [*iptables_chains(saved_rules(family)), *nftables_chains(ruleset, family.lower())]
        for port in order.ports:
            is_on_all = not port.addresses or ALL_OF[family] in port.addresses
            addresses = [one for one in own if is_on_all or one in port.addresses]
            uplink = f"{UPLINK_INSIDE_ADDRESS}:{port.port}"
            if disguised is not None:
                number = disguised.get(f"{port.port}/{port.protocol}", port.port)
                uplink = f"{DISGUISED_ADDRESS}:{number}"
            names = (
                name for one in addresses for name in bypassed(chains, port, device, one, uplink)
            )
            if name := next(names, ""):
                found.append(
                    BypassedFirewall(
                        protocol=port.protocol, port=port.port, family=family, firewall=name
                    )
                )
    return tuple(found)


def closed_ports(ports: Sequence[str], own_address: str) -> dict[str, str]:
    """Return the firewall that closes each of some ports, such as "8080/tcp", to outside clients.

    The ports need not be published yet. Over IPv6 the firewall guards them, so only IPv4 counts.
    """
    with closing(Netlink()) as host:
        devices = host.devices_by_address()
        source = host.source_address_to(FAR_AWAY["IPv4"])
    chains = [*iptables_chains(saved_rules("IPv4")), *_input_chains()]
    # Without a default route, take the device at which other nodes arrive.
    address = source if source in devices else own_address
    if address not in devices or family_of(address) != "IPv4":
        return {}
    return closed_at(chains, ports, devices[address], address)


def _input_chains() -> list[BaseChain]:
    """Return IPv4's base chains of nftables, or none if no other program has one at the input.

    Each deployment of a new port waits for this, and listing all tables is slow.
    """
    with suppress(OSError):  # then the listing decides
        if all(table.startswith(TABLE) for table in tables_at_input()):
            return []
    with closing(Nftables()) as rules:
        return nftables_chains(rules.ruleset(), "ipv4")


def closed_at(
    chains: Sequence[BaseChain], ports: Sequence[str], device: str, address: str
) -> dict[str, str]:
    """Return the firewall that certainly closes each of some ports at a device's address."""
    closed = {}
    guarding = [chain for chain in chains if chain.hook == "input"]
    for port in ports:
        number, _, protocol = port.partition("/")
        arriving = first_packet(protocol, int(number), device, address)
        for chain in guarding:
            if verdicts(chain, arriving) == {DROP}:
                closed[port] = chain.firewall
                break
    return closed


def bypassed(
    chains: Sequence[BaseChain], port: OpenPort, device: str, address: str, uplink: str
) -> Iterator[str]:
    """Yield the firewalls that close a port at a device's address, if it is forwarded anyway.

    `uplink` is the address:port that the firewall sees in packets to the ingress namespace.
    """
    family = family_of(address)
    arriving = first_packet(port.protocol, port.port, device, address)

    def dropping(hook: str, packet: Packet) -> list[str]:
        at_hook = (chain for chain in chains if chain.hook == hook)
        return [chain.firewall for chain in at_hook if verdicts(chain, packet) == {DROP}]

    outgoing_device: Packet = {}
    if not port.is_routed:
        ends = (v for one in chains if one.hook == "prerouting" for v in verdicts(one, arriving))
        target = next((one.partition(" ")[2] for one in ends if one.startswith(DNAT)), "")
    elif family == "IPv4":
        target = uplink
        outgoing_device = {"oif": (UPLINK_HOST,)}
    else:
        target = ""
    host, _, number = target.rpartition(":")
    try:
        translated = {"daddr": (ipaddress.ip_address(host.strip("[]")),), "dport": (int(number),)}
    except ValueError:  # not translated: a program of the host accepts it, behind the firewall
        return
    forwarded = {
        **arriving,
        **outgoing_device,
        **translated,
        "type": ("unicast",),
        "state": ("new", "dnat"),
    }
    if not dropping("prerouting", arriving) and not dropping("forward", forwarded):
        yield from dropping("input", arriving)
