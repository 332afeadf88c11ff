"""Plans the Caddy that serves the domains of a `plan` under Compose; `caddyfile` configures it.

Only one container can have ports 80 and 443. So the first project with domains on a server is the
*front*, which has the Caddy service. Each later one is a *guest*: it has only its sites, and a
compose file that lets the front's Caddy read them and join its networks. Caddy joins networks that
the services have anyway, so that no service gets a new address or a new neighbour.
"""

import posixpath
from collections.abc import Collection, Iterator
from typing import Final, NamedTuple

from stack.engine.payloads import Json, Network, Service, stack_in
from stack.engine_api import proxy
from stack.engine_api.extensions import HttpRoute, routes_of
from stack.engine_api.well_known import IMAGE_LABEL, NAMESPACE_LABEL
from stack.features.migrate.departure.facts import Front
from stack.features.migrate.departure.plan import StackPlan, make_plan
from stack.features.migrate.departure.replicas import Replica
from stack.features.proxy.rules import IMAGE, ProxyOptions
from stack.translate.json_members import filled, member_at
from stack.translate.object_names import scoped

PROFILE: Final = "domains"
"""Keeps Caddy from starting while the cluster's proxy has its ports."""

CADDYFILE: Final = "caddy/Caddyfile"
GUEST_FILE: Final = "caddy/guest.yaml"
"""Both are relative to a project's directory."""

GUESTS: Final = "/etc/caddy-guests"
"""In Caddy's container: has a directory for each guest, with its Caddyfile."""

CERTIFICATES: Final = "certificates"
"""Among Caddy's secrets: the directory with the user's own certificates."""

_NAME: Final = "caddy-domains"
"""Of the service, and so a name in the networks of guests too, which may have a ``caddy``."""

_ISOLATING_OPTION: Final = "com.docker.network.bridge.enable_icc"
_ONLY_OWNER: Final = 0o400


class Target(NamedTuple):
    """A domain or a path of it, and the first replica of the service that has it."""

    route: HttpRoute
    replica: Replica


def targets_of(plan: StackPlan) -> list[Target]:
    """Return the routes of a stack. Of two for one address, the cluster follows the first."""
    firsts = (one for one in plan.replicas if not one.step and one.slot <= 1)
    by_age = sorted(firsts, key=lambda one: str(one.service.get("CreatedAt", "")))
    return [Target(route, one) for one in by_age for route in routes_of(one.spec["Labels"])]


def front_of(plan: StackPlan) -> Front:
    """Return the project whose Caddy serves a stack that has domains; it may be the stack's own."""
    if plan.facts.front is not None:
        return plan.facts.front
    parent = posixpath.dirname(plan.directory)
    earlier = (make_plan(plan.facts, stack, parent) for stack in plan.earlier)
    first = next(filter(targets_of, earlier), plan)
    return Front(first.stack, first.directory, _service_name(first))


def is_front(plan: StackPlan) -> bool:
    """Whether a stack that has domains gets the Caddy service."""
    return front_of(plan).stack == plan.stack


def options_of(plan: StackPlan) -> ProxyOptions:
    """Return the options of the cluster's proxy, or else the defaults."""
    return plan.facts.proxy_options or ProxyOptions()


def network_to(plan: StackPlan, replica: Replica) -> Network | None:
    """Return the network in which Caddy reaches a service; None for Caddy's own."""
    joined = (network for network, _ in plan.networks_of(replica))
    return min(joined, key=lambda one: (isolates(one), one["Name"]), default=None)


def isolates(network: Network) -> bool:
    """Whether the containers of a network cannot reach each other under Compose."""
    options = member_at(dict(network), "Options") or {}
    return options.get(_ISOLATING_OPTION, "").lower() in {"false", "f", "0"}


def own_name(plan: StackPlan) -> str:
    """Return the key of Caddy's own network and volume, which no object of the cluster has."""
    names = [one["Name"] for one in plan.facts.networks]
    names += (one["Name"] for one in plan.facts.volumes)
    names += plan.storage
    return _free(_NAME, {name.removeprefix(f"{plan.stack}_") for name in names})


