"""Lists the private networks to which this host has routes, for the node's description.

`cluster.allocator.subnets` keeps new networks clear of them.
"""

from contextlib import closing
from ipaddress import IPv4Network
from typing import Final

from cluster.model.nodes.node import MOST_ROUTES
from cluster.network.device_names import ENGINE_BRIDGE
from cluster.network.kernel.netlink import Netlink
from cluster.runtime.log import log

_PRIVATE: Final = tuple(
    map(IPv4Network, ("10.0.0.0/8", "100.64.0.0/10", "172.16.0.0/12", "192.168.0.0/16"))
)
"""The ranges of RFC 1918 and RFC 6598."""


def read_host_routes() -> tuple[str, ...]:
    """Return the destinations, the largest first.

    The engine's bridges are left out: they come and go, and tasks cannot reach them anyway.
    """
    try:
        with closing(Netlink()) as host:
            devices = host.devices_by_route()
    except OSError as error:  # the node must be able to register all the same
        log.warning("cannot read the host's routes", error=str(error))
        return ()
    routes = (IPv4Network(to) for to, name in devices.items() if not ENGINE_BRIDGE.fullmatch(name))
    private = [route for route in routes if any(map(route.subnet_of, _PRIVATE))]
    private.sort(key=lambda route: (route.prefixlen, route))
    return tuple(map(str, private[:MOST_ROUTES]))
