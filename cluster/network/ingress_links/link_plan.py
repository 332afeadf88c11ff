"""Computes the routes and rules of the link between a network's router and the ingress namespace.

A task with a port or domain has an address in the ingress network, but its container has no
interface there. The router of its own network translates between the two addresses, one to one:

    host - ingress namespace - in<network> === out0 - router - container

No other container can use the link. Masquerading them would open internal networks, and would hide
the tasks of previews from `preview_rules`. `ingress_link` applies the result; this module is pure.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from cluster.network.device_names import TABLE, TO_INGRESS, TUNNEL, link_to_router
from cluster.network.engine_endpoint import EngineEndpoint
from cluster.network.overlay_plan import OverlayPlan, Route, host_prefix

LINK_TABLE: Final = f"{TABLE}-ingress"
_UNREACHABLE: Final = {"ip": "icmp type net-unreachable", "ip6": "icmpv6 type no-route"}
_DEFAULT_ROUTES: Final = {"ip": "0.0.0.0/0", "ip6": "::/0"}


class Translation(NamedTuple):
    """A container's own address, and its task's address in the ingress network."""

    own: str
    ingress: str

    @property
    def family(self) -> str:
        """What nftables calls their IP version."""
        return "ip6" if ":" in self.own else "ip"


def translations_of(endpoint: EngineEndpoint) -> Iterator[Translation]:
    """Yield the translations of one container."""
    if endpoint.ingress_address:
        yield Translation(endpoint.address, endpoint.ingress_address)
    if endpoint.ingress_address6 and endpoint.address6:
        yield Translation(endpoint.address6.partition("/")[0], endpoint.ingress_address6)


def ingress_holders(
    endpoints: Mapping[str, EngineEndpoint], ingress_id: str
) -> dict[str, EngineEndpoint]:
    """Return the joined endpoints to which the addresses of the ingress network lead, by ID.

    A container has such an address either on an interface or by a translation. The endpoints are in
    the order of their creation. An older one with the same address, of either kind, is left from a
    container that the engine has lost; the routes of both would replace each other in turn.
    """
    newest = {}
    for endpoint_id, endpoint in endpoints.items():
        is_inside = endpoint.network_id == ingress_id
        address = endpoint.address if is_inside else endpoint.ingress_address
        if address and endpoint.is_joined:
            newest[address] = endpoint_id
    return {endpoint_id: endpoints[endpoint_id] for endpoint_id in newest.values()}


def plan_translations(holders: Iterable[EngineEndpoint]) -> dict[str, list[Translation]]:
    """Return the translations of each network that needs a link, for the `ingress_holders`."""
    planned: dict[str, list[Translation]] = {}
    for endpoint in holders:
        for translation in translations_of(endpoint):
            planned.setdefault(endpoint.network_id, []).append(translation)
    return planned


def routes_to_ingress(translations: Iterable[Translation]) -> OverlayPlan:
    """Return the default routes of a network's router."""
    families = {translation.family for translation in translations}
    return OverlayPlan(Route(_DEFAULT_ROUTES[family], device=TO_INGRESS) for family in families)


def routes_to_routers(planned: Mapping[str, list[Translation]]) -> OverlayPlan:
    """Return the routes of the ingress namespace.

    It has none to a stack's subnet, which could contain the address of another stack's visitor.
    """
    return OverlayPlan(
        Route(host_prefix(translation.ingress), device=link_to_router(network_id))
        for network_id, translations in planned.items()
        for translation in translations
    )


def render_rules(family: str, translations: Iterable[Translation], *, is_partial: bool) -> str:
    """Return the commands that replace a router's rules of one IP version in one transaction.

    The rules compare with literals, as a packet can find a replaced map empty. Only the first
    packet of a connection passes them. With `is_partial`, earlier translations stay.
    """
    table = f"{family} {LINK_TABLE}"
    entering = f'iifname "{TO_INGRESS}"'
    leaving = f'oifname "{TO_INGRESS}"'
    # Both translations come before those of the balancer.
    hooks = {
        "prerouting": "type nat hook prerouting priority -110",
        "postrouting": "type nat hook postrouting priority 90",
        "forward": "type filter hook forward priority filter",
    }
    rules = {
        "prerouting": [f"{entering} jump inward", f"{entering} drop"],
        "postrouting": [f"{leaving} jump outward", f"{leaving} drop"],
        "forward": [
            f'{leaving} iifname "{TUNNEL}" drop',
            f"{leaving} ct state invalid drop",
            f"{leaving} ct state new jump senders",
            f"{leaving} ct state new reject with {_UNREACHABLE[family]}",
        ],
    }
    lines = [f"add table {table}"]
    lines += [f"add chain {table} {chain}" for chain in ("inward", "outward", "senders")]
    if not is_partial:
        lines.append(f"flush table {table}")
    for chain, hook in hooks.items():
        lines += [f"add chain {table} {chain} {{ {hook}; }}", f"flush chain {table} {chain}"]
        lines += [f"add rule {table} {chain} {rule}" for rule in rules[chain]]
    for own, ingress in (pair for pair in translations if pair.family == family):
        lines.append(f"insert rule {table} inward {family} daddr {ingress} dnat to {own}")
        lines.append(f"insert rule {table} outward {family} saddr {own} snat to {ingress}")
        lines.append(f"insert rule {table} senders {family} saddr {own} accept")
    return "".join(f"{line}\n" for line in lines)
