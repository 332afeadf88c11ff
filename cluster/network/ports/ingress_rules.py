"""Renders the nftables rules of published ports, on the host and in the ingress namespace.

`ingress` loads them. A packet for a published port may enter at any node. The host's rules send it,
with its port unchanged, over the uplink into the ingress namespace. The rules there select a task
and send the packet to it, if need be to another node, and keep the client's address. The response
must leave through the node where the packet entered: the task's node recognizes that node by the
hardware address of its tunnel device, stores it as the connection's mark, and routes the task's
packets by that mark.

A client may use the same source port through several nodes. A conntrack zone for each entry node
keeps these connections apart.

The uplink is the veth pair between the host and the ingress namespace. The `turn` is a text that
decides where a new round-robin starts (`balancer_rules`).
"""

import ipaddress
from collections import Counter
from collections.abc import Iterable, Mapping

import msgspec
from msgspec.structs import replace

from cluster.model.networks.network_view import NEIGHBOURS, IngressView, NodeView, backends_in
from cluster.network.balancing.balancer_rules import (
    Chain,
    Chains,
    change_chains,
    element,
    new_table,
)
from cluster.network.device_names import (
    DISGUISED_ADDRESS,
    TABLE,
    TUNNEL,
    UPLINK_HOST,
    UPLINK_HOST_ADDRESS,
    UPLINK_INSIDE,
    UPLINK_INSIDE_ADDRESS,
    UPLINK_SUBNET,
    tunnel_mac,
)
from cluster.network.ports import preview_rules
from cluster.network.ports.preview_rules import PreviewRules, change_previews, plan_previews
from stack.engine_api.extensions import EVERY_ADDRESS

REFUSED = "refused"
"""Counter of packets to the tunnels' port that were not sent by a node of the cluster."""

_OF_CONTAINERS = ("docker*", "br-*", UPLINK_HOST)
"""Devices through which containers of the host send: the engine's bridges, and the uplink."""

_UNPUBLISHED = "ct direction original ct status & dnat == 0"
"""Matches the packets of a client that has not called a published port."""

OWN_ZONE = 65535
_CLEAR_DF = "meta l4proto udp ip frag-off 0x4000 ip frag-off set 0"
"""Lets UDP datagrams be fragmented, as the tunnel's MTU is smaller than the host's.

Otherwise the host would learn that smaller path MTU for the called node, and apply it to all
tunnels to that node; and it ignores a path MTU to itself.
"""
INDEX_MASK = 0xFFFF
HIDING_MARK = 0x10000
"""Mark of connections whose server sees the address of the entry node, not of the client."""


class PortRule(msgspec.Struct, frozen=True, kw_only=True):
    """A published port on this node and the tasks behind it.

    `host_ips` are of both IP versions, () for all addresses. The port counts towards the share that
    `stack` has of the node's limits.
    """

    protocol: str
    published_port: int
    target_port: int
    backends: tuple[str, ...] = ()
    host_ips: tuple[str, ...] = ()
    keeps_source: bool = True
    allow: tuple[str, ...] = ()
    stack: str = ""

    @property
    def key(self) -> str:
        """Protocol and port, as in "tcp_8080"."""
        return f"{self.protocol}_{self.published_port}"

    def addresses(self, version: int) -> tuple[str, ...]:
        """Return the host's addresses of an IP version that have the port; ("",) for all."""
        given = map(ipaddress.ip_address, self.host_ips or EVERY_ADDRESS)
        found = {"" if one.is_unspecified else str(one) for one in given if one.version == version}
        return ("",) if "" in found else tuple(sorted(found))


class IngressRules(msgspec.Struct, frozen=True, kw_only=True):
    """The input of the rules in the ingress namespace, with ports by key.

    `entry` holds the addresses of the reverse proxy's tasks. Only they may use the chains in
    `behind_proxy`, which lead to the services behind the proxy.
    """

    own_address: str
    peers: tuple[int, ...] = ()
    ports: Mapping[str, PortRule] = {}
    entry: tuple[str, ...] = ()
    behind_proxy: Chains = {}
    previews: PreviewRules = PreviewRules()


