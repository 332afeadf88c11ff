"""Computes the names and addresses of network namespaces, links and tunnels from IDs.

So a restarted process finds the namespaces and links of an earlier one, and nodes know each other's
tunnel addresses without exchanging them.
"""

import re
from typing import Final

from cluster.errors import InvalidArgument

NAMESPACE_PREFIX: Final = "stknet-"
"""To debug a network, run `ip route` or `nft list ruleset` with `ip netns exec stknet-ID`."""

_NETWORK_ID_CHARACTERS: Final = 8  # in a namespace's name, which the next release must find
TUNNEL: Final = "vx0"
"""The vxlan device in each network's namespace."""

UPLINK_HOST: Final = "stk-up"
"""The host's end of the link into the ingress network's namespace."""

UPLINK_INSIDE: Final = "up0"
UPLINK_HOST_ADDRESS: Final = "169.254.90.1"
UPLINK_INSIDE_ADDRESS: Final = "169.254.90.2"
DISGUISED_ADDRESS: Final = "172.16.90.2"
"""Stands for `UPLINK_INSIDE_ADDRESS` before the owner's rules, which know containers by 172.16/12.

No device has this address, and the engine's own networks begin at 172.17.
"""

UPLINK_PREFIX: Final = 30
UPLINK_SUBNET: Final = "169.254.90.0/30"

TO_INGRESS: Final = "out0"
"""A router's end of its link to the ingress namespace."""

TO_ROUTER_PREFIX: Final = "in"

GATEWAY_BRIDGE: Final = "docker_gwbridge"
"""The engine's network and device through which tasks without published ports reach the outside."""

ENGINE_BRIDGE: Final = re.compile(r"docker0|docker_gwbridge|br-[0-9a-f]{12}")
"""The names that the engine gives to its bridges."""

TABLE: Final = "stackyard"
"""Name of all nftables tables of `stack-netd`."""

INTERFACE_OPTION: Final = "com.docker.network.endpoint.ifname"
"""Docker's endpoint option for the name of the interface in the container."""

ENDPOINT_ID_CHARACTERS: Final = 12
ROUTER_MAC: Final = "02:4e:ff:00:00:01"
"""Hardware address of the router's end of each container's link; the links are separate."""

MAX_NODE_INDEX: Final = 65534
"""65535 is the conntrack zone of connections that enter at this node itself."""

VXLAN_OVERHEAD_V4_BYTES: Final = 50
VXLAN_OVERHEAD_V6_BYTES: Final = 70


def namespace_name(network_id: str) -> str:
    """Return the name of a network's namespace."""
    return NAMESPACE_PREFIX + network_id[:_NETWORK_ID_CHARACTERS]


def tunnel_mac(index: int) -> str:
    """Return the hardware address of a node's tunnel devices."""
    _check(index)
    return f"02:4e:00:00:{index >> 8:02x}:{index & 255:02x}"


def tunnel_address(index: int) -> str:
    """Return the address of a node's tunnel devices, which only traceroute shows.

    198.18.0.0/15 is reserved for benchmarks within a network (RFC 2544), and is not routed
    otherwise in a network's namespace.
    """
    _check(index)
    return f"198.18.{index >> 8}.{index & 255}"


def tunnel_address6(index: int) -> str:
    """Return the next hop of IPv6 routes to a node; only neighbour entries know it."""
    _check(index)
    return f"fe80::4e:{index:x}"


def task_mac(address: str) -> str:
    """Return the hardware address of a container with an IPv4 address."""
    return "02:42:" + ":".join(f"{int(part):02x}" for part in address.split("."))


def container_link(endpoint_id: str) -> str:
    """Return the name of the container's end of its link, until the engine renames it."""
    return "sk" + endpoint_id[:ENDPOINT_ID_CHARACTERS]


def router_link(endpoint_id: str) -> str:
    """Return the name of the router's end of a container's link."""
    return "v" + endpoint_id[:ENDPOINT_ID_CHARACTERS]


def link_to_router(network_id: str) -> str:
    """Return the name of the ingress namespace's end of its link to a network's router."""
    return TO_ROUTER_PREFIX + network_id[:_NETWORK_ID_CHARACTERS]


def is_router_link(name: str) -> bool:
    """Return whether a device in a network's namespace is the end of a container's link."""
    return name.startswith("v") and name != TUNNEL


def _check(index: int) -> None:
    if not 0 < index <= MAX_NODE_INDEX:
        raise InvalidArgument(f"node index {index}: want 1 to {MAX_NODE_INDEX}")
