"""Adds the routes to this node's containers to the plan of a network, for `data_plane`; pure.

The engine says which containers exist, and the view says who holds an address. Where they disagree
the view counts, as a container may still run after the cluster has given it up. It then has no
route, and the reverse path filter drops what it sends.
"""

from collections.abc import Mapping

from cluster.model.networks.network_view import NetworkView, by_family, named_addresses_in
from cluster.network.device_names import router_link, task_mac
from cluster.network.engine_endpoint import EngineEndpoint
from cluster.network.overlay_plan import (
    Address,
    Neighbour,
    OverlayPlan,
    Route,
    Setting,
    host_prefix,
)


def plan_containers(network: NetworkView, endpoints: Mapping[str, EngineEndpoint]) -> OverlayPlan:
    """Return the settings on the links of a network's containers."""
    plan: set[Setting] = set()
    for endpoint_id, endpoint in endpoints.items():
        link = router_link(endpoint_id)
        addresses = [endpoint.address]
        if endpoint.address6 and network.ipv6 is not None:
            addresses.append(endpoint.address6.partition("/")[0])
            # IPv6 has no proxy for a whole subnet, so the container sends all to the gateway.
            plan.add(Address(link, network.ipv6.gateway))
        for address in addresses:
            plan.add(Neighbour(address, endpoint.mac or task_mac(endpoint.address), link))
            plan.add(Route(host_prefix(address), device=link))
    return OverlayPlan(plan)


def plan_vacant(
    network: NetworkView, own_index: int, local: OverlayPlan, *, is_partial: bool
) -> OverlayPlan:
    """Give the router the named addresses that no container has, so that it refuses at once.

    With `is_partial`, this node may have containers that `local` lacks.
    """
    routed = {route.destination for route in local if isinstance(route, Route)}
    vacant: set[str] = set()
    for family in by_family(network):
        held = {
            task.address
            for task in family.tasks
            if task.node_index != own_index or is_partial or host_prefix(task.address) in routed
        }
        vacant |= named_addresses_in(family).keys() - held
    return OverlayPlan(Address("lo", address) for address in vacant)


def with_local(of_view: OverlayPlan, local: OverlayPlan) -> OverlayPlan:
    """Return both plans as one, without local routes to addresses that are on other nodes."""
    remote = {route.destination for route in of_view if isinstance(route, Route)}
    lost = {route for route in local if isinstance(route, Route) and route.destination in remote}
    return of_view | (local - lost)