def plan_ports(
    ingress: IngressView, host_mode: Mapping[str, PortRule], own_index: int = 0
) -> tuple[dict[str, PortRule], list[str]]:
    """Return the ports of a view and of `host_mode`, and a reason for each port left out."""
    network = ingress.network
    serving = {key: tuple(sorted(found)) for key, found in backends_in(network).items()}
    local = {task.address for task in network.tasks if task.node_index == own_index}
    if own_proxies := local.intersection(serving.get(ingress.proxy_id, ())):
        serving[ingress.proxy_id] = tuple(sorted(own_proxies))  # which saves visitors a tunnel
    stacks = {one.service_id: one.stack or one.name for one in network.services}
    rules: dict[str, PortRule] = {}
    problems = []
    for port in ingress.ports:
        rule = PortRule(
            protocol=port.protocol,
            published_port=port.published_port,
            target_port=port.target_port,
            backends=serving.get(port.service_id, ()),
            host_ips=port.bound_to,
            keeps_source=port.keeps_source,
            allow=port.allow,
            stack=stacks.get(port.service_id, ""),
        )
        name = f"{port.published_port}/{port.protocol}"
        if port.protocol not in {"tcp", "udp"}:
            problems.append(f"port {name}: only tcp and udp can be published in ingress mode")
        elif rules.setdefault(rule.key, rule) is not rule:
            problems.append(f"port {name}: published twice; only the first is served")
    of_tasks = {task.address: stacks.get(task.service_id, "") for task in network.tasks}
    for key, rule in host_mode.items():
        rules[key] = replace(rule, stack=of_tasks.get(rule.backends[0], ""))
    return rules, problems


def beyond_share(ports: Mapping[str, PortRule], sockets: int) -> dict[str, str]:
    """Return the ports for which `sockets` do not suffice, with the reason.

    `sockets` is the number of sockets that all stacks may use together. The stacks that need the
    most sockets lose their last ports first.
    """
    needed: Counter[str] = Counter()
    # Sorted by the number of sockets that a port's stack needs up to and including that port.
    ranked = []
    for key, rule in ports.items():
        count = len(rule.host_ips or EVERY_ADDRESS)
        needed[rule.stack] += count
        ranked.append((needed[rule.stack], key, rule.stack, count))
    reasons = {}
    sockets_left = sockets
    for _, key, stack, count in sorted(ranked):
        sockets_left -= count
        if sockets_left < 0:
            reasons[key] = (
                f"some ports of {stack} are not published on this node, as they need "
                f"{needed[stack]} sockets: publish fewer, or allow stack-netd more open files "
                "(LimitNOFILE=)"
            )
    return reasons


def plan_rules(ingress: IngressView, view: NodeView, ports: Mapping[str, PortRule]) -> IngressRules:
    """Return the input of the rules in the ingress namespace."""
    vips = {one.service_id: one.vip for one in ingress.network.services if one.vip}
    serving = backends_in(ingress.network) if ingress.behind_proxy else {}
    tasks = ingress.network.tasks if ingress.proxy_id else ()
    return IngressRules(
        own_address=ingress.own_address,
        peers=tuple(sorted(n.index for n in view.nodes if n.index != view.own_index)),
        ports=dict(ports),
        entry=tuple(task.address for task in tasks if task.service_id == ingress.proxy_id),
        previews=plan_previews(ingress, view),
        behind_proxy={
            f"e_{service}_{port}": Chain(
                entries=(("behind", f"{vips[service]} . {port}"),),
                backends=tuple(sorted(serving.get(service, ()))),
            )
            for service, port in ingress.behind_proxy
            if service in vips
        },
    )


