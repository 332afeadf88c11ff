"""Warns of settings of a valid service that have no effect, or none on some nodes.

Clients print the warnings after they have created or updated a service (`services`).
`service_validation` rejects what is invalid.
"""

from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from cluster.commands.ipv6 import unused_addresses
from cluster.commands.storage.storage_warnings import spec_warnings
from cluster.locality.fronts.warnings import placement_warnings
from cluster.locality.mount_conflicts import other_writers
from cluster.model.ids import NetworkId
from cluster.model.nodes.constraint import node_fits
from cluster.model.nodes.engine_version import HAS_START_INTERVAL, release
from cluster.model.services.service import ServiceSpec
from cluster.rules.extensions import decode_extensions
from cluster.rules.services import fixed_address_problem, service_problems
from cluster.store.state import ClusterState
from stack.engine_api.extensions import (
    NetworkExtensions,
    routes_of,
)
from stack.engine_api.well_known import EXTENSION_LABEL
from stack.engine_api.wording import name_some

_MAX_NAMED: Final = 3


def service_warnings(state: ClusterState, spec: ServiceSpec) -> tuple[str, ...]:
    """Return a sentence for each setting that calls for an action."""
    return (
        *unused_addresses(state, spec),
        *_unencrypted_ingress(state, spec),
        *spec_warnings(state, spec),
        *placement_warnings(state, spec),
        *(text for one in state.admission for text in one.warnings(state, spec)),
        *(f"{text}: {remedy}" for *_, text, remedy in other_writers(state, spec)),
    )


def unapplied_warnings(state: ClusterState, spec: ServiceSpec) -> tuple[str, ...]:
    """Return a sentence for each setting without effect, for a change of a single service.

    A deployment leaves them out, as the client reports the same at the lines of the compose file.
    """
    return (*_ignored_network_settings(spec), *_unsupported_by_engines(state, spec))


def failure_warnings(spec: ServiceSpec) -> tuple[str, ...]:
    """Return a sentence for each setting with which no task can start."""
    failing = (one for one in service_problems(spec) if one.kind == "fails")
    return tuple(f"no task can start: {one.error()}" for one in failing)


def _ignored_network_settings(spec: ServiceSpec) -> Iterator[str]:
    problem = fixed_address_problem(spec)
    for name, network in decode_extensions(spec.labels).networks.items():
        place = f'Labels["{EXTENSION_LABEL}"].networks.{name}'
        if network.ipv4_address and problem:
            address = network.ipv4_address
            yield f"{place}.ipv4_address: {address} is stored but not assigned to tasks: {problem}"
        if replace(network, ipv4_address="", ipv6_address="") != NetworkExtensions():
            yield (
                f"{place} is stored but has no effect in this version: the engine chooses MAC "
                "addresses, and the order of networks"
            )


def _unencrypted_ingress(state: ClusterState, spec: ServiceSpec) -> Iterator[str]:
    """Warn if a service has an encrypted network, but gets requests through a plain ingress."""
    own = (state.network(NetworkId(one.target)) for one in spec.task_template.networks)
    ways = []
    if routes_of(spec.labels):
        ways.append("from the reverse proxy")
    if any(port.publish_mode != "host" for port in spec.ports):
        ways.append("to its published ports")
    is_expected = ways and any(network and network.is_encrypted for network in own)
    if is_expected and not any(one.spec.ingress and one.is_encrypted for one in state.networks):
        yield (
            f"service {spec.name}: requests {' and '.join(ways)} cross nodes unencrypted, as the "
            "ingress network is not encrypted: see docs/reference/networking.md#encrypted-networks"
        )


def _unsupported_by_engines(state: ClusterState, spec: ServiceSpec) -> Iterator[str]:
    """Name the nodes for the service's tasks whose engine is too old for a setting."""
    template = spec.task_template
    check = template.container.health_check
    if check is None or not check.start_interval:
        return
    constraints = template.placement.constraints if template.placement is not None else ()
    older = []
    for node in state.nodes:
        if node_fits(constraints, node):
            version = release(node.engine_version)
            if version is not None and version < HAS_START_INTERVAL:
                older.append(node.shown_name)
    older.sort()
    if older:
        yield (
            "TaskTemplate.ContainerSpec.Healthcheck.StartInterval: needs Docker Engine 25 or "
            f"newer; tasks on {name_some(older, _MAX_NAMED)} are checked at the ordinary "
            "interval while they start on empty storage"
        )
