"""Finds the other services that a service talks to while it runs.

Many compose files have no `depends_on`, and only name the database in a variable. So an address in
the environment, the command or the health check counts too. Backups are ordered by this,
restore tests know by it whether a service can be healthy alone, and `sites` are made of it.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from cluster.model.abort_flag import abort_if_asked
from cluster.model.ids import ServiceId
from cluster.model.services.service import Service, ServiceSpec
from cluster.model.stack import stack_of
from cluster.store.state import ClusterState
from stack.engine_api.extensions import dependencies_of

_NAME: Final = r"([\w.-]{1,255})"
_ADDRESSES: Final = (
    re.compile(rf"(?://|@){_NAME}(?::\d+)?(?![\w.:@-])"),  # in a URL, but not as its user
    re.compile(rf"(?<![\w.-]){_NAME}:\d{{2,5}}(?![\w@])"),
    re.compile(rf"(?i:host|hostname|server|addr|address)={_NAME}"),
)


def needed_services(state: ClusterState, service: Service) -> list[Service]:
    """Return the services that must run for a service to work, by name."""
    stack = stack_of(service.spec.labels)
    return _needed_among(service, _by_name(state.services.find("stack", stack) if stack else ()))


def needs_within(services: Sequence[Service]) -> dict[ServiceId, list[Service]]:
    """Return the `needed_services` of all services of one stack."""
    by_name = _by_name(services)
    return {service.id: _needed_among(service, by_name) for service in services}


def count_needed(state: ClusterState, service: Service) -> int:
    """Count the services that a service needs, also through others; it has more than they do."""
    found = {service.id}
    waiting = [service]
    while waiting:
        new = [one for one in needed_services(state, waiting.pop()) if one.id not in found]
        found.update(one.id for one in new)
        waiting += new
    return len(found) - 1


def calls(spec: ServiceSpec, other: ServiceSpec) -> bool:
    """Whether a service has the address of another one of its stack in its settings."""
    short_name = other.name.removeprefix(f"{stack_of(other.labels)}_")
    return not _named_hosts(spec).isdisjoint((other.name, short_name))


def _by_name(services: Iterable[Service]) -> dict[str, Service]:
    return {service.spec.name: service for service in services}


def _needed_among(service: Service, others: Mapping[str, Service]) -> list[Service]:
    declared = dependencies_of(service.spec.labels)
    hosts = _named_hosts(service.spec)
    stack = stack_of(service.spec.labels)
    names = {*declared, *hosts, *(f"{stack}_{host}" for host in hosts)}
    found = []
    for name in sorted(names & others.keys()):
        other = others[name]
        if other.id == service.id or service.spec.name in dependencies_of(other.spec.labels):
            continue
        if name not in declared or declared[name].condition != "service_completed_successfully":
            found.append(other)
    return found


def _named_hosts(spec: ServiceSpec) -> set[str]:
    abort_if_asked()
    container = spec.task_template.container
    check = container.health_check.test if container.health_check else ()
    text = "\n".join((*container.env, *container.command, *container.args, *check))
    return {name for address in _ADDRESSES for name in address.findall(text)}