def render_ingress(wanted: IngressRules, turn: str) -> str:
    """Return the commands that replace the table of the ingress namespace in one transaction."""
    from_host = f'iifname "{UPLINK_INSIDE}"'
    from_node = f'iifname "{TUNNEL}"'
    from_task = f'iifname != {{ "{TUNNEL}", "{UPLINK_INSIDE}" }}'
    to_task = f'oifname != "{UPLINK_INSIDE}"'
    entry = f"ct mark & {INDEX_MASK:#x}"
    table = new_table(
        "ip",
        "  map ports { type inet_proto . inet_service : verdict; }",
        "  set hiding { type inet_proto . inet_service; }",
        "  map entries { type ether_addr : mark; }",
        f"  set https_entry {{ type ipv4_addr;{_elements(wanted.entry)} }}",
        "  map behind { type ipv4_addr . inet_service : verdict; }",
        "  chain zones {",
        "    type filter hook prerouting priority raw;",
        "  }",
        "  chain marks {",
        "    type filter hook prerouting priority mangle;",
        f"    {from_host} {_CLEAR_DF}",
        f"    {from_node} ct state new ct mark set ether saddr map @entries",
        f"    {from_host} ct state new meta l4proto . th dport @hiding"
        f" ct mark set {HIDING_MARK:#x}",
        f"    {from_task} ct direction reply {entry} != 0 meta mark set {entry}",
        "  }",
        "  chain prerouting {",
        "    type nat hook prerouting priority dstnat;",
        f"    {from_host} meta l4proto . th dport vmap @ports",
        f"    {from_task} ip saddr @https_entry ip daddr . tcp dport vmap @behind",
        "  }",
        "  chain output {",  # for `port_relay`
        "    type nat hook output priority -100;",
        f"    ip daddr {UPLINK_INSIDE_ADDRESS} meta l4proto . th dport vmap @ports",
        "  }",
        f"  chain {preview_rules.CHAIN} {{ }}",
        "  chain forward {",
        "    type filter hook forward priority filter;",
        f'    oifname "{UPLINK_INSIDE}" jump {preview_rules.CHAIN}',
        f"    {from_task} ip saddr @https_entry ct status dnat accept",
        # Tasks of different stacks share this network, but must not reach each other.
        f"    {from_task} {to_task} ct state new drop",
        "  }",
        "  chain postrouting {",
        "    type nat hook postrouting priority srcnat;",
        f"    ip saddr {UPLINK_HOST_ADDRESS} {to_task} snat to {wanted.own_address}",
        f"    {to_task} ct mark {HIDING_MARK:#x} snat to {wanted.own_address}",
        f'    iifname != "{TUNNEL}" oifname "{UPLINK_INSIDE}" ct direction original'
        f" snat to {UPLINK_INSIDE_ADDRESS}",
        f'    ip saddr {UPLINK_INSIDE_ADDRESS} oifname != "lo" snat to {wanted.own_address}',
        "  }",
    )
    lines = _change_peers((), wanted.peers)
    lines += change_previews(PreviewRules(), wanted.previews)
    lines += change_chains({}, _chains(wanted), turn)
    return table + "".join(f"{line}\n" for line in lines)


def render_ingress6(peers: Iterable[int]) -> str:
    """Return the commands that replace the namespace's table for tasks with an IPv6 address.

    `port_relay` calls them from the client's address. Responses return to the entry node as those
    of IPv4 do, and nothing else passes.
    """
    entries = ", ".join(f"{tunnel_mac(i)} : {i}" for i in peers)
    from_node = f'iifname "{TUNNEL}"'
    from_task = f'iifname != {{ "{TUNNEL}", "lo" }}'
    return new_table(
        "ip6",
        "  chain zones {",
        "    type filter hook prerouting priority raw;",
        f"    {from_node} ct original zone set ether saddr map {{ {entries} }}" if entries else "",
        "  }",
        "  chain marks {",
        "    type filter hook prerouting priority mangle;",
        f"    {from_node} ct state new ct mark set ether saddr map {{ {entries} }}"
        if entries
        else "",
        f"    {from_task} ct direction reply meta mark set ct mark",
        "  }",
        "  chain forward {",
        "    type filter hook forward priority filter;",
        f"    {from_task} ct state != {{ established, related }} drop",
        "  }",
        "  chain input {",  # all other addresses are local here, for the relay
        "    type filter hook input priority filter;",
        "    ct state new meta l4proto tcp reject with tcp reset",
        "    ct state new reject with icmpv6 type no-route",
        "  }",
        "  chain postrouting {",  # the kernel changes a client's port that is in use at the task
        "    type nat hook postrouting priority srcnat;",
        "  }",
    )


def render_uplink() -> str:
    """Return the commands that replace the table of the uplink's device in the namespace.

    Newer kernels, such as 7.3, skip a write to the DF flag anywhere but in a device's ingress hook.
    """
    return new_table(
        "netdev",
        "  chain fragments {",
        f'    type filter hook ingress device "{UPLINK_INSIDE}" priority filter;',
        f"    {_CLEAR_DF}",
        "  }",
    )


def render_ingress_change(have: IngressRules, wanted: IngressRules, turn: str) -> str:
    """Return the commands that change one state into another, "" if they are equal."""
    if have.own_address != wanted.own_address:
        return render_ingress(wanted, turn)
    lines = change_chains(_chains(have), _chains(wanted), turn)
    lines += change_previews(have.previews, wanted.previews)
    if have.peers != wanted.peers:
        lines += _change_peers(have.peers, wanted.peers)
    for verb, addresses, others in (
        ("delete", have.entry, wanted.entry),
        ("add", wanted.entry, have.entry),
    ):
        changed = [address for address in addresses if address not in others]
        lines += [element(verb, "https_entry", address) for address in changed]
    return "".join(f"{line}\n" for line in lines)


