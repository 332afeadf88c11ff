"""Renders the nftables rules that select a backend, which `balancer` and `ingress` load.

One map leads from a virtual address or published port to its chain, so a packet costs the same with
one service and with a thousand. The chain selects backends round-robin (`numgen inc`). Replacing a
chain restarts its round-robin, which would favour the first backend of a service whose tasks change
all the time; so each replacement starts at another offset.

A second rule in the chain leads to a fixed backend. A packet that is evaluated while a transaction
commits can find the old map empty, and would otherwise stay on the virtual address, where nothing
answers.

Each chain has a counter of the same name. Only the first packet of a connection passes the chain,
so it counts connections and costs the other packets nothing.
"""

import zlib
from collections.abc import Mapping, Sequence
from typing import Final

import msgspec

from cluster.model.networks.network_view import NetworkView, backends_in, named_addresses_in
from cluster.network.device_names import TABLE, TUNNEL, tunnel_mac

SERVICE: Final = "s_"
"""Begins the names of the chains of services, before the ID."""

UNSERVED: Final = "unserved"
"""Counts datagrams to virtual addresses without backends."""


class Chain(msgspec.Struct, frozen=True, kw_only=True):
    """Selects one of the backends, with `port` also a port there.

    `entries` are pairs of a set's name and an element to add to that set. The first pair is the key
    in the verdict map that jumps to this chain.
    """

    entries: tuple[tuple[str, str], ...]
    backends: tuple[str, ...]
    match: str = ""
    port: int = 0


Chains = Mapping[str, Chain]
"""Chains by name."""


class Balancing(msgspec.Struct, frozen=True, kw_only=True):
    """The chains of all virtual addresses of a network that have backends.

    `own` are this node's own tasks: a task's connection to a virtual address may lead back to the
    task itself, which works only if it is masqueraded. `senders` has the node of each remote
    address that passes from task to task. What any other node sends from it is dropped.

    `redirected` has the chains of the named addresses that act as virtual ones, except for the
    clients and addresses in `direct`. New connections to the `closed` addresses are refused.
    """

    chains: Chains = {}
    own: frozenset[str] = frozenset()
    senders: Mapping[str, int] = {}
    redirected: Mapping[str, str] = {}
    direct: frozenset[tuple[str, str]] = frozenset()
    closed: frozenset[str] = frozenset()

    @property
    def needs_table(self) -> bool:
        """Whether there are rules to load, which cost connection tracking."""
        return bool(self.chains or self.senders or self.closed)


def plan_balancing(network: NetworkView, own_index: int) -> Balancing:
    """Return the backends of each virtual address."""
    serving = backends_in(network)
    redirected = _redirected(network, serving)
    own = [task for task in network.tasks if task.node_index == own_index]
    return Balancing(
        chains={
            SERVICE + service.service_id: Chain(
                entries=(("vips", service.vip),),
                backends=tuple(sorted(serving[service.service_id], key=_order)),
            )
            for service in network.services
            if service.vip and service.service_id in serving
        },
        own=frozenset(task.address for task in own),
        redirected={address: SERVICE + service for address, service in redirected.items()},
        # A replica that calls another one, as in a database cluster, means no third.
        direct=frozenset(
            (task.address, address)
            for address, service in redirected.items()
            for task in own
            if task.service_id == service
        ),
        closed=frozenset(task.address for task in own if task.is_closed),
        senders={
            task.address: task.node_index
            for task in network.tasks
            if task.shares_address and task.node_index != own_index
        },
    )


def render_table(wanted: Balancing, gateway: str, turn: str) -> str:
    """Return the commands that replace the whole table in one transaction."""
    ip, address = ("ip6", "ipv6_addr") if ":" in gateway else ("ip", "ipv4_addr")
    table = new_table(
        ip,
        f"  map vips {{ type {address} : verdict; }}",
        f"  set own {{ type {address} . {address}; }}",
        f"  set shared {{ type {address}; }}",
        f"  set senders {{ type {address} . ether_addr; }}",
        f"  set direct {{ type {address} . {address}; }}",
        f"  set closed {{ type {address}; }}",
        f"  counter {UNSERVED} {{ }}",
        "  chain refusal {",
        "    meta l4proto tcp reject with tcp reset",
        "    reject",
        "  }",
        "  chain predecessors {",
        "    type filter hook prerouting priority raw;",
        f'    iifname "{TUNNEL}" {ip} saddr @shared {ip} saddr . ether saddr != @senders drop',
        "  }",
        "  chain input {",
        "    type filter hook input priority filter;",
        f'    {ip} daddr != {gateway} meta l4proto udp counter name "{UNSERVED}"',
        "  }",
        "  chain prerouting {",
        "    type nat hook prerouting priority dstnat;",
        f'    iifname "{TUNNEL}" accept',  # the client's node has chosen
        f"    {ip} saddr . {ip} daddr @direct accept",
        f"    {ip} daddr vmap @vips",
        "  }",
        "  chain forward {",
        "    type filter hook forward priority filter;",
        f"    ct state new {ip} daddr @closed jump refusal",
        "  }",
        "  chain postrouting {",
        "    type nat hook postrouting priority srcnat;",
        f"    ct status dnat {ip} saddr . {ip} daddr @own masquerade",
        "  }",
    )
    return table + render_change(Balancing(), wanted, turn, ip)


