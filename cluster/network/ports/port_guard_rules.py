"""Renders the host's nftables table that refuses published ports to all but their allowed sources.

`port_guards` loads it. The rules see a packet before any translation, so they hold for the routing
mesh, the relay, and the engine's translation and proxy alike. They judge every packet, in both
directions, and not only the first: a source that is no longer allowed loses its connections.

A packet that is evaluated while a transaction commits can find a replaced set empty. So the rules
compare with literals, and the one set, that of the nodes, is changed element by element.

A guard names a port, the host's addresses on which it is published, and the allowed sources.
"""

import ipaddress
from collections.abc import Collection, Iterable, Iterator
from typing import Final, NamedTuple

from cluster.model.networks.port_guard import PortGuard
from cluster.network.device_names import TABLE, UPLINK_HOST
from cluster.network.ports.preview_rules import PREVIEW_DSCP
from stack.engine_api.extensions import CLUSTER_SOURCE

GUARD_TABLE: Final = f"{TABLE}_ports"
WITHOUT_GUARDS: Final = f"add table inet {GUARD_TABLE}\ndelete table inet {GUARD_TABLE}\n"

_BRIDGES: Final = ("docker0", "docker_gwbridge")
"""The engine's bridges through which tasks send; any other may be a bridge of the host."""
_NODE_SETS: Final = {"ip": "nodes", "ip6": "nodes6"}


class _Direction(NamedTuple):
    """The nftables keywords for one direction: the client's packets, or the responses."""

    hook: str
    priority: int  # before the destination is translated, after the source is translated back
    port: str
    own: str
    client: str
    device: str


_IN: Final = _Direction("prerouting", -150, "dport", "daddr", "saddr", "iifname")
_OUT: Final = _Direction("postrouting", 150, "sport", "saddr", "daddr", "oifname")


def render_guards(
    guards: Collection[PortGuard], nodes: Collection[str], listing: str, *, can_reject: bool = True
) -> str:
    """Return the commands that change the table in one transaction.

    Args:
        guards: if a port has several, a client must be allowed by all of them.
        nodes: the addresses of the cluster's nodes.
        listing: the table as it is, "" if there is none.
        can_reject: False for a kernel before 5.9, which can only drop before routing.
    """
    groups: dict[tuple[tuple[str, ...], tuple[str, ...]], list[PortGuard]] = {}
    for guard in sorted(guards):
        groups.setdefault((guard.allow, guard.addresses), []).append(guard)
    refusal = ["meta l4proto tcp reject with tcp reset", "reject"] if can_reject else ["drop"]
    chains = {
        "refuse_prerouting": refusal,
        "refuse_postrouting": ["tcp flags & rst != 0 accept", "drop"],  # the refusal itself leaves
        "forward": list(_bypass_rules(guards)),
    }
    for direction in (_IN, _OUT):
        chains[direction.hook] = []
        for number, ((allow, addresses), members) in enumerate(groups.items()):
            name = f"{direction.hook}_{number}"
            chains[name] = list(_source_rules(direction, allow, addresses))
            chains[direction.hook] += [
                f"{protocol} {direction.port} {ports} jump {name}"
                for protocol, ports in _ranges(members)
            ]
    table = f"inet {GUARD_TABLE}"
    hooks = {"forward": -1, _IN.hook: _IN.priority, _OUT.hook: _OUT.priority}
    lines = [f"add table {table}", f"flush table {table}", *_change_nodes(nodes, listing)]
    present = [line.split()[1] for line in listing.splitlines() if line.startswith("\tchain ")]
    lines += [f"delete chain {table} {name}" for name in present if name not in chains]
    for name in chains:
        base = f" {{ type filter hook {name} priority {hooks[name]}; }}" if name in hooks else ""
        lines.append(f"add chain {table} {name}{base}")
    lines += [f"add rule {table} {name} {rule}" for name, rules in chains.items() for rule in rules]
    return "".join(f"{line}\n" for line in lines)


def _source_rules(
    direction: _Direction, allow: Iterable[str], addresses: Collection[str]
) -> Iterator[str]:
    """Yield the rules that refuse a packet, unless it is allowed or not for a guarded address."""
    yield f"ct direction {'reply' if direction is _IN else 'original'} return"
    yield f'{direction.device} "lo" return'
    yield f"fib {direction.own} type unicast return"  # it only passes through this host
    if direction is _IN:
        of_ipv4 = [address for address in addresses if _family(address) == "ip"]
        if of_ipv4 or not addresses:
            yield from (f"ip dscp {PREVIEW_DSCP} {rule}" for rule in _refusals(direction, of_ipv4))
    for source in allow:
        if source == CLUSTER_SOURCE:
            yield from (f'{direction.device} "{name}" return' for name in (*_BRIDGES, UPLINK_HOST))
            yield from (
                f"{kind} {direction.client} @{name} return" for kind, name in _NODE_SETS.items()
            )
        else:
            yield f"{_family(source)} {direction.client} {ipaddress.ip_network(source)} return"
    yield from _refusals(direction, addresses)


def _refusals(direction: _Direction, addresses: Collection[str]) -> Iterator[str]:
    """Yield the rules that refuse a packet at these addresses of the host; without any, at all."""
    refuse = f"goto refuse_{direction.hook}"
    for address in map(ipaddress.ip_address, addresses):
        if address.is_unspecified:
            yield f"meta nfproto ipv{address.version} {refuse}"
        else:
            yield f"{_family(str(address))} {direction.own} {address} {refuse}"
    if not addresses:
        yield refuse


def _bypass_rules(guards: Iterable[PortGuard]) -> Iterator[str]:
    """Yield the rules against neighbours that route to a container's own address.

    Engines before release 28 accept that for every port that the container publishes.
    """
    for protocol, port in sorted({(g.protocol, g.target_port) for g in guards if g.target_port}):
        for bridge in _BRIDGES:
            yield (
                f'{protocol} dport {port} oifname "{bridge}" iifname != "{bridge}"'
                " ct direction original ct status & dnat == 0 goto refuse_prerouting"
            )


def _ranges(guards: Iterable[PortGuard]) -> Iterator[tuple[str, str]]:
    """Yield protocol and ports of sorted guards, consecutive ones as a range."""
    runs: list[tuple[str, int, int]] = []
    for guard in guards:
        if runs and runs[-1][0] == guard.protocol and guard.port - runs[-1][2] <= 1:
            runs[-1] = (guard.protocol, runs[-1][1], guard.port)
        else:
            runs.append((guard.protocol, guard.port, guard.port))
    for protocol, first, last in runs:
        yield protocol, f"{first}-{last}" if first < last else str(first)


def _change_nodes(nodes: Collection[str], listing: str) -> Iterator[str]:
    for family, name in _NODE_SETS.items():
        kind = "ipv4_addr" if family == "ip" else "ipv6_addr"
        yield f"add set inet {GUARD_TABLE} {name} {{ type {kind}; }}"
        listed = listing.partition(f"set {name} {{")[2].partition("}")[0].partition("{")[2]
        have = set(map(ipaddress.ip_address, listed.replace(",", " ").split()))
        wanted = {ipaddress.ip_address(one) for one in nodes if _family(one) == family}
        for verb, changed in (("add", wanted - have), ("delete", have - wanted)):
            if changed:
                elements = ", ".join(sorted(map(str, changed)))
                yield f"{verb} element inet {GUARD_TABLE} {name} {{ {elements} }}"


def _family(address: str) -> str:
    return "ip6" if ":" in address else "ip"