def render_host(
    ports: Mapping[str, PortRule], bridges: Mapping[str, bool], *, disguises: bool = False
) -> str:
    """Return the commands that replace the host's table for published ports.

    `bridges` maps device names and patterns to whether the device is a bridge of the engine. The
    first name that matches counts. With `disguises`, the host's other rules see the uplink's
    packets as they would see those of a container on a bridge.
    """
    rules = [ports[key] for key in sorted(ports)]
    on_all_addresses = _elements(
        f"{p.protocol} . {p.published_port}" for p in rules if "" in p.addresses(4)
    )
    on_one_address = _elements(
        f"{address} . {p.protocol} . {p.published_port}"
        for p in rules
        for address in filter(None, p.addresses(4))
    )
    to_ingress = f"dnat to {UPLINK_INSIDE_ADDRESS}"
    translation = [
        f"    fib daddr type local meta l4proto . th dport @published {to_ingress}",
        f"    fib daddr type local ip daddr . meta l4proto . th dport @published_at {to_ingress}",
    ]
    return new_table(
        "ip",
        f"  set published {{ type inet_proto . inet_service;{on_all_addresses} }}",
        f"  set published_at {{ type ipv4_addr . inet_proto . inet_service;{on_one_address} }}",
        "  chain prerouting {",
        "    type nat hook prerouting priority -105;",  # Docker's own are at -100
        *translation,
        "  }",
        "  chain output {",
        "    type nat hook output priority -105;",
        *translation,
        "  }",
        "  chain postrouting {",
        "    type nat hook postrouting priority 95;",
        f'    oifname "{UPLINK_HOST}" ip saddr {{ 127.0.0.0/8, {UPLINK_SUBNET} }} masquerade',
        f'    oifname != "{UPLINK_HOST}" ip saddr {UPLINK_SUBNET} masquerade',
        "  }",
        "  chain forward {",
        "    type filter hook forward priority -1;",
        # Only connections to published ports may use the uplink.
        f'    oifname "{UPLINK_HOST}" {_UNPUBLISHED} drop',
        # `host_firewall` accepts all from the uplink, before the engine isolates its bridges.
        *(
            f'    iifname "{UPLINK_HOST}" oifname "{name}" {_UNPUBLISHED}'
            f" {'drop' if is_of_engine else 'accept'}"
            for name, is_of_engine in bridges.items()
        ),
        "  }",
        "  chain input {",
        "    type filter hook input priority -1;",
        # The uplink accepts loopback addresses for responses only.
        f'    iifname "{UPLINK_HOST}" ip daddr 127.0.0.0/8 ct state new drop',
        "  }",
        *(_disguise(rules) if disguises else ()),
    )


def render_tunnel_filter(view: NodeView) -> str:
    """Return the host's table that accepts tunnel packets from nodes of the cluster only.

    A packet from a container to another node's tunnel port would be masqueraded to this node's
    address and be accepted there, so it is dropped on the way out; tunnels themselves do not pass
    `forward`. A container can also forge a node's address. Then the reverse path does not lead to
    the device from which the packet came, and it is dropped as well.

    Engines before release 28 let a neighbour that routes through this host reach the tasks on the
    engine's bridge, and ports on a loopback address. The table blocks both. The view of a large
    cluster lacks some nodes, so there the port is closed for all destinations.
    """
    is_partial = len(view.nodes) > 2 * NEIGHBOURS
    addresses = sorted(n.address for n in view.nodes if n.index != view.own_index)
    v4 = _elements(a for a in addresses if ":" not in a)
    v6 = _elements(a for a in addresses if ":" in a)
    port = f"udp dport {view.data_port}"
    drop = f'counter name "{REFUSED}" drop'
    return new_table(
        "inet",
        f"  set nodes {{ type ipv4_addr;{v4} }}",
        f"  set nodes6 {{ type ipv6_addr;{v6} }}",
        f"  counter {REFUSED} {{ }}",
        "  chain prerouting {",
        "    type filter hook prerouting priority -1;",
        *(
            f'    iifname "{name}" {port} fib saddr . iif oif missing {drop}'
            for name in _OF_CONTAINERS
        ),
        "  }",
        "  chain forward {",
        "    type filter hook forward priority -1;",
        f"    {port} ip daddr @nodes ip saddr != @nodes {drop}",
        f"    {port} ip6 daddr @nodes6 ip6 saddr != @nodes6 {drop}",
        f"    {port} ct direction original ip saddr != @nodes {drop}" if is_partial else "",
        f"    {port} ct direction original ip6 saddr != @nodes6 {drop}" if is_partial else "",
        "  }",
        "  chain unpublished {",
        "    type filter hook forward priority 1;",  # after `port_guard_rules`, which reject
        f'    oifname "docker_gwbridge" {_UNPUBLISHED} drop',
        "    ct original ip daddr 127.0.0.0/8 drop",
        "  }",
        "  chain input {",
        "    type filter hook input priority -1;",
        f"    {port} ip saddr != @nodes {drop}",
        f"    {port} ip6 saddr != @nodes6 {drop}",
        "  }",
    )


