"""Finds published ports that outside clients reach although the host's firewall closes them.

Firewalls such as ufw and firewalld guard what is delivered to the host. A connection to a published
port is translated and forwarded, and never meets those rules. `cluster.network.netd_process` runs
this check for `stack cluster doctor`; it only reads, and sends no packet.
"""

import ipaddress
from collections.abc import Iterator, Sequence
from contextlib import closing
from typing import Final

from cluster.model.messages.diagnosis import BypassedFirewall, DiagnosisOrder, OpenPort
from cluster.model.networks.address_family import family_of
from cluster.network.device_names import UPLINK_HOST, UPLINK_INSIDE_ADDRESS
from cluster.network.firewall.firewall_rules import (
    DNAT,
    DROP,
    BaseChain,
    Packet,
    iptables_chains,
    nftables_chains,
    verdicts,
)
from cluster.network.firewall.host_firewall import saved_rules
from cluster.network.kernel.netlink import Netlink
from cluster.network.kernel.nftables import Nftables

FAR_AWAY: Final = {"IPv4": "198.51.100.1", "IPv6": "2001:db8::1"}
"""Addresses for documentation, to which only a host's default route leads."""

ALL_OF: Final = {"IPv4": "0.0.0.0", "IPv6": "::"}  # noqa: S104 - what a service may say

_CLIENT_PORT: Final = 50_000  # any ephemeral port stands for a client's


def bypassed_firewalls(order: DiagnosisOrder) -> tuple[BypassedFirewall, ...]:
    """Compare the ports of an order with the firewall in the namespace of the calling thread."""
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
            names = (name for one in addresses for name in bypassed(chains, port, device, one))
            if name := next(names, ""):
                found.append(
                    BypassedFirewall(
                        protocol=port.protocol, port=port.port, family=family, firewall=name
                    )
                )
    return tuple(found)


def bypassed(
    chains: Sequence[BaseChain], port: OpenPort, device: str, address: str
) -> Iterator[str]:
    """Yield the firewalls that close a port at a device's address, if it is forwarded anyway."""
    family = family_of(address)
    arriving: Packet = {
        "family": (family.lower(),),
        "protocol": (port.protocol,),
        "iif": (device,),
        "saddr": ("outside",),
        "sport": (_CLIENT_PORT,),
        "daddr": (ipaddress.ip_address(address),),
        "dport": (port.port,),
        "original port": (port.port,),
        "type": ("local",),
        "state": ("new",),
        "flags": ("syn",),
    }

    def dropping(hook: str, packet: Packet) -> list[str]:
        at_hook = (chain for chain in chains if chain.hook == hook)
        return [chain.firewall for chain in at_hook if verdicts(chain, packet) == {DROP}]

    outgoing_device: Packet = {}
    if not port.is_routed:
        ends = (v for one in chains if one.hook == "prerouting" for v in verdicts(one, arriving))
        target = next((one.partition(" ")[2] for one in ends if one.startswith(DNAT)), "")
    elif family == "IPv4":
        target = f"{UPLINK_INSIDE_ADDRESS}:{port.port}"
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
