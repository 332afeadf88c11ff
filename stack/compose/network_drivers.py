"""Decides what a network becomes in a cluster if its driver works on one host only.

`stack.compose.loader` asks for each network that a service joins.
"""

from collections.abc import Callable

from stack.compose.reader import Reader
from stack.compose.tree import Notice

DEFAULT_DRIVERS = ("bridge", "default")
"""What Docker Compose takes without being told; in a cluster that is overlay."""

_ON_THE_LAN = "remove driver and driver_opts, and publish ports, or use network_mode: host"
_LOCAL_DRIVERS = {
    "macvlan": _ON_THE_LAN,
    "ipvlan": _ON_THE_LAN,
    "host": "give the services network_mode: host instead",
    "none": "give the services network_mode: none instead",
    "null": "give the services network_mode: none instead",
}

_BRIDGE_OPTION = "com.docker.network.bridge."
_INSTEAD = {
    "enable_icc": "the tasks of a cluster network reach each other; use several networks",
    "enable_ip_masquerade": "tasks reach other hosts unless their networks have internal: true",
    "host_binding_ipv4": "ports are published on all addresses unless each names one",
}


def cluster_driver(network: Reader, warn: Callable[[Notice], None]) -> str:
    """Return the driver of a network, "" for the cluster's own; warn of options of a bridge.

    Raises:
        ComposeError: no network that spans nodes can do what the driver does.
    """
    driver = network.string("driver")
    if network.boolean("external"):
        return driver
    if driver in _LOCAL_DRIVERS:
        problem = f"a network with driver {driver} exists on one node only"
        raise network.fail("driver", f"{problem}: {_LOCAL_DRIVERS[driver]}")
    for name, entry in network.node.entries_at("driver_opts").items():
        if name.startswith(_BRIDGE_OPTION):
            why = _INSTEAD.get(name.removeprefix(_BRIDGE_OPTION), "a cluster network has no bridge")
            warn(Notice(entry.key_mark, f"{network.path}.driver_opts.{name}: not applied: {why}"))
    if driver not in DEFAULT_DRIVERS:
        return driver
    text = f"{network.path}.driver: {driver} becomes overlay, so that the network spans all nodes"
    warn(Notice(network.mark("driver"), text, harmless=True))
    return ""
