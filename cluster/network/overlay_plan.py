"""Computes what the kernel must hold for one network: addresses, routes and tunnel entries.

`overlay` applies a plan through `netlink`. The links to local containers are created and removed by
calls of the engine; `local_routes` adds the routes over them to a plan.
"""

from collections.abc import Mapping

import msgspec

from cluster.model.networks.encryption import is_encrypted, vxlan_id
from cluster.model.networks.network import MIN_IPV6_MTU
from cluster.model.networks.network_view import IngressView, NetworkView, NodeView, by_family
from cluster.network.device_names import (
    TUNNEL,
    UPLINK_HOST_ADDRESS,
    UPLINK_INSIDE,
    tunnel_address,
    tunnel_address6,
    tunnel_mac,
)

RETURN_TABLE_BASE = 1000
"""Routing table 1000+n leads back to node n, where a connection entered."""

MAIN_TABLE = 254


class Address(msgspec.Struct, frozen=True, order=True):
    """An address of the router itself, without a subnet."""

    device: str
    address: str


class Neighbour(msgspec.Struct, frozen=True, order=True):
    """The addresses of a node's tunnel device, or of a local container."""

    address: str
    mac: str
    device: str = TUNNEL


class TunnelEntry(msgspec.Struct, frozen=True, order=True):
    """Sends frames for `mac` to the node at `node_address`."""

    mac: str
    node_address: str


class Route(msgspec.Struct, frozen=True, order=True):
    """A route; without a device the destination is unreachable, and with lo it is local."""

    destination: str
    gateway: str = ""
    device: str = ""
    table: int = MAIN_TABLE


class ReturnRule(msgspec.Struct, frozen=True, order=True):
    """Selects the routing table for packets with a mark."""

    mark: int
    table: int
    is_ipv6: bool = False


Setting = Address | Neighbour | TunnelEntry | Route | ReturnRule
OverlayPlan = frozenset[Setting]
"""All settings of one network that are made through netlink."""

_ORDER = (Address, Neighbour, TunnelEntry, Route, ReturnRule)
"""The order in which to add settings: each kind may depend on the kinds before it."""


class Tunnel(msgspec.Struct, frozen=True, kw_only=True):
    """The tunnel device of a network; all but the MTU need a new device when they change."""

    vni: int
    own_address: str
    port: int
    mac: str
    mtu: int


def plan_tunnel(network: NetworkView, view: NodeView, mtu: int) -> Tunnel:
    """Return the tunnel device of a network; `mtu` is the default for networks of its kind.

    An encrypted network gets no larger packets than WireGuard carries. A network with IPv6 gets at
    least the 1280 bytes that IPv6 needs, provided that the tunnel uses IPv4, which can fragment.
    """
    wanted = network.mtu or mtu
    size = min(wanted, mtu) if is_encrypted(network.vni) else wanted
    if network.ipv6 is not None and ":" not in view.own_address:
        size = max(size, MIN_IPV6_MTU)
    return Tunnel(
        vni=vxlan_id(network.vni),
        own_address=view.own_address,
        port=view.data_port,
        mac=tunnel_mac(view.own_index),
        mtu=size,
    )


def plan_overlay(network: NetworkView, view: NodeView) -> OverlayPlan:
    """Return the plan of a network on the view's own node."""
    peers = {node.index: node.address for node in view.nodes if node.index != view.own_index}
    plan: set[Setting] = {Address("lo", network.gateway), *tunnel_ends(view.own_index, peers)}
    if network.ipv6 is not None:
        plan.update(Neighbour(tunnel_address6(index), tunnel_mac(index)) for index in peers)
    for one in by_family(network):
        plan.update((Address("lo", one.gateway), Route(one.subnet)))
        plan.update(Address("lo", service.vip) for service in one.services if service.vip)
        plan.update(_to_node(t.address, t.node_index) for t in one.tasks if t.node_index in peers)
    return OverlayPlan(plan)


