"""Allocates the published ports of services; a port in ingress mode belongs to one service.

`cluster.commands` calls it for each new or updated service, `allocate` after a rollback.
"""

import functools
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from typing import Final

from msgspec.structs import replace

from cluster.allocator.proxy_ports import ports_left_to_sites, ports_to_take_back
from cluster.allocator.service_networks import has_ingress_ports, ingress_network
from cluster.errors import FailedPrecondition, InvalidArgument
from cluster.model.ids import ServiceId
from cluster.model.services.endpoint import PortConfig
from cluster.model.services.service import Service, ServiceSpec
from cluster.model.stack import stack_of
from cluster.store.encryption import tunnel_ports
from cluster.store.proxy import is_proxy
from cluster.store.state import ClusterState, awaited_ports, port_key
from stack.engine_api.proxy import HAND_OVER

FIRST_DYNAMIC_PORT: Final = 30000
LAST_DYNAMIC_PORT: Final = 32767
"""The dynamic port range, for ports without a published port in the spec, as in Docker Swarm."""


class Released:
    """The services whose pending change releases ports, each as it will be after that change.

    This lets the services that change in one transaction exchange ports, in any order.
    """

    def __init__(self, changes: Iterable[tuple[Service, ServiceSpec]] = ()) -> None:
        self._after = ClusterState().services  # an empty table with the indexes of services
        self._keys: set[str] = set()  # the ports that those services have before their change
        for service, spec in changes:
            known = _known_ports(service, spec)
            kept = tuple(one for one in known if one.published_port and one.publish_mode != "host")
            after = replace(service, spec=spec, endpoint=replace(service.endpoint, ports=kept))
            if _reserved(service) - _reserved(after):
                self._after = self._after.put(after)
                self._keys.update(map(port_key, service.endpoint.ports))

    def discard(self, service_id: ServiceId) -> None:
        """Read this service from the state again from now on, as its own change is being made."""
        if service_id in self._after:
            self._after = self._after.remove(service_id)

    def holders(self, state: ClusterState, index: str, key: str) -> list[Service]:
        """Return the services that have a port, by the index "port" or "host port"."""
        staying = [one for one in state.services.find(index, key) if one.id not in self._after]
        return staying + self._after.find(index, key)

    def candidates(self, state: ClusterState, service: Service, protocol: str) -> Iterator[int]:
        """Yield the dynamic ports that no other service has."""
        own = map(port_key, service.endpoint.ports)
        of_others = set(state.services.index("port")).difference(own, self._keys)
        tunnels = tunnel_ports(state) if protocol == "udp" else {}
        for number in range(FIRST_DYNAMIC_PORT, LAST_DYNAMIC_PORT + 1):
            key = f"{number}/{protocol}"
            if number in tunnels or key in of_others:
                continue  # most are passed over here, without a search
            users = self.holders(state, "port", key) + self.holders(state, "host port", key)
            if all(one.id == service.id for one in users):
                yield number


def with_ports(
    state: ClusterState,
    service: Service,
    released: Released | None = None,
    outgoing: Collection[str] = (),
) -> Service:
    """Return the service with its published ports, allocated where the spec names none.

    An allocated port stays the same whatever else of the spec changes.

    `outgoing` names services that are about to be removed. An ingress port of such a service stays
    with it, and `service` waits for that port, also through later changes. So a renamed service can
    start beside the old one. The reverse proxy and a site wait for each other too (`proxy_ports`).

    Raises:
        InvalidArgument: another service has the port, on all nodes or on its tasks' nodes.
        FailedPrecondition: no port is free, or the ingress network is missing.
    """
    released = released or Released()
    spec = service.spec.endpoint_spec
    if has_ingress_ports(spec) and ingress_network(state) is None:
        raise (
            FailedPrecondition(
                "service needs ingress network, but no ingress network is present: make one with "
                "docker -H unix:///run/stackyard/stackd.sock network create --driver overlay "
                "--ingress NAME, or publish in mode host"
            )
            .at("EndpointSpec.Ports")
            .naming_no_others()
        )
    free = functools.cache(functools.partial(released.candidates, state, service))
    ports = _known_ports(service, service.spec)
    named = {port_key(port) for port in ports if port.publish_mode != "host"}
    awaited = _held_ports(state, service, released, outgoing) | _ports_shared_with_proxy(
        state, service
    )
    for place, port in enumerate(spec.ports if spec else ()):
        if port in awaited:
            continue
        if port.published_port or port.publish_mode == "host":
            _check_free(state, released, service.id, place, port)
        elif not ports[place].published_port:
            ports[place] = _choose(port, named, free(port.protocol or "tcp"))
            named.add(port_key(ports[place]))
    given = tuple(port for port in ports if port not in awaited)
    return replace(service, endpoint=replace(service.endpoint, ports=given))


