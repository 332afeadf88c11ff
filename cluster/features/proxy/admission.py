"""Refuses a service that claims a domain of another stack, or a path of another service.

A wildcard counts as all the domains that it covers, except those that previews have got before it.
An ordinary stack may take the domain of a preview, which is then no longer served there.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from cluster.commands.limited_ports import as_written
from cluster.errors import AlreadyExists, FailedPrecondition
from cluster.features.proxy import previews
from cluster.features.proxy.rules import MAX_LOGIN_BYTES, MAX_LOGINS, credentials
from cluster.model.ids import NetworkId
from cluster.model.services.service import ServiceSpec
from cluster.model.stack import stack_of
from cluster.rules.extensions import PLACE
from cluster.store.previews import is_preview
from cluster.store.proxy import (
    is_proxy,
    lacking_ports,
    mounted_secrets,
    owner_of,
    proxy_service,
    wildcard_over,
)
from cluster.store.state import ClusterState, Leaving, Writer, port_key
from stack.engine_api.extensions import HttpRoute, port_settings_of, routes_of
from stack.engine_api.proxy import HAND_OVER, HTTPS_PORT, WILDCARD
from stack.engine_api.wording import counted

MAX_DOMAINS: Final = 1000
"""The leader reads the certificates of all domains at once."""


def check_domains(tx: Writer, spec: ServiceSpec, leaving: Leaving) -> None:
    """Check the routes of a service that is to get `spec`.

    `leaving` names the services of its stack that are about to give up their paths. If it is None,
    only the domains of other stacks are checked.

    Raises:
        AlreadyExists: another stack has one of the domains, or another service one of the paths.
        FailedPrecondition: the cluster has too many domains, or a password is invalid.
    """
    state = tx.state
    routes = routes_of(spec.labels)
    if not routes:
        return
    _check_number(state, spec, routes)
    secrets = mounted_secrets(state, spec)
    covered = _covered_domains(state, routes)
    for number, route in enumerate(routes):
        place = f"{PLACE}.http[{number}]"
        if route.password in secrets and not credentials(secrets[route.password]):
            raise FailedPrecondition(
                f"the secret for the password of {route.name} must have 1 to {MAX_LOGINS} lines "
                f"USER:PASSWORD of up to {MAX_LOGIN_BYTES} bytes, with the password itself and not "
                "its hash, in UTF-8"
            ).at(place)
        for lead, other in _conflicts(state, spec, route, covered, leaving):
            rest = f"service {other.name}: choose another domain, or remove it there first"
            raise AlreadyExists.conflict("service", lead, rest).at(place)


def new_routes(state: ClusterState, spec: ServiceSpec) -> list[tuple[int, HttpRoute]]:
    """Return the routes of a spec that its service does not have yet, with their positions."""
    service = state.service_by_name(spec.name)
    present = set(routes_of(service.spec.labels)) if service is not None else set()
    numbered = enumerate(routes_of(spec.labels))
    return [(number, route) for number, route in numbered if route not in present]


def domain_warnings(state: ClusterState, spec: ServiceSpec) -> Iterator[str]:
    """Yield the routes that are not served, and the protections that routes take from a service."""
    routes = routes_of(spec.labels)
    yield from _wildcard_warnings(state, routes)
    yield from _taken_from_previews(state, spec)
    yield from _port_warnings(state, spec)
    yield from _private_below_public(spec, routes)
    ports = port_settings_of(as_written(spec).labels)
    guarded = {port.target for port in ports if port.allow and port.protocol == "tcp"}
    for port in sorted(guarded & {route.port for route in routes}):
        yield (
            f"service {spec.name}: port {port} is open to everyone through the reverse proxy, as "
            "x-allow limits only the published port: remove http if it must stay private"
        )
    if routes and _has_only_internal_networks(state, spec):  # routes add the ingress network
        yield f"service {spec.name}: http gives it outbound access despite its internal networks"


def _check_number(state: ClusterState, spec: ServiceSpec, routes: Sequence[HttpRoute]) -> None:
    """Refuse new domains beyond the limit; previews have a limit of their own."""
    domains = state.services.index("domain")
    new = {route.name for route in routes if route.name not in domains}
    if not new:
        return
    of_previews = len(previews.domains_of_previews(state))
    if _is_of_preview(state, spec):
        room = previews.MOST_DOMAINS - of_previews
        text = (
            f"the limit is {previews.MOST_DOMAINS} domains for all previews: remove some previews"
        )
    else:
        room = MAX_DOMAINS - (len(domains) - of_previews)
        text = f"the limit is {MAX_DOMAINS} domains in a cluster: remove some, or use paths"
    if len(new) > room:
        raise FailedPrecondition(text).at(f"{PLACE}.http").naming_no_others()


def _covered_domains(state: ClusterState, routes: Sequence[HttpRoute]) -> dict[str, list[str]]:
    """Return the cluster's domains that each wildcard among the routes covers."""
    covered: dict[str, list[str]] = {
        one.name: [] for one in routes if one.name.startswith(WILDCARD)
    }
    if covered:
        for name in state.services.index("domain"):
            if wildcard_over(name) in covered:
                covered[wildcard_over(name)].append(name)
    return covered