def caddy_replica(plan: StackPlan) -> Replica:
    """Return Caddy as a replica, so that `deliveries` can fetch its image and its secrets."""
    labels = {NAMESPACE_LABEL: plan.stack}
    container: Json = {"Image": IMAGE}
    if deployed := plan.facts.proxy_service:
        spec = deployed["Spec"]
        labels |= filled({IMAGE_LABEL: spec["Labels"].get(IMAGE_LABEL)})
        original = spec["TaskTemplate"]["ContainerSpec"]
        container = {"Image": original["Image"], "Secrets": list(_secrets(plan, original))}
    name = _service_name(plan)
    spec = {
        "Name": scoped(plan.stack, name),
        "Labels": labels,
        "TaskTemplate": {"ContainerSpec": container},
    }
    return Replica(name, Service(ID=spec["Name"], Spec=spec), spec, "stopped")


def secrets_place(plan: StackPlan) -> str:
    """Return the directory of Caddy's secrets, relative to the project's."""
    return f"secrets/{_service_name(plan)}"


def secrets_target(plan: StackPlan) -> str:
    """Return where Caddy finds that directory."""
    return f"/run/secrets/{plan.stack}"


def has_own_certificate(plan: StackPlan, domain: str) -> bool:
    """Whether one of the certificates that the user has given the proxy covers a domain."""
    return domain in plan.facts.self_certified


def caddy_entry(plan: StackPlan, image: str, networks: Collection[str]) -> Json:
    """Return the service of a front, in the `networks` of these keys."""
    # Without addresses, the host_binding_ipv4 of a network that Caddy joins would close its ports.
    addresses = ["0.0.0.0"]  # noqa: S104
    if any(":" in one for one in plan.facts.addresses):
        addresses.append("[::]")
    ports = (proxy.HTTP_PORT, proxy.HTTPS_PORT)
    data = {"type": "volume", "source": own_name(plan), "target": "/data"}
    return {
        "image": image,
        "profiles": [PROFILE],
        "entrypoint": ["caddy", "run", "--config", "/etc/caddy/Caddyfile"],
        "environment": {"XDG_DATA_HOME": "/data"},
        "restart": "unless-stopped",
        "ports": [f"{address}:{port}:{port}" for port in ports for address in addresses],
        "volumes": [data, *_mounts(plan, ".", "/etc/caddy")],
        "networks": list(networks),
    }


def guest_file(plan: StackPlan, networks: Collection[str]) -> Json:
    """Return what a guest adds to the front's compose file, for the `networks` of these names."""
    front = front_of(plan)
    mounts = _mounts(plan, f"../{plan.stack}", f"{GUESTS}/{plan.stack}")
    # Under a second key, Compose would join one of the front's own networks twice.
    of_front = {one["Name"] for one in plan.facts.networks if stack_in(one) == front.stack}
    others = [name for name in networks if name not in of_front]
    keys = [name.removeprefix(f"{front.stack}_") for name in networks if name in of_front]
    return {
        "services": {front.service: {"volumes": mounts, "networks": [*keys, *others]}},
        "networks": {name: {"name": name, "external": True} for name in others},
    }


def _service_name(plan: StackPlan) -> str:
    return _free(_NAME, {one.name for one in plan.replicas})


def _free(name: str, taken: Collection[str]) -> str:
    while name in taken:
        name += "-x"
    return name


def _secrets(plan: StackPlan, container: Json) -> Iterator[Json]:
    """Yield those secrets of the cluster's proxy that a project needs."""
    needs_certificates = any(has_own_certificate(plan, one.route.name) for one in targets_of(plan))
    for reference in container.get("Secrets") or ():
        name = reference["File"]["Name"]
        if name.startswith(proxy.OWN_CERTIFICATE) and needs_certificates:
            name = f"{CERTIFICATES}/{name}.pem"
        elif name not in {proxy.CA_ROOT, proxy.CA_ACCOUNT} or not is_front(plan):
            continue
        yield {**reference, "File": {**reference["File"], "Name": name, "Mode": _ONLY_OWNER}}


def _mounts(plan: StackPlan, project: str, target: str) -> list[Json]:
    targets = {posixpath.dirname(CADDYFILE): target}
    if caddy_replica(plan).container.get("Secrets"):
        targets[secrets_place(plan)] = secrets_target(plan)
    return [
        {"type": "bind", "source": f"{project}/{place}", "target": there, "read_only": True}
        for place, there in targets.items()
    ]
