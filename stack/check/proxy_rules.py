"""Defines the rules of ``stack check`` about Traefik and Caddy, which find services by labels."""

import re
from collections.abc import Iterator
from typing import NamedTuple

from stack.check.project import Project, Section, ServicePart
from stack.check.rule import Found, RuleTable, Severity
from stack.check.traefik_routes import translated

OF_STACKD = "/run/stackyard"  # the directory: a mounted socket is dead after stackd restarts
_SOCKET = f"unix://{OF_STACKD}/stackd.sock"
_FIRST_WORD = re.compile(r"([a-z]+)(?:_\d+)?(?:\.|$)")  # of labels such as caddy_1.tls


class Proxy(NamedTuple):
    """A reverse proxy that is configured by labels."""

    image: str  # the last part of its image's name
    label: str  # the first word of its labels
    reader: str  # the part of it that reads the labels, for messages
    setting: str  # how to make it ask stackd, for messages


_TRAEFIK = Proxy(
    image="traefik",
    label="traefik",
    reader="Traefik's swarm provider",
    setting=(
        f"replace --providers.docker by --providers.swarm.endpoint={_SOCKET} (Traefik 3). Move the "
        "traefik labels of all services to deploy.labels, each with its port: "
        "traefik.http.services.NAME.loadbalancer.server.port"
    ),
)
_CADDY = Proxy(
    image="caddy-docker-proxy",
    label="caddy",
    reader="caddy-docker-proxy",
    setting=(
        f"set DOCKER_HOST={_SOCKET} and CADDY_INGRESS_NETWORKS=NETWORK. Move the caddy labels of "
        "all services to deploy.labels"
    ),
)

RULES = RuleTable()


def proxy_of(service: ServicePart) -> Proxy | None:
    """Return the proxy that a service is, going by its image; None if it is none."""
    image = service.text("image").partition("@")[0].rpartition("/")[2].partition(":")[0]
    return next((one for one in (_TRAEFIK, _CADDY) if one.image == image), None)


@RULES.add(
    "proxy-labels",
    Severity.WARNING,
    "Labels for a proxy on containers",
    "Traefik's swarm provider and caddy-docker-proxy find the tasks of all nodes by the labels of "
    "the service. The 'labels' key sets container labels, which they do not see.",
    "move them to deploy.labels, unless your proxy runs on the Docker socket as under Compose",
    in_deploy=True,
)
def _proxy_labels(project: Project) -> Found:
    for service in (one for one in project.services if not one.below("x-stack").has("http")):
        for proxy in (_TRAEFIK, _CADDY):
            labels = _labels(service, proxy)
            if labels and not _labels(service.deploy, proxy) and not _is_off(service):
                text = f"{proxy.reader} needs {labels[0]} in deploy.labels, not on the containers"
                yield service.at("labels"), text


@RULES.add(
    "proxy-provider",
    Severity.WARNING,
    "Proxy that cannot discover the cluster's services",
    "Only the stackd of a manager knows the services. Traefik's docker provider ignores them.",
    "keep it on managers: deploy.placement.constraints: [node.role == manager]",
    in_deploy=True,
)
def _proxy_provider(project: Project) -> Found:
    for service in project.services:
        proxy = proxy_of(service)
        sources = (mount.text("source") for mount in service.items("volumes"))
        if proxy is None or not any(OF_STACKD in source for source in sources):
            continue  # the rule engine-socket covers a mount of the engine's socket
        if not service.is_pinned:
            yield service.place, f"{proxy.reader} finds no services while it runs on a worker"
        settings = _settings(service)
        if proxy is _TRAEFIK and "providers.docker" in settings and "swarm" not in settings:
            text = "Traefik's docker provider finds no services: the swarm provider does"
            yield service.at("command"), text, proxy.setting


