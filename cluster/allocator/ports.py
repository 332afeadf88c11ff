"""Allocates the published ports of services; a port in ingress mode belongs to one service.

`cluster.commands` calls it for each new or updated service, `allocate` after a rollback.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from msgspec.structs import replace

from cluster.allocator.service_networks import has_ingress_ports, ingress_network
from cluster.errors import FailedPrecondition, InvalidArgument
from cluster.model.endpoint import PortConfig
from cluster.model.ids import ServiceId
from cluster.model.service import Service, ServiceSpec
from cluster.store.change import Updated
from cluster.store.state import ClusterState, port_key

FIRST_DYNAMIC_PORT: Final = 30000
LAST_DYNAMIC_PORT: Final = 32767
"""The dynamic port range, for ports without a published port in the spec, as in Docker Swarm."""


def with_ports(state: ClusterState, service: Service, released: Iterable[Service] = ()) -> Service:
    """Return the service with its published ports, allocated where the spec names none.

    An allocated port stays the same whatever else of the spec changes. `released` are the services
    that `release_ports` has returned for the same transaction.

    Raises:
        InvalidArgument: another service has the port, on all nodes or on its tasks' nodes.
        FailedPrecondition: no port is free, or the ingress network is missing.
    """
    others = (Updated(other) for other in released if other.id != service.id)
    state = state.preview(others, state.revision)
    spec = service.spec.endpoint_spec
    if has_ingress_ports(spec) and ingress_network(state) is None:
        raise FailedPrecondition(
            "service needs ingress network, but no ingress network is present: make one with "
            "docker network create --driver overlay --ingress NAME, or publish in mode host"
        ).at("EndpointSpec.Ports")
    numbers = range(FIRST_DYNAMIC_PORT, LAST_DYNAMIC_PORT + 1)
    untried: Mapping[str | None, Iterator[int]] = defaultdict(lambda: iter(numbers))
    ports = _known_ports(service, service.spec)
    named = {port_key(port) for port in ports if port.publish_mode != "host"}
    for place, port in enumerate(spec.ports if spec else ()):
        if port.published_port or port.publish_mode == "host":
            _check_free(state, service.id, place, port, "port")
            if port.publish_mode != "host":
                _check_free(state, service.id, place, port, "host port")
        elif not ports[place].published_port:
            ports[place] = _choose(state, service.id, port, named, untried[port.protocol])
            named.add(port_key(ports[place]))
    return replace(service, endpoint=replace(service.endpoint, ports=tuple(ports)))


def release_ports(changes: Iterable[tuple[Service, ServiceSpec]]) -> dict[ServiceId, Service]:
    """Return the services whose new spec releases ports, without these ports.

    So services that change in one transaction can exchange ports, in any order.
    """
    released = {}
    for service, spec in changes:
        known = _known_ports(service, spec)
        kept = tuple(port for port in known if port.published_port and port.publish_mode != "host")
        after = replace(service, spec=spec, endpoint=replace(service.endpoint, ports=kept))
        if _reserved(service) - _reserved(after):
            released[service.id] = after
    return released


def _known_ports(service: Service, spec: ServiceSpec) -> list[PortConfig]:
    """Return the ports of a spec, those that it does not name as they were chosen before."""
    wanted = spec.endpoint_spec.ports if spec.endpoint_spec else ()
    named = {port_key(port) for port in wanted if port.publish_mode != "host"}
    chosen: defaultdict[PortConfig, list[PortConfig]] = defaultdict(list)
    for port in service.endpoint.ports:
        if port.publish_mode != "host" and port_key(port) not in named:
            chosen[replace(port, published_port=0)].append(port)
    return [chosen[port].pop(0) if chosen.get(port) else port for port in wanted]


def _reserved(service: Service) -> set[tuple[str, bool]]:
    """Return the ports that no other service can have, each with whether it is in mode host."""
    spec = service.spec.endpoint_spec
    held = {(port_key(p), False) for p in service.endpoint.ports if p.publish_mode != "host"}
    held |= {(port_key(p), True) for p in (spec.ports if spec else ()) if p.publish_mode == "host"}
    return held


def _check_free(
    state: ClusterState, service_id: ServiceId, number: int, port: PortConfig, index: str
) -> None:
    for other in state.services.find(index, port_key(port)):
        if other.id != service_id:
            kind = "an ingress port" if index == "port" else "a host-published port"
            raise InvalidArgument(
                f"port '{port.published_port}' is already in use by service '{other.spec.name}' "
                f"({other.id}) as {kind}"
            ).at(f"EndpointSpec.Ports[{number}].PublishedPort")


def _choose(
    state: ClusterState,
    service_id: ServiceId,
    port: PortConfig,
    named: set[str],
    untried: Iterator[int],
) -> PortConfig:
    for number in untried:
        candidate = replace(port, published_port=number)
        key = port_key(candidate)
        users = {*state.services.ids("port", key), *state.services.ids("host port", key)}
        if key not in named and not users - {service_id}:
            return candidate
    raise FailedPrecondition(
        f"EndpointSpec.Ports: no port of {FIRST_DYNAMIC_PORT} to {LAST_DYNAMIC_PORT} is free for "
        f"target port {port.target_port}: name the published port, or remove services that publish "
        "one"
    ).at("EndpointSpec.Ports")
