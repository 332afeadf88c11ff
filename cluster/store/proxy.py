"""Looks up the reverse proxy in the state: its tasks, routes and stored certificates."""

from collections.abc import Iterator
from typing import Final

import msgspec

from cluster.model.services.secrets_configs import Secret
from cluster.model.services.service import Service, ServiceSpec, TaskSpec
from cluster.model.stack import stack_of
from cluster.model.tasks.task import Task
from cluster.store.previews import is_preview
from cluster.store.state import ClusterState, awaited_ports, port_key
from stack.engine_api.extensions import HttpRoute, routes_of
from stack.engine_api.proxy import (
    CONFIG_LABEL,
    CONFIG_VERSION,
    SERVICE,
    STACK,
    WILDCARD,
    misreads_files,
)

SECRET_PREFIX: Final = f"{STACK}."


def proxy_service(state: ClusterState) -> Service | None:
    """Return the proxy's service; no deploy token can make a service of its stack."""
    service = state.service_by_name(SERVICE)
    return service if service is not None and is_proxy(service.spec) else None


def is_proxy(spec: ServiceSpec) -> bool:
    """Whether a spec is that of the proxy's service."""
    return spec.name == SERVICE and stack_of(spec.labels) == STACK


def lacking_ports(state: ClusterState) -> list[int]:
    """Return the ports that the proxy waits for, because another service publishes them."""
    proxy = proxy_service(state)
    if proxy is None:
        return []
    awaited = awaited_ports(proxy)
    return sorted({port.published_port for port in proxy.spec.ports if port_key(port) in awaited})


def proxy_tasks(state: ClusterState) -> list[Task]:
    """Return the proxy's tasks that have not ended."""
    service = proxy_service(state)
    tasks = state.tasks_of_service(service.id) if service is not None else ()
    return [task for task in tasks if not task.status.state.is_terminal]


def is_incompatible(template: TaskSpec) -> bool:
    """Whether this proxy would misread the leader's files. A restored state may have such a one."""
    return misreads_files(template.container.labels)


def has_incompatible_proxy(state: ClusterState) -> bool:
    """Whether the proxy is incompatible, or still has such a replica that gets connections."""
    service = proxy_service(state)
    if service is None:
        return False
    serving = (task.spec for task in proxy_tasks(state) if task.is_serving)
    return any(map(is_incompatible, (service.spec.task_template, *serving)))


def is_outdated(template: TaskSpec) -> bool:
    """Whether ``stack proxy up`` would give this proxy a corrected configuration."""
    version = (template.container.labels or {}).get(CONFIG_LABEL, "")
    return not version.isdecimal() or int(version) < CONFIG_VERSION


def has_outdated_proxy(state: ClusterState) -> bool:
    """Whether the cluster has a proxy that its owner should replace."""
    service = proxy_service(state)
    return service is not None and is_outdated(service.spec.task_template)


def wildcard_over(name: str) -> str:
    """Return the wildcard that covers a domain; a wildcard covers itself."""
    return WILDCARD + name.partition(".")[2]


def mounted_secrets(state: ClusterState, spec: ServiceSpec) -> dict[str, bytes]:
    """Return the content of a service's secrets by their targets."""
    found = ((x.file, state.secrets.get(x.secret_id)) for x in spec.task_template.container.secrets)
    return {file.name: secret.spec.data for file, secret in found if file and secret}


def owner_of(spec: ServiceSpec) -> str:
    """Return who may use the other paths of a service's domains: its stack, or it alone."""
    return stack_of(spec.labels) or f"service {spec.name}"


def claimed_routes(state: ClusterState) -> Iterator[tuple[Service, HttpRoute, Service]]:
    """Yield each route with the service that asks for it, and the service that holds it.

    The two differ while a service is renamed, or while two services of a stack exchange a route.
    The older service holds the route then. A preview's routes are left out while an ordinary stack
    has their domain, so that neither their paths nor their passwords apply to it.
    """
    names: dict[str, Service] = {}
    addresses: dict[str, Service] = {}
    named = (service for service in state.services if routes_of(service.spec.labels))
    for service in sorted(named, key=lambda one: (one.meta.created_at, one.id)):
        is_of_preview = is_preview(state, stack_of(service.spec.labels))
        for route in routes_of(service.spec.labels):
            if is_of_preview and is_ordinary_domain(state, route.name):
                continue
            holder = names.setdefault(route.name, service)
            if owner_of(holder.spec) == owner_of(service.spec):
                holder = addresses.setdefault(route.address, service)
            yield service, route, holder


def is_ordinary_domain(state: ClusterState, domain: str) -> bool:
    """Whether a service that is no preview's has a domain."""
    services = state.services.each("domain", domain)
    return any(not is_preview(state, stack_of(service.spec.labels)) for service in services)


def stored_directories(state: ClusterState) -> dict[str, Secret]:
    """Return the secrets with the directories of Caddy's storage, by name.

    These secrets belong to no stack. So they outlive the proxy's stack, and no deploy token sees or
    uses them.
    """
    found = (one for one in state.secrets if one.spec.name.startswith(SECRET_PREFIX))
    return {one.spec.name: one for one in found if not stack_of(one.spec.labels)}


def files_in(data: bytes) -> dict[str, bytes]:
    """Return the files of a stored directory; none if a user has made the secret."""
    try:
        return msgspec.msgpack.decode(data, type=dict[str, bytes])
    except msgspec.DecodeError:
        return {}
