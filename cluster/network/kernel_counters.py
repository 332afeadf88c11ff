"""Reads the traffic counters of a node's networks from the kernel.

`cluster.network.data_plane` reads them on request. They slow no packet down: links count their
traffic, the reverse path filter counts packets with a forged source, and the counters of rules see
only the first packet of a connection. Those start at zero whenever a rule is loaded again, as after
a restart of `stack-netd`.

Links are read from ``/proc/net/dev``: over netlink each would take 0.8 ms, and a network has one
for each container.
"""

from collections import Counter
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from cluster.model.messages.network_counters import (
    NetworkCounters,
    Traffic,
    device_traffic,
    total_traffic,
)
from cluster.model.networks.network_view import NetworkView
from cluster.network import source_guard
from cluster.network.balancing.balancer import Balancer
from cluster.network.device_names import TO_ROUTER_PREFIX, TUNNEL, is_router_link
from cluster.network.kernel import namespaces
from cluster.network.overlay import Overlay

_NET: Final = Path("/proc/thread-self/net")


def network_counters(
    network: NetworkView, overlay: Overlay, balancers: Iterable[Balancer]
) -> NetworkCounters:
    """Return the counters of one network."""
    with namespaces.inside(overlay.name):
        links = device_traffic((_NET / "dev").read_bytes())
        netstat = (_NET / "netstat").read_text()
    counted = Counter[str]()
    for balancer in balancers:
        counted.update(balancer.connections())
    forged6 = source_guard.dropped(overlay.name) if network.ipv6 is not None else 0
    of_containers = [
        link
        for name, link in links.items()
        if is_router_link(name) or name.startswith(TO_ROUTER_PREFIX)
    ]
    return NetworkCounters(
        id=network.id,
        name=network.name,
        traffic=traffic_of(of_containers),
        tunnel=links.get(TUNNEL, Traffic()),
        connections={
            service.name: counted[service.service_id]
            for service in network.services
            if service.service_id in counted
        },
        forged_packets=parse_netstat(netstat, "IPReversePathFilter") + forged6,
    )


def parse_netstat(text: str, name: str) -> int:
    """Return one value of /proc/net/netstat, 0 if it has none; names and values alternate by line.

    Source: Documentation/networking/snmp_counter.rst of Linux.
    """
    lines = text.splitlines()
    names, values = (" ".join(lines[first::2]).split() for first in (0, 1))
    return int(values[names.index(name)]) if name in names else 0


def traffic_of(links: Iterable[Traffic]) -> Traffic:
    """Sum up the router's ends of containers' links, which receive what the containers send."""
    ends = total_traffic(links)
    return Traffic(ends.received_bytes, ends.received_packets, ends.sent_bytes, ends.sent_packets)
