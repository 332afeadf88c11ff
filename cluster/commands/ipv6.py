"""Checks and completes the IPv6 settings of networks and services, for their commands."""

from collections.abc import Iterator

from msgspec.structs import replace

from cluster.model.ids import NetworkId
from cluster.model.networks.ipv6 import NAMED, canonical, has_ipv6
from cluster.model.networks.network import Network
from cluster.model.services.service import ServiceSpec, TaskExtensions
from cluster.rules.extensions import decode_extensions
from cluster.rules.services import fixed_address_problem
from cluster.store.state import ClusterState
from stack.engine_api.well_known import EXTENSION_LABEL


def with_named_addresses(state: ClusterState, spec: ServiceSpec) -> ServiceSpec:
    """Return a spec whose task template has the IPv6 addresses that its only task can get.

    Only a service with a single task gets the fixed addresses that its spec names. They are
    recorded nowhere but in the template, so the task is replaced when the service gets more
    replicas.
    """
    named = {
        network.spec.name + NAMED: canonical(address)
        for network, address in _requested_addresses(state, spec)
        if has_ipv6(network) and not fixed_address_problem(spec)
    }
    if not named:
        return spec
    extensions = spec.task_template.extensions or TaskExtensions()
    extensions = replace(extensions, addresses={**extensions.addresses, **named})
    return replace(spec, task_template=replace(spec.task_template, extensions=extensions))


def unused_addresses(state: ClusterState, spec: ServiceSpec) -> Iterator[str]:
    """Yield a sentence for each named IPv6 address that no task gets."""
    for network, address in _requested_addresses(state, spec):
        name = network.spec.name
        why = fixed_address_problem(spec) if has_ipv6(network) else f"network {name} has no IPv6"
        if why:
            place = f'Labels["{EXTENSION_LABEL}"].networks.{name}.ipv6_address'
            yield f"{place}: {address} is stored but not assigned to tasks: {why}"


def _requested_addresses(state: ClusterState, spec: ServiceSpec) -> Iterator[tuple[Network, str]]:
    """Yield each network in which a spec asks for a fixed IPv6 address, with that address."""
    by_network = decode_extensions(spec.labels).networks
    if not by_network:
        return
    for joined in spec.task_template.networks:
        network = state.network(NetworkId(joined.target)) or state.network_by_name(joined.target)
        if network is None:
            continue
        settings = by_network.get(network.spec.name)
        if settings is not None and settings.ipv6_address:
            yield network, settings.ipv6_address