def waiting_services(state: ClusterState, stack: str) -> list[Service]:
    """Return the services of a stack that wait for a published port."""
    return state.services.find("awaits port", stack) if stack else []


def _held_ports(
    state: ClusterState, service: Service, released: Released, outgoing: Collection[str]
) -> set[PortConfig]:
    """Return the ports in a service's spec that it must wait for.

    Another service of the same stack has each of them. That service is `outgoing`, or `service` was
    waiting for the port already.
    """
    stored = state.service(service.id)
    spec = service.spec.endpoint_spec
    before = awaited_ports(stored) if stored is not None else ()
    stack = stack_of(service.spec.labels)
    if not stack or spec is None or not (before or outgoing):
        return set()
    return {
        port
        for port in spec.ports
        if port.publish_mode != "host"
        for other in released.holders(state, "port", port_key(port))
        if other.id != service.id and stack_of(other.spec.labels) == stack
        if other.spec.name in outgoing or port_key(port) in before
    }


def _ports_shared_with_proxy(state: ClusterState, service: Service) -> set[PortConfig]:
    """Return the ports in a spec for which the reverse proxy and a site wait for each other."""
    if is_proxy(service.spec):
        keys = ports_left_to_sites(state, service)
    else:
        keys = ports_to_take_back(state, service)
    ingress = (port for port in service.spec.ports if port.publish_mode != "host")
    return {port for port in ingress if port_key(port) in keys}


def _known_ports(service: Service, spec: ServiceSpec) -> list[PortConfig]:
    """Return the ports of a spec; a port without a published port keeps the one chosen before."""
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
    state: ClusterState, released: Released, service_id: ServiceId, number: int, port: PortConfig
) -> None:
    # Ports in host mode may be equal: the scheduler keeps their tasks on different nodes.
    indexes = ("port",) if port.publish_mode == "host" else ("port", "host port")
    for index in indexes:
        holders = released.holders(state, index, port_key(port))
        if other := next((one for one in holders if one.id != service_id), None):
            member = f"EndpointSpec.Ports[{number}].PublishedPort"
            if is_proxy(other.spec):
                error = InvalidArgument(
                    f"port '{port.published_port}' is already in use by the reverse proxy, service "
                    f"'{other.spec.name}': replace the port by x-stack: {{http: DOMAIN}}; "
                    f"{HAND_OVER}"
                )
                raise error.at(member).naming_no_others()
            kind = "an ingress port" if index == "port" else "a host-published port"
            raise InvalidArgument.conflict(
                "service",
                f"port '{port.published_port}' is already in use by",
                f"service '{other.spec.name}' ({other.id}) as {kind}: publish another one",
            ).at(member)


def _choose(port: PortConfig, named: set[str], free: Iterator[int]) -> PortConfig:
    for number in free:
        candidate = replace(port, published_port=number)
        if port_key(candidate) not in named:
            return candidate
    error = FailedPrecondition(
        f"EndpointSpec.Ports: no port of {FIRST_DYNAMIC_PORT} to {LAST_DYNAMIC_PORT} is free for "
        f"target port {port.target_port}: name the published port, or remove services that publish "
        "one"
    )
    raise error.at("EndpointSpec.Ports").naming_no_others()