@RULES.add(
    "proxy-port",
    Severity.WARNING,
    "Service for Traefik without a port",
    "Traefik's swarm provider takes no port from the image, and ignores the service.",
    "add traefik.http.services.NAME.loadbalancer.server.port to deploy.labels",
    in_deploy=True,
)
def _proxy_port(project: Project) -> Found:
    for service, proxy in _served(project):
        labels = " ".join(_labels(service.deploy, proxy)).lower()
        if proxy is _TRAEFIK and ".routers." in labels and ".loadbalancer.server." not in labels:
            yield service.deploy.at("labels"), f"no label gives Traefik the port of {service.name}"


@RULES.add(
    "proxy-network",
    Severity.WARNING,
    "Proxy that may not reach a service",
    "A proxy answers 502 or 504 if it picks a service's address on a network it has not joined.",
    "put both into one network; for a service with several, name it in the label "
    "traefik.swarm.network, as 'docker network ls' shows it",
    in_deploy=True,
)
def _proxy_network(project: Project) -> Found:
    for service, proxy in _served(project):
        own = _networks(service)
        labels = service.deploy.below("labels")
        proxies = [one for one in project.services if proxy_of(one) is proxy]
        reached = {network for one in proxies for network in _networks(one)}
        is_named = labels.has("traefik.swarm.network") or labels.has("traefik.docker.network")
        is_named |= any(re.search(r"providers\.\w+\.network", _settings(one)) for one in proxies)
        if not proxies or any(one.has("network_mode") for one in (service, *proxies)):
            continue  # the networks of another stack's proxy, or of a network_mode, are unknown
        proxy_name = proxies[0].name
        unreached = sorted(own - reached)
        if own.isdisjoint(reached):
            yield service.at("networks"), f"{service.name} shares no network with {proxy_name}"
        elif proxy is _TRAEFIK and not is_named and unreached:
            text = f"Traefik may take the address in {unreached[0]}, which {proxy_name} is not in"
            yield service.at("networks"), text


@RULES.add(
    "traefik-route",
    Severity.NOTE,
    "Traefik rule that the built-in reverse proxy can serve",
    "The built-in proxy reads no labels. Of Traefik's middlewares it replaces only redirectscheme, "
    "and stripprefix for the router's own path. Its paths match whole segments, so /api does not "
    "match /apis.",
    "keep Traefik, or add the printed x-stack.http line; see docs/reference/reverse-proxy.md",
)
def _traefik_route(project: Project) -> Found:
    for service in project.services:
        part = service.deploy if _labels(service.deploy, _TRAEFIK) else service
        if not _labels(part, _TRAEFIK) or _is_off(part) or service.below("x-stack").has("http"):
            continue
        found = translated(service, part, project.services)
        if found is None:
            continue
        text = f"the built-in reverse proxy can replace Traefik's router {', '.join(found.routers)}"
        if found.is_port_guessed:
            text += " if the container listens on port 80"
        if found.lost:
            text += f", but that would lose {', '.join(found.lost)}"
        yield part.at("labels"), text, f"keep Traefik, or give {service.name} this: {found.line}"


def _served(project: Project) -> Iterator[tuple[ServicePart, Proxy]]:
    """Yield each service that has labels for a proxy in ``deploy.labels``, with that proxy."""
    for service in project.services:
        for proxy in (_TRAEFIK, _CADDY):
            if _labels(service.deploy, proxy) and not _is_off(service.deploy):
                yield service, proxy


def _labels(part: Section, proxy: Proxy) -> list[str]:
    names = ((name, _FIRST_WORD.match(name)) for name, _ in part.below("labels").children())
    return [name for name, first in names if first and first[1] == proxy.label]


def _is_off(part: Section) -> bool:
    return part.below("labels").text("traefik.enable").lower() == "false"


def _networks(service: ServicePart) -> set[str]:
    return {name for name, _ in service.below("networks").children()} or {"default"}


def _settings(service: ServicePart) -> str:
    """Return Traefik's options and variables, both in the spelling of options."""
    words = [text for text, _ in service.texts("command")]
    words += [name.replace("_", ".") for name, _ in service.below("environment").children()]
    return " ".join(words).lower()
