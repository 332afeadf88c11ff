"""Keeps the engine from answering for the names of a task's stack with another stack's container.

The engine resolves the host names of its own containers before it asks ``stack-netd``, and it knows
nothing of stacks. But it does not look for a name in a network if the asking container has a link
of that name there. So `container` gives a task such links, which lead nowhere, and ``stack-netd``
gets these queries. It prefers the asker's stack (`cluster.network.names.dns_records`).
"""

from collections.abc import Iterator, Sequence
from typing import Final

from cluster.executor.payloads.network_payload import JoinedNetwork
from cluster.model.networks.network_view import NetworkView

_NO_CONTAINER: Final = "no-container.so-the-engine-leaves-this-name-to-stack-netd.invalid"
"""This is longer than the 64 characters of a host name, so no task can take it."""


def with_reserved_names(networks: Sequence[JoinedNetwork], stack: str) -> list[JoinedNetwork]:
    """Return the networks of a stack's task, each with the links that reserve the stack's names.

    In a network that the stack has to itself, the engine still answers for its host names. It does
    so from the first moment of a container, as under Compose.
    """
    if not stack:
        return list(networks)
    views = [joined.network for joined in networks if not joined.is_ingress]
    service_names = {name for view in views for name in _service_names(view, stack)}
    host_names = {name for view in views for name in _host_names(view, stack)}
    linked = []
    for joined in networks:
        if joined.is_ingress:
            names = set()
        elif _is_shared(joined.network, stack):
            names = service_names | host_names
        else:
            names = service_names - host_names
        linked.append(joined._replace(links=_links(names)))
    return linked


def _service_names(network: NetworkView, stack: str) -> Iterator[str]:
    for service in network.services:
        if service.stack == stack:
            yield from (service.name, *service.aliases, *service.container_names)


def _host_names(network: NetworkView, stack: str) -> Iterator[str]:
    services = {one.service_id: one for one in network.services if one.stack == stack}
    yield from (service.hostname for service in services.values() if service.hostname)
    for task in network.tasks:
        if task.service_id in services:
            yield from task.hostnames


def _is_shared(network: NetworkView, stack: str) -> bool:
    """Whether other stacks are in a network, or its name shows that it is meant for them too."""
    has_others = any(service.stack != stack for service in network.services)
    return has_others or not network.name.startswith(f"{stack}_")


def _links(names: set[str]) -> tuple[str, ...]:
    """Return a link for each name; the engine minds their case, and splits a link at its colon."""
    spellings = names | {name.lower() for name in names}
    return tuple(f"{_NO_CONTAINER}:{name}" for name in sorted(spellings) if ":" not in name)
