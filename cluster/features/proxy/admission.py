"""Refuses a service that claims a domain of another stack, or a path of another service."""

from collections.abc import Iterator
from itertools import islice
from typing import Final

from cluster.errors import AlreadyExists, FailedPrecondition
from cluster.model.ids import NetworkId
from cluster.model.service import ServiceSpec
from cluster.rules.extensions import PLACE
from cluster.store.admission import Leaving
from cluster.store.formats import use_format
from cluster.store.proxy import owner_of
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.extensions import port_settings_of, routes_of
from stack.engine_api.proxy import FEATURE, SERVICE

MAX_DOMAINS: Final = 1000
"""The leader reads the certificates of all domains at once."""


def check_domains(tx: Transaction, spec: ServiceSpec, leaving: Leaving) -> None:
    """Check that no other service has a domain of this one; `state` has its present spec.

    Services of its stack that are `leaving` do not count, by name; with None, none of them does.

    Raises:
        AlreadyExists: one has.
        FailedPrecondition: the cluster has too many domains, or no node for the reverse proxy.
    """
    state = tx.state
    if spec.name == SERVICE and not any(node.supports(FEATURE) for node in state.nodes):
        raise FailedPrecondition("the reverse proxy needs a node without --forbid exec")
    if spec.name == SERVICE:  # an older leader would not serve it
        use_format(tx, 2, "the reverse proxy")
    if not (routes := routes_of(spec.labels)):
        return
    domains = state.services.index("domain")
    new = {route.name for route in routes if route.name not in domains}
    if new and len(domains) + len(new) > MAX_DOMAINS:
        raise FailedPrecondition(
            f"the limit is {MAX_DOMAINS} domains in a cluster: remove some, or use paths"
        ).at(f"{PLACE}.http")
    for number, route in enumerate(routes):
        # All services with a domain have the same owner, so the first one speaks for them.
        for other in islice(_others(state, "domain", route.name, spec), 1):
            if owner_of(other) != owner_of(spec):
                raise _taken(route.name, other, number)
        if leaving is not None:
            for other in _others(state, "route", route.address, spec):
                if other.name not in leaving:
                    raise _taken(route.address, other, number)


def _others(state: ClusterState, index: str, key: str, spec: ServiceSpec) -> Iterator[ServiceSpec]:
    found = map(state.services.get, state.services.index(index).get(key, ()))
    return (one.spec for one in found if one and one.spec.name != spec.name)


def _taken(address: str, other: ServiceSpec, number: int) -> AlreadyExists:
    return AlreadyExists(
        f"{address} belongs to service {other.name}: choose another domain, or remove it there "
        "first"
    ).at(f"{PLACE}.http[{number}]")


def domain_warnings(state: ClusterState, spec: ServiceSpec) -> Iterator[str]:
    """Yield what a service loses by joining the ingress network, where the proxy reaches it."""
    guarded = {p.target for p in port_settings_of(spec.labels) if p.allow and p.protocol == "tcp"}
    for port in sorted(guarded & {route.port for route in routes_of(spec.labels)}):
        yield (
            f"service {spec.name}: port {port} is open to everyone through the reverse proxy, as "
            "x-allow limits only the published port: remove http if it must stay private"
        )
    targets = spec.task_template.networks if routes_of(spec.labels) else ()
    own = [network for one in targets if (network := state.network(NetworkId(one.target)))]
    if own and all(network.spec.internal for network in own):
        yield f"service {spec.name}: with http it can reach the outside, as with a published port"