def render_change(have: Balancing, wanted: Balancing, turn: str, family: str = "ip") -> str:
    """Return the commands that change one state into another, "" if they are equal."""
    ended = sorted(have.redirected.items() - wanted.redirected.items())
    begun = sorted(wanted.redirected.items() - have.redirected.items())
    lines = [element("delete", "vips", address, family) for address, _ in ended]
    lines += change_chains(have.chains, wanted.chains, turn, family)
    lines += [element("add", "vips", f"{key} : goto {chain}", family) for key, chain in begun]
    before = _sets(have)
    for name, after in _sets(wanted).items():
        for verb, keys in (("add", after - before[name]), ("delete", before[name] - after)):
            lines += [element(verb, name, key, family) for key in sorted(keys)]
    return "".join(f"{line}\n" for line in lines)


def new_table(family: str, *lines: str, name: str = TABLE) -> str:
    """Return the commands that replace the table of a family in one transaction."""
    content = "\n".join(lines)
    return f"{without_table(family, name)}table {family} {name} {{\n{content}\n}}\n"


def without_table(family: str, name: str = TABLE) -> str:
    """Return the commands that delete the table of a family if it exists."""
    return f"add table {family} {name}\ndelete table {family} {name}\n"


def change_chains(have: Chains, wanted: Chains, turn: str, family: str = "ip") -> list[str]:
    """Return the commands that change some chains into others.

    Chains without a change are not touched and continue their round-robin. `turn` decides where a
    replaced round-robin starts, so it must be a different text each time.
    """
    changed = sorted(n for n in have.keys() | wanted.keys() if have.get(n) != wanted.get(n))
    lines: list[str] = []
    for name in changed:  # deletions come first, as another chain may get the same entry
        before = have.get(name)
        after = wanted.get(name)
        if before and (after is None or after.entries != before.entries):
            lines += [element("delete", into, key, family) for into, key in before.entries]
        if after is None:
            lines += [f"{verb} {family} {TABLE} {name}" for verb in ("flush chain", "delete chain")]
            lines.append(f"delete counter {family} {TABLE} {name}")
    for name in changed:
        before = have.get(name)
        after = wanted.get(name)
        if after is None:
            continue
        if before is None:
            lines += [f"add {kind} {family} {TABLE} {name}" for kind in ("counter", "chain")]
        lines += _chain_rules(name, after, turn, family)
        if before is None or after.entries != before.entries:
            (into, key), *others = after.entries
            lines.append(element("add", into, f"{key} : goto {name}", family))
            lines += [element("add", into, key, family) for into, key in others]
    return lines


def round_robin_offset(name: str, turn: str) -> int:
    """Return the offset at which a round-robin starts: it differs by node and with each change.

    A simple counter could start at the same backend each time, if one of two comes and goes.
    """
    return zlib.crc32(f"{name} {turn}".encode())


def round_robin_map(addresses: Sequence[str], offset: int) -> str:
    """Return a `numgen` expression that selects the addresses in turn, starting at an offset."""
    count = len(addresses)
    elements = (f"{n} : {addresses[(n + offset) % count]}" for n in range(count))
    return f"numgen inc mod {count} map {{ {', '.join(elements)} }}"


def element(verb: str, into: str, text: str, family: str = "ip") -> str:
    """Return the command that adds an element to a set or map, or deletes it."""
    return f"{verb} element {family} {TABLE} {into} {{ {text} }}"


def _redirected(network: NetworkView, serving: Mapping[str, list[str]]) -> dict[str, str]:
    """Return the services of the named addresses that lead to a service's chain.

    The address of a working replica leads to that replica alone. If that is the only backend, the
    chain does the same, and counts the connection.
    """
    working = {task.address for task in network.tasks if task.state == "serving"}
    redirected: dict[str, str] = {}
    for address, service in named_addresses_in(network).items():
        backends = serving.get(service, [])
        is_working = address in working or address in backends
        if backends == [address] or (backends and not is_working):
            redirected[address] = service
    return redirected


def _sets(balancing: Balancing) -> dict[str, set[str]]:
    """Return the elements of the table's sets, by the names of these."""
    senders = balancing.senders.items()
    return {
        "own": {f"{address} . {address}" for address in balancing.own},
        "direct": {f"{client} . {address}" for client, address in balancing.direct},
        "closed": set(balancing.closed),
        "shared": set(balancing.senders),
        "senders": {f"{address} . {tunnel_mac(index)}" for address, index in senders},
    }


def _chain_rules(name: str, chain: Chain, turn: str, family: str) -> list[str]:
    """Return the commands that replace a chain's rules: round-robin, then the fixed backend."""
    lines = [f"flush chain {family} {TABLE} {name}"]
    if chain.backends:
        choice = round_robin_map(chain.backends, round_robin_offset(name, turn))
        port = f" : {chain.port}" if chain.port else ""
        first = f"[{chain.backends[0]}]" if family == "ip6" else chain.backends[0]
        rule = f"add rule {family} {TABLE} {name}"
        lines += [
            f'{rule} counter name "{name}" {chain.match}dnat to {choice}{port}',
            f"{rule} {chain.match}dnat to {first}{port}",
        ]
    return lines


def _order(address: str) -> tuple[int, ...] | str:
    return address if ":" in address else tuple(int(part) for part in address.split("."))
