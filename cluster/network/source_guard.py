"""Drops IPv6 packets with a forged source in a network's namespace, for `overlay`.

For IPv4 the kernel's reverse path filter does that. IPv6 has none, so an nftables rule looks the
source up in the routes. Networks without IPv6 do not have the table.
"""

from contextlib import closing
from typing import Final

from cluster.network.balancing.balancer_rules import new_table
from cluster.network.device_names import TABLE, TUNNEL, UPLINK_INSIDE
from cluster.network.kernel.nftables import Nftables

_TABLE: Final = f"{TABLE}-sources"
_FORGED: Final = "forged"


def load(namespace: str, *, strict: bool) -> None:
    """Replace the table; without `strict`, other nodes and the host may send from any address."""
    trusted = '"lo"' if strict else f'"lo", "{TUNNEL}", "{UPLINK_INSIDE}"'
    table = new_table(
        "ip6",
        f"  counter {_FORGED} {{ }}",
        "  chain prerouting {",
        "    type filter hook prerouting priority raw - 1;",
        "    fib saddr . iif oif exists accept",
        f"    iifname {{ {trusted} }} accept",
        # A container asks for the router's hardware address; such a source is never forwarded.
        "    ip6 saddr fe80::/10 icmpv6 type nd-neighbor-solicit accept",
        "    ip6 daddr ff00::/8 drop",  # what every interface sends when it comes up
        f'    counter name "{_FORGED}" drop',
        "  }",
        name=_TABLE,
    )
    with closing(Nftables(namespace)) as rules:
        rules.run(table)


def exists(namespace: str) -> bool:
    """Return whether the table is loaded."""
    with closing(Nftables(namespace)) as rules:
        return rules.has_table("ip6", _TABLE)


def dropped(namespace: str) -> int:
    """Return the number of forged packets since the table was loaded."""
    with closing(Nftables(namespace)) as rules:
        return rules.counters("ip6", _TABLE).get(_FORGED, 0)
