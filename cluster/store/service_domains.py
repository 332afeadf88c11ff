"""Lists the domains of a service, and whether each has ever answered or redirects to itself.

Rolling updates and deployments insist only on a domain that has answered before.
"""

import hashlib
from typing import NamedTuple

from cluster.model.services.service import Service
from cluster.model.stack import stack_of
from cluster.store.state import ClusterState
from stack.engine_api.extensions import routes_of


class DomainFacts(NamedTuple):
    """A domain that leads to a port of a service."""

    address: str
    port: int
    has_answered: bool  # at any time, also on another port


def domains_of(state: ClusterState, service: Service) -> tuple[DomainFacts, ...]:
    """Return the domains that lead to a port of the service, or the ports of a backend."""
    stack = state.stack_by_name(stack_of(service.spec.labels))
    name = service.spec.name
    ports = stack.backends.get(name, ()) if stack else ()
    of_backend = tuple(DomainFacts(name, port, has_answered=True) for port in ports)
    answered = stack.answered if stack else ()
    routes = (route for route in routes_of(service.spec.labels) if route.port)
    own = tuple(
        DomainFacts(route.address, route.port, route.address in answered) for route in routes
    )
    return own or of_backend


def looping_domains(state: ClusterState, service: Service) -> tuple[str, ...]:
    """Return the domains that redirect to themselves, unless other tasks have taken over since."""
    loops = service.redirect_loops
    return loops.addresses if loops and loops.served_by == served_by(state, service) else ()


def served_by(state: ClusterState, service: Service) -> str:
    """Return a digest of the tasks that may make the responses of a service's domains."""
    stack = state.stack_by_name(stack_of(service.spec.labels))
    backends = filter(None, map(state.service_by_name, stack.backends if stack else ()))
    tasks = (task for one in (service, *backends) for task in state.tasks.each("service", one.id))
    serving = sorted((task.id, task.status.open_ports) for task in tasks if task.is_serving)
    return hashlib.sha256(repr((service.spec_version, serving)).encode()).hexdigest()