def plan_ingress(ingress: IngressView, view: NodeView) -> OverlayPlan:
    """Return the plan of the ingress network, with routes to other nodes and out of this one."""
    peers = {node.index for node in view.nodes if node.index != view.own_index}
    others = [(address, i) for i, address in ingress.node_addresses.items() if i in peers]
    tables = {index: RETURN_TABLE_BASE + index for index in peers}
    plan = {*plan_overlay(ingress.network, view), Address("lo", ingress.own_address)}
    plan.add(Route("0.0.0.0/0", UPLINK_HOST_ADDRESS, UPLINK_INSIDE))
    plan.update(_to_node(address, index) for address, index in others)
    plan.update(Route("0.0.0.0/0", tunnel_address(i), TUNNEL, tables[i]) for i in peers)
    plan.update(ReturnRule(index, tables[index]) for index in peers)
    if (ipv6 := ingress.network.ipv6) is not None:
        plan.add(Address("lo", ipv6.address_of(ingress.own_address)))
        plan.add(Route("::/0", device="lo"))  # `port_relay` has the addresses of its clients
        plan.update(_to_node(ipv6.address_of(address), index) for address, index in others)
        plan.update(Route("::/0", tunnel_address6(i), TUNNEL, tables[i]) for i in peers)
        plan.update(ReturnRule(index, tables[index], is_ipv6=True) for index in peers)
    return OverlayPlan(plan)


def tunnel_ends(own_index: int, peers: Mapping[int, str]) -> OverlayPlan:
    """Return the address of this node's tunnel device, and the way to those of its peers."""
    return OverlayPlan(
        {
            Address(TUNNEL, tunnel_address(own_index)),
            *(Neighbour(tunnel_address(index), tunnel_mac(index)) for index in peers),
            *(TunnelEntry(tunnel_mac(index), address) for index, address in peers.items()),
        }
    )


def reachable(plan: OverlayPlan, tunnel: Tunnel) -> OverlayPlan:
    """Return the plan without tunnel entries of the other IP version, which the kernel refuses."""
    is_ipv6 = ":" in tunnel.own_address
    apart = {s for s in plan if isinstance(s, TunnelEntry) and (":" in s.node_address) != is_ipv6}
    return plan - apart if apart else plan


def difference(have: OverlayPlan, want: OverlayPlan) -> tuple[list[Setting], list[Setting]]:
    """Return what to add and what to remove, each in the order in which to do it.

    What is replaced in place, such as a route with another gateway, is only added.
    """
    replaced = set(map(_replacement_key, want))
    outdated = (setting for setting in have - want if _replacement_key(setting) not in replaced)
    return sorted(want - have, key=_order), sorted(outdated, key=_order, reverse=True)


def local_link(setting: Setting) -> str:
    """Return a setting's device if that comes and goes with containers, otherwise ""."""
    if isinstance(setting, TunnelEntry | ReturnRule):
        return ""
    return "" if setting.device in {"lo", TUNNEL, UPLINK_INSIDE} else setting.device


def host_prefix(address: str) -> str:
    """Return the destination of a route to one address."""
    return f"{address}/128" if ":" in address else f"{address}/32"


def _to_node(address: str, index: int) -> Route:
    gateway = tunnel_address6(index) if ":" in address else tunnel_address(index)
    return Route(host_prefix(address), gateway, TUNNEL)


def _replacement_key(setting: Setting) -> tuple[object, ...]:
    """Return a setting's key: adding a setting replaces the one with the same key."""
    match setting:
        case Neighbour(address=address, device=device):
            return Neighbour, address, device
        case TunnelEntry(mac=mac):
            return TunnelEntry, mac
        case Route(destination=destination, table=table):
            return Route, destination, table
        case _:
            return (setting,)


def _order(setting: Setting) -> tuple[int, Setting]:
    return _ORDER.index(type(setting)), setting
