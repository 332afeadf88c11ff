"""Refuses a service that claims a domain of another stack, or a path of another service."""

from collections.abc import Iterator
from itertools import islice
from typing import Final

from cluster.errors import AlreadyExists, FailedPrecondition
from cluster.features.proxy.rules import credentials
from cluster.model.ids import NetworkId
from cluster.model.service import ServiceSpec
from cluster.rules.extensions import PLACE
from cluster.store.admission import Leaving
from cluster.store.formats import use_format
from cluster.store.proxy import is_older, mounted_secrets, owner_of, proxy_service
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.extensions import port_settings_of, routes_of
from stack.engine_api.proxy import SERVICE, UP_AGAIN

MAX_DOMAINS: Final = 1000
"""The leader reads the certificates of all domains at once."""


def check_domains(tx: Transaction, spec: ServiceSpec, leaving: Leaving) -> None:
    """Check that no other service has a domain of this one; `state` has its present spec.

    Services of its stack that are `leaving` do not count, by name; with None, none of them does.

    Raises:
        AlreadyExists: one has.
        FailedPrecondition: the cluster has too many domains, or a password is invalid.
    """
    state = tx.state
    if spec.name == SERVICE:  # an older leader would not serve it
        use_format(tx, 2 if is_older(spec.task_template) else 3, "the reverse proxy")
    if not (routes := routes_of(spec.labels)):
        return
    domains = state.services.index("domain")
    secrets = mounted_secrets(state, spec)
    new = {route.name for route in routes if route.name not in domains}
    if new and len(domains) + len(new) > MAX_DOMAINS:
        raise FailedPrecondition(
            f"the limit is {MAX_DOMAINS} domains in a cluster: remove some, or use paths"
        ).at(f"{PLACE}.http")
    for number, route in enumerate(routes):
        place = f"{PLACE}.http[{number}]"
        if route.password or route.protocol:  # an older leader would ignore them
            use_format(tx, 3, "passwords and protocols of domains")
        if route.password in secrets and not credentials(secrets[route.password]):
            raise FailedPrecondition(
                f"the secret for the password of {route.name} must have 1 to 20 lines "
                "USER:PASSWORD of up to 180 bytes, with the password itself and not its hash"
            ).at(place)
        # All services with a domain have the same owner, so the first one speaks for them.
        first = islice(_others(state, "domain", route.name, spec), 1)
        taken = [(route.name, one) for one in first if owner_of(one) != owner_of(spec)]
        if leaving is not None:
            same = _others(state, "route", route.address, spec)
            taken += ((route.address, one) for one in same if one.name not in leaving)
        for address, other in taken:
            way = "choose another domain, or remove it there first"
            raise AlreadyExists(f"{address} belongs to service {other.name}: {way}").at(place)


def _others(state: ClusterState, index: str, key: str, spec: ServiceSpec) -> Iterator[ServiceSpec]:
    found = map(state.services.get, state.services.index(index).get(key, ()))
    return (one.spec for one in found if one and one.spec.name != spec.name)


def domain_warnings(state: ClusterState, spec: ServiceSpec) -> Iterator[str]:
    """Yield what a service loses by joining the ingress network, where the proxy reaches it."""
    if (proxy := proxy_service(state)) and is_older(proxy.spec.task_template):
        for name in (one.name for one in routes_of(spec.labels) if one.password or one.protocol):
            yield f"{name} is not served, as the reverse proxy is too old for it: {UP_AGAIN}"
    guarded = {p.target for p in port_settings_of(spec.labels) if p.allow and p.protocol == "tcp"}
    for port in sorted(guarded & {route.port for route in routes_of(spec.labels)}):
        yield (
            f"service {spec.name}: port {port} is open to everyone through the reverse proxy, as "
            "x-allow limits only the published port: remove http if it must stay private"
        )
    targets = spec.task_template.networks if routes_of(spec.labels) else ()
    own = [network for one in targets if (network := state.network(NetworkId(one.target)))]
    if own and all(network.spec.internal for network in own):
        yield f"service {spec.name}: http gives it outbound access despite its internal networks"
