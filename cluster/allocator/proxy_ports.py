"""Decides who gets a port that both the reverse proxy and a site publish; `ports` applies it.

The site is any other service. The proxy runs without the port for as long as the site has it, and
gets it when the site gives it up. A rollback of that change returns the port to the site. Each
hand-over goes through a wait: a service *awaits* an ingress port that its spec names and its
endpoint lacks.
"""

from collections.abc import Iterable

from cluster.model.services.service import Service, ServiceSpec
from cluster.store.proxy import claimed_routes, owner_of, proxy_service
from cluster.store.state import ClusterState, awaited_ports, port_key


def all_waiting(state: ClusterState) -> list[Service]:
    """Return the services of all stacks that await a port."""
    return state.services.find("awaits port", "")


def ports_of_sites(state: ClusterState, proxy: ServiceSpec) -> set[str]:
    """Return the keys of the proxy's ports that sites have, in either mode."""
    keys = set()
    for key in map(port_key, proxy.ports):
        holders = (*state.services.find("port", key), *state.services.find("host port", key))
        if any(holder.spec.name != proxy.name for holder in holders):
            keys.add(key)
    return keys


def ports_left_to_sites(state: ClusterState, proxy: Service) -> set[str]:
    """Return the keys of the proxy's ports that it must do without."""
    own = set(map(port_key, proxy.endpoint.ports))
    left = ports_of_sites(state, proxy.spec)
    for site in all_waiting(state):
        if site.id != proxy.id:
            left |= (
                awaited_ports(site) if _may_take_back(state, site) else awaited_ports(site) - own
            )
    return left


def ports_to_take_back(state: ClusterState, site: Service) -> set[str]:
    """Return the keys of the proxy's ports that a site may await, as it has just had them."""
    proxy = proxy_service(state)
    stored = state.service(site.id)
    if proxy is None or stored is None:
        return set()
    former = _ingress_keys(filter(None, (stored.spec, stored.previous_spec)))
    shared = former & set(map(port_key, proxy.endpoint.ports))
    return shared if shared and _may_take_back(state, site) else set()


def _may_take_back(state: ClusterState, site: Service) -> bool:
    """Whether the proxy can lose a port without harm to the domains of another stack."""
    owners = {owner_of(service.spec) for service, _, _ in claimed_routes(state)}
    return owners <= {owner_of(site.spec)}


def _ingress_keys(specs: Iterable[ServiceSpec]) -> set[str]:
    return {port_key(port) for spec in specs for port in spec.ports if port.publish_mode != "host"}
