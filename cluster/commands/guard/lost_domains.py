"""Finds the changes that take a stack's last domain, or serve a domain without its password.

What only passes from one service to another is not lost. Neither is the domain of a service that is
removed, but a password is: it protects the paths of the stack's other services too.
"""

from collections.abc import Iterable, Iterator

from cluster.commands.guard.service_change import ServiceChange
from cluster.model.services.service import ServiceSpec
from stack.engine_api.extensions import HttpRoute, routes_of
from stack.engine_api.losses import Loss


def lost_domains(change: ServiceChange) -> Iterator[Loss]:
    """Yield the domain with which a stack would lose all its visitors."""
    staying = {spec.name for spec in change.staying}
    had = _routes(spec for spec in change.running_before if spec.name in staying)
    if had and not _routes(change.staying):
        first, *others = sorted({route.name for route in had})
        text = (
            f"{change.subject} no longer serves {', '.join((first, *others))}, and has no other"
            " domain: to keep it, deploy with the file that has `x-stack.http`, such as"
            " compose.stackyard.yaml"
        )
        yield Loss("domain", first, text, tuple(others))


def lost_passwords(change: ServiceChange) -> Iterator[Loss]:
    """Yield each domain that has had a password, and would be served without one."""
    former = _routes(service.spec for service in change.former_services)
    had = {route.name for route in former if route.password}
    routes = _routes(change.staying) if had else []
    protected = {route.name for route in routes if route.password}
    served = {route.name for route in routes if not route.redirect and not route.public}
    for domain in sorted((had & served) - protected):
        text = (
            f"{domain} loses its password, so everyone can visit it: to keep it, deploy with the"
            " file that has `password` for this domain"
        )
        yield Loss("password", domain, text)


def removed_domains(change: ServiceChange) -> Iterator[str]:
    """Name each domain or path that a stack no longer serves; that alone needs no consent."""
    kept = {route.address for route in _routes(change.staying)}
    for spec in change.running_before:
        for route in routes_of(spec.labels):
            if route.address not in kept:
                yield f"domain {route.address} is removed: service {spec.name} no longer serves it"


def _routes(specs: Iterable[ServiceSpec]) -> list[HttpRoute]:
    return [route for spec in specs for route in routes_of(spec.labels)]
