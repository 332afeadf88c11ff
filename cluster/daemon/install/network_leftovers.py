"""Removes what the networks leave in the kernel and in the engine, for ``stackd uninstall``.

`stack-netd` removes the networks when its node leaves the cluster, but it may not have run then, or
may have been stopped before it was done. The policy of FORWARD stays, because forwarding stays
enabled for the engine, which would have set that policy too.
"""

import asyncio
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

from cluster.engine.single_request import single_request
from cluster.errors import ClusterError, FatalStorageError, Unavailable
from cluster.model.networks.network_view import NodeView
from cluster.network.balancing.balancer_rules import without_table
from cluster.network.device_names import (
    GATEWAY_BRIDGE,
    NAMESPACE_PREFIX,
    UPLINK_HOST,
    is_router_link,
)
from cluster.network.encryption.underlay import Underlay
from cluster.network.firewall.fallback_rules import remove_fallback_rules
from cluster.network.firewall.host_firewall import (
    forward_chain,
    remove_chain,
    remove_port_rules,
)
from cluster.network.firewall.port_chains import OWN_CHAIN
from cluster.network.kernel import namespaces
from cluster.network.kernel.netlink import Netlink
from cluster.network.kernel.nftables import Nftables, RulesError
from cluster.network.ports.port_guards import PortGuards

_ENGINE_TIMEOUT_S: Final = 30.0


def remove_networks(netd_directory: Path) -> str:
    """Remove the namespaces, links and nftables rules; return a warning for the user, or else "".

    Nothing is removed while a container is connected. The guards of containers' own ports stay,
    as those ports would be open to all otherwise.
    """
    try:
        names = namespaces.names(NAMESPACE_PREFIX)
        if any(map(_has_containers, names)):
            return "the networks stay until the host restarts, as containers still use them"
        with closing(Netlink()) as host, closing(Nftables()) as rules:
            host.delete_link(UPLINK_HOST)
            for name in names:
                namespaces.remove(name)
            Underlay(host, netd_directory).remove()
            rules.run(without_table("ip") + without_table("inet"))
            PortGuards(netd_directory, rules).follow(NodeView(own_index=0, own_address=""), ())
    except (ClusterError, FatalStorageError, RulesError, OSError) as error:
        return f"parts of the networks may stay until the host restarts: {error}"
    return ""


def remove_iptables_rules() -> str:
    """Remove all rules and chains of `stack-netd`; return a warning for the user, or else ""."""
    try:
        chain = forward_chain()
        remove_port_rules()
        remove_chain("filter", OWN_CHAIN, "FORWARD")
        remove_fallback_rules()
    except Unavailable as error:
        return f"some iptables rules stay until the host restarts: {error}"
    if chain is not None and chain.has_fallback:
        return "the Docker Engine has lost its iptables rules: restart it to connect its containers"
    return ""


def remove_gateway_bridge(engine_socket: Path) -> None:
    """Remove the network that the engine made for tasks; the engine keeps it while it is in use."""
    path = f"/networks/{GATEWAY_BRIDGE}"
    with suppress(OSError):  # the engine is stopped or gone
        asyncio.run(single_request(engine_socket, "DELETE", path, timeout_s=_ENGINE_TIMEOUT_S))


def _has_containers(namespace: str) -> bool:
    if not namespaces.exists(namespace):
        return False
    with closing(Netlink(namespace)) as inside:
        return any(map(is_router_link, inside.links()))
