"""Determines the networks that the tasks of a service join, and their fixed addresses."""

from collections.abc import Iterator, Mapping

from cluster.errors import NotFound
from cluster.model.ids import NetworkId
from cluster.model.networks.ipv6 import has_ipv6
from cluster.model.networks.network import Network
from cluster.model.services.endpoint import EndpointSpec
from cluster.model.services.service import Service, ServiceSpec, TaskSpec
from cluster.model.stack import stack_of
from cluster.rules.services import fixed_address_problem
from cluster.store.previews import is_preview
from cluster.store.state import ClusterState
from stack.engine_api.well_known import PREDEFINED_NETWORKS


def has_ingress_ports(endpoint: EndpointSpec | None) -> bool:
    """Whether a port is published on every node."""
    return any(port.publish_mode != "host" for port in (endpoint.ports if endpoint else ()))


def joins_ingress(state: ClusterState, template: TaskSpec, endpoint: EndpointSpec | None) -> bool:
    """Whether the tasks of a service join the ingress network.

    They do if the service has ingress ports, or if the reverse proxy serves it, since the proxy
    reaches services in that network. Tasks of previews reach the outside through it, because nodes
    can tell their packets from others there, and keep them from guarded ports.

    Tasks with IPv6 whose ports are all in mode host join it too, if ``stack-netd`` can publish
    these ports: the engine's proxy would hide the addresses of IPv6 clients. Such tasks stay out if
    all their networks are internal, as the ingress network leads to the outside.
    """
    if template.extensions is not None and template.extensions.has_http:
        return True
    if _is_preview_with_way_out(state, template) and ingress_network(state) is not None:
        return True
    if endpoint is None or not endpoint.ports or has_ingress_ports(endpoint):
        return has_ingress_ports(endpoint)
    is_plain = all(port.published_port and port.protocol != "sctp" for port in endpoint.ports)
    return (
        is_plain
        and is_in_ipv6_network(state, template)
        and not all(network.spec.internal for network in named_networks(state, template))
        and ingress_network(state) is not None
    )


def is_in_ipv6_network(state: ClusterState, template: TaskSpec) -> bool:
    """Whether tasks are in a network that gives them IPv6 addresses, or is about to."""
    networks = named_networks(state, template)
    return any(has_ipv6(n) if n.allocation else n.spec.enable_ipv6 for n in networks)


def fixed_addresses(spec: ServiceSpec) -> Mapping[str, str]:
    """Return the fixed addresses of a service's only task, by network name."""
    extensions = spec.task_template.extensions
    if extensions is None or not extensions.addresses or fixed_address_problem(spec):
        return {}
    return extensions.addresses


def ingress_network(state: ClusterState) -> Network | None:
    """Return the ingress network, None if it was removed."""
    return next(iter(state.networks.find("ingress", "")), None)


def networks_to_join(
    state: ClusterState, template: TaskSpec, endpoint: EndpointSpec | None
) -> list[Network]:
    """Return the networks that tasks join: those of the spec in order, then the ingress network.

    Raises:
        NotFound: one of them does not exist.
    """
    networks = []
    for attachment in template.networks:
        if attachment.target in PREDEFINED_NETWORKS:
            continue
        network = state.network(NetworkId(attachment.target))
        if network is None:
            raise NotFound(f"network {attachment.target} not found: update the service")
        networks.append(network)
    if joins_ingress(state, template, endpoint):
        ingress = ingress_network(state)
        if ingress is None:
            raise NotFound(
                "ingress network not found: create one with docker -H"
                " unix:///run/stackyard/stackd.sock network create --driver overlay --ingress NAME,"
                " or publish in mode host"
            )
        networks.append(ingress)
    return networks


def named_networks(state: ClusterState, template: TaskSpec) -> Iterator[Network]:
    """Return the cluster's networks that a spec names."""
    return filter(None, (state.network(NetworkId(one.target)) for one in template.networks))


def has_vip(service: Service) -> bool:
    """Whether a service gets virtual addresses."""
    endpoint = service.spec.endpoint_spec
    return endpoint is None or endpoint.mode != "dnsrr"


def _is_preview_with_way_out(state: ClusterState, template: TaskSpec) -> bool:
    """Whether tasks are in a preview's network that is not internal; no other stack joins those."""
    return any(
        not network.spec.internal and is_preview(state, stack_of(network.spec.labels))
        for network in named_networks(state, template)
    )