def chain_name(key: str) -> str:
    """Return the name of a port's chain and counter."""
    return f"p_{key}"


def _disguise(rules: Iterable[PortRule]) -> list[str]:
    """Return chains that show a container's address and port to iptables, and then undo that.

    The owner's rules name the container's port, as the engine translates before they judge. Our
    translation must keep the published port, by which the ingress namespace selects the service.
    """
    targets = _elements(f"{p.protocol} . {p.published_port} : {p.target_port}" for p in rules)
    shown = []
    restored = []
    for device, direction, address, port in (
        ("oifname", "original", "daddr", "dport"),
        ("iifname", "reply", "saddr", "sport"),
    ):
        real = f'    {device} "{UPLINK_HOST}" ip {address} {UPLINK_INSIDE_ADDRESS}'
        disguised = f'    {device} "{UPLINK_HOST}" ip {address} {DISGUISED_ADDRESS}'
        # An ICMP error belongs to its connection too, but has no port.
        set_port = f"ct direction {direction} meta l4proto {{ tcp, udp }} th {port} set"
        shown += [
            f"{real} {set_port} meta l4proto . th {port} map @targets",
            f"{real} ip {address} set {DISGUISED_ADDRESS}",
        ]
        restored += [
            f"{disguised} {set_port} ct reply proto-src",
            f"{disguised} ip {address} set {UPLINK_INSIDE_ADDRESS}",
        ]
    return [
        f"  map targets {{ type inet_proto . inet_service : inet_service;{targets} }}",
        "  chain disguise {",
        "    type filter hook forward priority -1;",  # iptables is at 0
        *shown,
        "  }",
        "  chain unmask {",
        "    type filter hook forward priority 1;",
        *restored,
        "  }",
    ]


def _change_peers(have: tuple[int, ...], wanted: tuple[int, ...]) -> list[str]:
    """Return the commands that give each node, by its index, a conntrack zone and a mark."""
    zones = ", ".join(f"{tunnel_mac(i)} : {i}" for i in wanted)
    own_zone = f'iifname "{UPLINK_INSIDE}" ct original zone set {OWN_ZONE}'
    peer_zones = f'iifname "{TUNNEL}" ct original zone set ether saddr map {{ {zones} }}'
    return [
        f"flush chain ip {TABLE} zones",
        f"add rule ip {TABLE} zones {own_zone}",
        f"add rule ip {TABLE} zones {peer_zones}" if zones else "",
        *(element("delete", "entries", tunnel_mac(i)) for i in {*have} - {*wanted}),
        *(element("add", "entries", f"{tunnel_mac(i)} : {i}") for i in {*wanted} - {*have}),
    ]


def _chains(rules: IngressRules) -> Chains:
    return {
        **{chain_name(k): _chain(rule) for k, rule in rules.ports.items()},
        **rules.behind_proxy,
    }


def _chain(rule: PortRule) -> Chain:
    sets = ("ports",) if rule.keeps_source else ("ports", "hiding")
    return Chain(
        entries=tuple((name, f"{rule.protocol} . {rule.published_port}") for name in sets),
        backends=rule.backends,
        match=f"meta l4proto {rule.protocol} ",
        port=rule.target_port,
    )


def _elements(texts: Iterable[str]) -> str:
    joined = ", ".join(texts)
    return f" elements = {{ {joined} }};" if joined else ""
