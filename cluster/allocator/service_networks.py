"""Determines the networks that the tasks of a service join, and their fixed addresses."""

from __future__ import annotations

from collections.abc import Mapping

from cluster.errors import NotFound
from cluster.model.endpoint import EndpointSpec
from cluster.model.ids import NetworkId
from cluster.model.network import Network
from cluster.model.service import ServiceSpec, TaskSpec
from cluster.rules.services import fixed_address_problem
from cluster.store.state import ClusterState
from stack.engine_api.well_known import PREDEFINED_NETWORKS


def has_ingress_ports(endpoint: EndpointSpec | None) -> bool:
    """Whether a port is published on every node."""
    return any(port.publish_mode != "host" for port in (endpoint.ports if endpoint else ()))


def fixed_addresses(spec: ServiceSpec) -> Mapping[str, str]:
    """Return the fixed addresses of a service's only task, by network name."""
    extensions = spec.task_template.extensions
    if extensions is None or not extensions.addresses or fixed_address_problem(spec):
        return {}
    return extensions.addresses


def ingress_network(state: ClusterState) -> Network | None:
    """Return the ingress network, None if it was removed."""
    return next((network for network in state.networks if network.spec.ingress), None)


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
    if has_ingress_ports(endpoint):
        ingress = ingress_network(state)
        if ingress is None:
            raise NotFound(
                "ingress network not found: create one with docker network create --driver"
                " overlay --ingress NAME, or publish in mode host"
            )
        networks.append(ingress)
    return networks
