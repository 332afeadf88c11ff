"""Drops the packets to and from the held tasks of other nodes, for `cluster.network.overlay`.

A task is *held* while its node is down and a failover would discard its writes. Its peers get no
error, so they wait and try again. A network without such a task has no table.

Both directions must open at the same moment. After a stall, the task answers packets that have
waited for it, and TCP takes that delay for the round-trip time. If the peer's next packet were then
dropped, the peer would wait three times as long as the stall before it sends it again.
"""

from collections.abc import Set
from contextlib import closing
from typing import Final

from cluster.model.networks.network_view import NetworkView, by_family
from cluster.network.balancing.balancer_rules import new_table
from cluster.network.device_names import TABLE, TUNNEL
from cluster.network.kernel.namespaces import inside
from cluster.network.kernel.nftables import Nftables, has_table
from cluster.system.netlink_socket import NETLINK_NETFILTER, NetlinkSocket

_TABLE: Final = f"{TABLE}-held"


def addresses_in(network: NetworkView) -> frozenset[str]:
    """Return the addresses of a network's held tasks, in each of its IP versions."""
    return frozenset(
        task.address for one in by_family(network) for task in one.tasks if task.is_held
    )


def load(namespace: str, addresses: Set[str]) -> None:
    """Hold the tasks with these addresses, and no others."""
    if not addresses and not exists(namespace):
        return
    with closing(Nftables(namespace)) as rules:
        rules.run(_table(addresses) if addresses else f"delete table inet {_TABLE}")


def exists(namespace: str) -> bool:
    """Return whether the table is loaded."""
    with inside(namespace), closing(NetlinkSocket(NETLINK_NETFILTER)) as kernel:
        return has_table(kernel, "inet", _TABLE)


def _table(addresses: Set[str]) -> str:
    incoming = []
    outgoing = []
    for address in sorted(addresses):
        family = "ip6" if ":" in address else "ip"
        incoming.append(f'    iifname "{TUNNEL}" {family} saddr {address} drop')
        outgoing.append(f'    oifname "{TUNNEL}" {family} daddr {address} drop')
    return new_table(
        "inet",
        "  chain prerouting {",
        "    type filter hook prerouting priority raw;",
        *incoming,
        "  }",
        "  chain postrouting {",
        "    type filter hook postrouting priority filter;",
        *outgoing,
        "  }",
        name=_TABLE,
    )
