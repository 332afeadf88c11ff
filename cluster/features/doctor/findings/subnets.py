"""Finds networks that hide a network of the hosts from their containers; pure.

`cluster.allocator.subnets` avoids that for new networks. But a route or a node may come later, and
a network keeps its subnet.
"""

import bisect
from collections.abc import Iterator
from ipaddress import IPv4Network
from typing import NamedTuple

from cluster.allocator.subnets import routes_to_avoid
from cluster.model.messages.diagnosis import Finding, Severity, finding
from cluster.model.networks.network import Network
from cluster.model.stack import stack_of
from cluster.store.state import ClusterState
from stack.engine_api.well_known import NAMESPACE_LABEL


class _Allocated(NamedTuple):
    """A network with its IPv4 subnet."""

    subnet: IPv4Network
    network: Network


def subnet_findings(state: ClusterState) -> Iterator[Finding]:
    """Yield one problem for each network that overlaps routes, which names the smallest of them."""
    routes = routes_to_avoid(state)
    hosts = {text: node.shown_name for node in state.nodes for text in node.routes}
    unreported = [
        _Allocated(IPv4Network(network.allocation.subnet), network)
        for network in state.networks
        if network.allocation is not None and _is_used(network, state)
    ]
    unreported.sort(key=lambda one: one.subnet)  # they do not overlap each other
    for text, route in sorted(routes.items(), key=lambda item: -item[1].prefixlen):
        first = bisect.bisect_left(unreported, route[0], key=lambda one: one.subnet[-1])
        end = bisect.bisect_right(unreported, route[-1], key=lambda one: one.subnet[0])
        for subnet, network in unreported[first:end]:
            yield _overlap(network, subnet, route, hosts[text])
        del unreported[first:end]


def _is_used(network: Network, state: ClusterState) -> bool:
    """Whether containers may be in a network; a renamed one stays empty until it is pruned."""
    users = state.services.count("network", network.id)
    users += state.attachments.count("network", network.id)
    return network.spec.ingress or users > 0


def _overlap(network: Network, subnet: IPv4Network, route: IPv4Network, host: str) -> Finding:
    configs = network.spec.ipam.config if network.spec.ipam else ()
    is_chosen = any(one.subnet and ":" not in one.subnet for one in configs)
    # A user who names a part of a larger network probably knows that this part is free.
    severity: Severity = "note" if is_chosen and route.prefixlen < subnet.prefixlen else "warning"
    text = (
        f"network {network.spec.name} hides a network of the hosts from its containers: its subnet"
        f" {subnet} overlaps the route to {route} on {host}"
    )
    found = finding(severity, "subnets.overlap", None, text, _remedy(network, is_chosen=is_chosen))
    return found.about(stack=stack_of(network.spec.labels), key=network.spec.name)


def _remedy(network: Network, *, is_chosen: bool) -> str:
    name = network.spec.name
    subnet = " and another subnet" if is_chosen else ""
    if network.spec.ingress:
        return "replace it, as 'Replace the ingress network' in the manual's 'Networking' describes"
    if NAMESPACE_LABEL in (network.spec.labels or {}):
        return f"give it 'name: {name}2'{subnet} under 'networks:' in the compose file, and deploy"
    return f"create a network with another name{subnet}, move its services there, and remove it"
