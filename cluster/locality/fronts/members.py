"""Finds the front proxies that see only one node's containers, and the services behind them.

A *front* is such a proxy with those services. Its *watcher* is the service that has the engine's
socket: the proxy itself, or one that passes the socket on to it. So the watcher's node is the one
that counts. A deploy token needs the permission for bind mounts to make a watcher.

Everything follows from the specs, so nothing is stored. `places` says where the members belong.
"""

from collections.abc import Iterator, Mapping, Sequence
from functools import lru_cache
from typing import NamedTuple

from cluster.model.abort_flag import abort_if_asked
from cluster.model.ids import ServiceId
from cluster.model.services.service import Service
from cluster.model.stack import stack_of
from cluster.store.state import ClusterState
from cluster.store.table import Table
from stack.engine_api.front_proxies import (
    Program,
    ProxyKind,
    has_routes,
    kind_through,
    one_node_kind,
)


class Front(NamedTuple):
    """A proxy, its watcher, and the services that have routes for it in one of its networks."""

    proxy: Service
    watcher: Service
    behind: Sequence[Service]


class Fronts(NamedTuple):
    """All fronts that have a service behind them, by the IDs of their members."""

    of_watcher: Mapping[ServiceId, Sequence[Front]] = {}
    before: Mapping[ServiceId, Sequence[Front]] = {}

    def has(self, service_id: ServiceId) -> bool:
        """Whether a service is a watcher, or is behind a proxy."""
        return service_id in self.of_watcher or service_id in self.before


class _Proxy(NamedTuple):
    service: Service
    kind: ProxyKind
    watcher: Service


def fronts_in(state: ClusterState) -> Fronts:
    """Return the fronts; that costs one lookup unless a service has the engine's socket."""
    return _fronts(state.services) if state.services.count("engine socket", "") else Fronts()


@lru_cache(maxsize=2)
def _fronts(services: Table[Service]) -> Fronts:
    proxies = list(_proxies(services))
    watchers = {proxy.watcher.id for proxy in proxies}
    of_watcher: dict[ServiceId, list[Front]] = {}
    before: dict[ServiceId, list[Front]] = {}
    for proxy in proxies:
        others = (one for one in _neighbours(services, proxy.service) if one.id not in watchers)
        behind = [one for one in others if _is_routed(one, proxy.kind)]
        front = Front(proxy.service, proxy.watcher, behind)
        if behind:
            of_watcher.setdefault(proxy.watcher.id, []).append(front)
        for service in behind:
            before.setdefault(service.id, []).append(front)
    return Fronts(of_watcher, before)


def _proxies(services: Table[Service]) -> Iterator[_Proxy]:
    for watcher in filter(_is_lasting, services.find("engine socket", "")):
        if kind := one_node_kind(_program(watcher)):
            yield _Proxy(watcher, kind, watcher)
            continue
        names = _host_names(watcher)
        for service in _neighbours(services, watcher):
            if kind := kind_through(_program(service), watcher.spec.image, names):
                yield _Proxy(service, kind, watcher)


def _neighbours(services: Table[Service], service: Service) -> list[Service]:
    """Return the lasting services in the networks of a service, itself included, by name."""
    networks = service.spec.task_template.networks
    found = {one.id: one for each in networks for one in services.find("network", each.target)}
    return sorted(filter(_is_lasting, found.values()), key=lambda one: one.spec.name)


def _is_lasting(service: Service) -> bool:
    return not service.ends_by_itself


def _is_routed(service: Service, kind: ProxyKind) -> bool:
    labels = service.spec.task_template.container.labels or {}
    return has_routes(kind, labels, _variables(service))


def _host_names(service: Service) -> set[str]:
    spec = service.spec
    aliases = (alias for network in spec.task_template.networks for alias in network.aliases)
    return {spec.name, spec.name.removeprefix(f"{stack_of(spec.labels)}_"), *aliases}


def _program(service: Service) -> Program:
    container = service.spec.task_template.container
    return Program(
        image=container.image,
        command=(*container.command, *container.args),
        environment=_variables(service),
        mounts={mount.target: mount.source for mount in container.mounts},
        published=[port.published_port for port in service.spec.ports],
    )


def _variables(service: Service) -> dict[str, str]:
    abort_if_asked()
    entries = (entry.partition("=") for entry in service.spec.task_template.container.env)
    return {name: value for name, _, value in entries}