def _wildcard_warnings(state: ClusterState, routes: Sequence[HttpRoute]) -> Iterator[str]:
    """Yield the wildcards that lack names; these are only counted, as a token may read this."""
    for wildcard, names in _covered_domains(state, routes).items():
        if number := sum(previews.is_of_preview(state, name) for name in names):
            yield f"{wildcard} does not serve {counted(number, 'name')} of previews until they end"


def _taken_from_previews(state: ClusterState, spec: ServiceSpec) -> Iterator[str]:
    """Yield the domains that previews lose; these are not named, as a token may read this."""
    if _is_of_preview(state, spec) or not state.stacks.count("preview", ""):
        return
    for name in dict.fromkeys(route.name for route in routes_of(spec.labels)):
        if any(_is_of_preview(state, one.spec) for one in state.services.each("domain", name)):
            yield f"service {spec.name} takes {name} from a preview, which is not served there now"


def _port_warnings(state: ClusterState, spec: ServiceSpec) -> Iterator[str]:
    """Yield the ports that a service takes back from the proxy, and domains that lack port 443."""
    proxy = proxy_service(state)
    if proxy is None or is_proxy(spec):
        return
    named = set(map(port_key, spec.ports))
    for port in proxy.endpoint.ports:
        if port_key(port) in named:
            number = port.published_port
            yield f"service {spec.name} takes port {number} back from the reverse proxy"
    is_lacking = HTTPS_PORT in lacking_ports(state)
    if is_lacking and routes_of(spec.labels) and state.services.find("port", f"{HTTPS_PORT}/tcp"):
        yield (
            f"service {spec.name}: the reverse proxy serves no domain while another service "
            f"publishes port {HTTPS_PORT}; {HAND_OVER}"
        )


def _private_below_public(spec: ServiceSpec, routes: Sequence[HttpRoute]) -> Iterator[str]:
    """Yield the routes whose password a client avoids by spelling their path in another case."""
    public = {route.address for route in routes if route.public}
    for route in routes:
        if route.public:
            continue
        parts = route.address.split("/")
        above = ("/".join(parts[:length]) for length in range(len(parts)))
        if address := next((one for one in above if one in public), ""):
            yield (
                f"service {spec.name}: {route.address} lies below the public {address}, so it needs"
                " no password if the service also answers to that path in upper case: make only"
                " the paths public that need it, or move the private one"
            )


def _conflicts(
    state: ClusterState,
    spec: ServiceSpec,
    route: HttpRoute,
    covered: Mapping[str, Sequence[str]],
    leaving: Leaving,
) -> Iterator[tuple[str, ServiceSpec]]:
    """Yield each service that is in a route's way, with the words that lead up to its name."""
    for name in _claimed_names(state, spec, route, covered):
        rivals = _others(state, "domain", name, spec)
        if _is_of_preview(state, spec):  # an ordinary stack may have taken the domain
            rivals = (one for one in rivals if owner_of(one) != owner_of(spec))
        # These services all have the same owner, so the first one speaks for them.
        first = next(rivals, None)
        if first is not None and owner_of(first) != owner_of(spec):
            relation = "belongs to" if name == route.name else "overlaps a domain of"
            yield f"{route.name} {relation}", first
    if leaving is not None:
        for other in _others(state, "route", route.address, spec):
            if other.name not in leaving:
                yield f"{route.address} belongs to", other


def _claimed_names(
    state: ClusterState, spec: ServiceSpec, route: HttpRoute, covered: Mapping[str, Sequence[str]]
) -> Iterator[str]:
    """Yield the domains that no other stack may have beside a route.

    A preview must not keep a wildcard from another stack, nor take a name from one. So the two
    overlap only if the preview was first. The proxy prefers its exact name then.
    """
    yield route.name
    if not previews.has_had(state, stack_of(spec.labels), route.name):
        yield wildcard_over(route.name)
    for name in covered.get(route.name, ()):
        if not previews.is_of_preview(state, name):
            yield name


def _others(state: ClusterState, index: str, key: str, spec: ServiceSpec) -> Iterator[ServiceSpec]:
    """Yield the specs of the other services that an index has under a key.

    Those of previews are not in the way of an ordinary stack.
    """
    for service_id in state.services.index(index).get(key, ()):
        service = state.services.get(service_id)
        if service is None or service.spec.name == spec.name:
            continue
        gives_way = _is_of_preview(state, service.spec) and not _is_of_preview(state, spec)
        if not gives_way:
            yield service.spec


def _is_of_preview(state: ClusterState, spec: ServiceSpec) -> bool:
    return is_preview(state, stack_of(spec.labels))


def _has_only_internal_networks(state: ClusterState, spec: ServiceSpec) -> bool:
    found = (state.network(NetworkId(joined.target)) for joined in spec.task_template.networks)
    networks = [network for network in found if network is not None]
    return bool(networks) and all(network.spec.internal for network in networks)
