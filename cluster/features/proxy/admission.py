"""Refuses a service that claims a domain of another stack, or a path of another service."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from cluster.errors import AlreadyExists, FailedPrecondition
from cluster.model.ids import NetworkId
from cluster.model.service import ServiceSpec
from cluster.rules.extensions import PLACE
from cluster.store.admission import Leaving
from cluster.store.formats import use_format
from cluster.store.proxy import claimed_routes, owner_of
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.extensions import routes_of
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
    claims = [(one.spec, route) for one, route, _ in claimed_routes(state)]
    names, own = {route.name for _, route in claims}, {route.name for route in routes}
    if len(names | own) > max(MAX_DOMAINS, len(names)):
        raise FailedPrecondition(f"the limit is {MAX_DOMAINS} domains").at(f"{PLACE}.http")
    for other, theirs in claims:
        if other.name == spec.name or theirs.name not in own:
            continue
        is_foreign = owner_of(other) != owner_of(spec)
        if not is_foreign and (leaving is None or other.name in leaving):
            continue
        for number, route in enumerate(routes):
            if route.name == theirs.name and (is_foreign or route.path == theirs.path):
                raise AlreadyExists(
                    f"{route.name if is_foreign else route.address} belongs to service "
                    f"{other.name}: choose another domain, or remove it there first"
                ).at(f"{PLACE}.http[{number}]")


def domain_warnings(state: ClusterState, spec: ServiceSpec) -> Iterator[str]:
    """Yield what a service loses by joining the ingress network, where the proxy reaches it."""
    targets = spec.task_template.networks if routes_of(spec.labels) else ()
    own = [network for one in targets if (network := state.network(NetworkId(one.target)))]
    if any(network.is_encrypted for network in own) and not any(
        network.spec.ingress and network.is_encrypted for network in state.networks
    ):
        yield (
            f"service {spec.name}: requests from the reverse proxy cross nodes unencrypted: the "
            "ingress network is encrypted only in a cluster made by `stack cluster init --encrypt`"
        )
    if own and all(network.spec.internal for network in own):
        yield f"service {spec.name}: with http it can reach the outside, as with a published port"
