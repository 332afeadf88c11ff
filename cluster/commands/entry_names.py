"""Keeps a name at the entry with one stack, and each of its paths with one service.

`service_validation` and `stacks` call it wherever a service gets a spec.
"""

from __future__ import annotations

from collections.abc import Container, Iterator
from typing import Final

from cluster.errors import AlreadyExists, FailedPrecondition
from cluster.model.ids import NetworkId
from cluster.model.service import Service, ServiceSpec
from cluster.model.stack import stack_of
from cluster.orchestrator.update_failures import is_in_progress
from cluster.rules.extensions import PLACE
from cluster.store.state import ClusterState
from stack.engine_api.entry import FEATURE, SERVICE
from stack.engine_api.extensions import HttpRoute, routes_of

MAX_NAMES: Final = 1000
"""The leader reads the certificates of all names at once."""


def check_names(
    state: ClusterState, spec: ServiceSpec, *, leaving: Container[str] | None = ()
) -> None:
    """Check that no other service has a name of this one; `state` has its present spec, if any.

    Services of its stack that are `leaving` do not count, by name; with None, none of them does.

    Raises:
        AlreadyExists: one has.
        FailedPrecondition: the cluster has too many names, or no node for the entry.
    """
    if spec.name == SERVICE and not any(node.supports(FEATURE) for node in state.nodes):
        raise FailedPrecondition("no node can run the entry: it needs one without --forbid exec")
    stack, routes = stack_of(spec.labels), routes_of(spec.labels)
    if not routes:
        return
    claims = [(one, route) for one in state.services for route in _claims(one)]
    names = {route.name for _, route in claims}
    if len(names | {route.name for route in routes}) > max(MAX_NAMES, len(names)):
        raise FailedPrecondition(f"a cluster has at most {MAX_NAMES} names").at(f"{PLACE}.http")
    numbers = {
        key: n for n, route in enumerate(routes) for key in (route.name, f"/{route.address}")
    }
    for other, route in claims:
        if other.spec.name == spec.name:
            continue
        if not stack or stack_of(other.spec.labels) != stack:
            key = route.name
        elif leaving is None or other.spec.name in leaving:
            continue
        else:
            key = f"/{route.address}" if route in routes_of(other.spec.labels) else ""
        if key in numbers:
            raise AlreadyExists(
                f"{key.lstrip('/')} belongs to service {other.spec.name}: choose another name, or "
                "remove it there first"
            ).at(f"{PLACE}.http[{numbers[key]}]")


def _claims(service: Service) -> Iterator[HttpRoute]:
    """Yield the routes of a service, with those to which a failing update would return."""
    yield from routes_of(service.spec.labels)
    if service.previous_spec is not None and is_in_progress(service.update_status):
        yield from routes_of(service.previous_spec.labels)


def entry_warnings(state: ClusterState, spec: ServiceSpec) -> Iterator[str]:
    """Yield what a service loses in the network of published ports, where the entry reaches it."""
    targets = spec.task_template.networks if routes_of(spec.labels) else ()
    own = [network for one in targets if (network := state.network(NetworkId(one.target)))]
    if any(network.is_encrypted for network in own) and not any(
        network.spec.ingress and network.is_encrypted for network in state.networks
    ):
        yield (
            f"service {spec.name}: requests from the entry cross nodes in clear, as the network "
            "ingress is not encrypted; it is in a cluster made with `stack cluster init --encrypt`"
        )
    if own and all(network.spec.internal for network in own):
        yield f"service {spec.name}: with http it can reach the outside, as with a published port"
