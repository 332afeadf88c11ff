"""Translates simple routers in a service's Traefik labels to ``x-stack.http``, for ``stack check``.

A router is simple if its rule has only hosts and perhaps a path prefix. The result is advice: no
deployment obeys such labels, as a middleware that it would drop may be the site's login.

This module matches text of Traefik: the names of its labels and options, and its rules.
"""

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from stack.check.project import Part, ServicePart
from stack.engine_api.proxy import DOMAIN, ROUTE_PATH

_LABEL: Final = r"traefik\.http\.(?P<kind>[a-z]+)\.(?P<name>[^.]+)\.(?P<setting>.+)"

_QUOTED: Final = r"""[`"]([^`"]*)[`"]"""
_HOST: Final = rf"Host\({_QUOTED}(?:,{_QUOTED})*\)"
_HOSTS: Final = rf"{_HOST}(?:\|\|{_HOST})*"
_PREFIX: Final = rf"PathPrefix\({_QUOTED}\)"
_OPERAND: Final = rf"(?:{_HOST}|\({_HOSTS}\))"  # "&&" binds more tightly than "||"
_SIMPLE_RULE: Final = rf"{_HOSTS}|{_OPERAND}(?:&&{_PREFIX})?|{_PREFIX}&&{_OPERAND}"

_PORT: Final = "loadbalancer.server.port"
_SCHEME: Final = "loadbalancer.server.scheme"
_PROTOCOLS: Final = {"http": "", "https": "https", "h2c": "grpc"}
_DEFAULT_PORT: Final = "80"

_KEPT_OF_ROUTER: Final = r"rule|service|priority|tls|tls\.certresolver|tls\.domains\[.*"
_PUBLIC_ENTRY_POINTS: Final = frozenset(
    {"web", "websecure", "web-secure", "secure", "http", "https"}
)
"""The usual names of ports 80 and 443. A router on another entry point may be a private one."""

_COMMON_MIDDLEWARES: Final = re.compile(
    r"entrypoints\.[^.\s]+\.http\.middlewares[= ](\S+)", re.IGNORECASE
)


class Translation(NamedTuple):
    """The equivalent of a service's routers, and what Traefik does beyond it."""

    line: str  # for the service in the compose file
    routers: tuple[str, ...]
    lost: tuple[str, ...]  # such as "the middleware auth (basicauth)"
    is_port_guessed: bool


class _Route(NamedTuple):
    address: str  # as x-stack.http has it
    protocol: str


def translated(
    service: ServicePart, part: Part, others: Iterable[ServicePart]
) -> Translation | None:
    """Translate the labels of `part`, the service or its ``deploy``; None if no router is simple.

    `others` are the project's services, any of which may define middlewares.
    """
    labels = _labels(part)
    backends = _sections(labels, "services")
    others = list(others)
    kinds = _middleware_kinds(others)
    routes: list[_Route] = []
    routers = []
    lost = []
    is_port_guessed = False
    for name, router in _sections(labels, "routers").items():
        backend = _backend(router, backends)
        targets = _targets(router.get("rule", ""))
        if backend is None or not targets:
            lost.append(f"the router {name}")
            continue
        port = backend.get(_PORT) or _lowest_port(service)
        is_port_guessed |= not port
        protocol = _PROTOCOLS[backend.get(_SCHEME, "http")]
        routes += (
            _Route(f"{host}:{port or _DEFAULT_PORT}{path}", protocol) for host, path in targets
        )
        routers.append(name)
        lost += _lost_middlewares(router.get("middlewares", ""), kinds)
        lost += _lost_settings(name, router, backend)
    if not routes:
        return None
    for names in _common_middlewares(others):
        lost += _lost_middlewares(names, kinds)
    return Translation(_line(routes), tuple(routers), tuple(dict.fromkeys(lost)), is_port_guessed)


def _labels(part: Part) -> dict[str, str]:
    """Return the labels of a part with their names in lower case, as Traefik ignores the case."""
    labels = part.below("labels")
    return {name.lower(): labels.text(name) for name, _ in labels.children()}


def _sections(labels: Mapping[str, str], kind: str) -> dict[str, dict[str, str]]:
    """Return the settings in the labels ``traefik.http.KIND.NAME.SETTING``, by name."""
    sections: dict[str, dict[str, str]] = {}
    for label, value in labels.items():
        found = re.fullmatch(_LABEL, label)
        if found is not None and found["kind"] == kind:
            sections.setdefault(found["name"], {})[found["setting"]] = value
    return sections


def _middleware_kinds(services: Iterable[ServicePart]) -> dict[str, str]:
    """Return what each middleware that labels define is, such as "basicauth"."""
    kinds = {}
    for service in services:
        labels = _labels(service) | _labels(service.deploy)
        for name, settings in _sections(labels, "middlewares").items():
            kinds[name] = next(iter(settings)).partition(".")[0]
    return kinds


def _backend(
    router: Mapping[str, str], backends: Mapping[str, Mapping[str, str]]
) -> Mapping[str, str] | None:
    """Return the settings of a router's Traefik service; None unless that is a plain port here."""
    name = _without_provider(router.get("service", ""))
    if name:
        backend = backends.get(name)
    elif len(backends) <= 1:
        backend = next(iter(backends.values()), {})
    else:
        backend = None
    if backend is None or "loadbalancer.server.url" in backend:
        return None
    is_port = re.fullmatch("[0-9]{1,5}", backend.get(_PORT, _DEFAULT_PORT))
    return backend if is_port and backend.get(_SCHEME, "http") in _PROTOCOLS else None


def _without_provider(name: str) -> str:
    """Return a name as the labels define it; one of another provider keeps its suffix."""
    return name.strip().lower().removesuffix("@docker").removesuffix("@swarm")


def _targets(rule: str) -> list[tuple[str, str]]:
    """Return the host and path of each route of a rule; none unless the proxy can serve all."""
    rule = "".join(rule.split())
    if not re.fullmatch(_SIMPLE_RULE, rule):
        return []
    prefix = re.search(_PREFIX, rule)
    path = prefix[1].rstrip("/") if prefix else ""
    hosts = [host.lower() for host in re.findall(_QUOTED, re.sub(_PREFIX, "", rule))]
    if re.fullmatch(ROUTE_PATH, path) and all(re.fullmatch(DOMAIN, host) for host in hosts):
        return [(host, path) for host in hosts]
    return []


def _lowest_port(service: ServicePart) -> str:
    """Return the port that Traefik takes if no label names one; "" if only the image knows it."""
    exposed = [text.removesuffix("/tcp") for text, _ in service.texts("expose")]
    published = (port for port in service.items("ports") if port.text("protocol") in {"", "tcp"})
    ports = (*exposed, *(port.text("target") for port in published))
    return min((port for port in ports if re.fullmatch("[0-9]{1,5}", port)), key=int, default="")


def _lost_middlewares(names: str, kinds: Mapping[str, str]) -> Iterator[str]:
    """Yield the middlewares in a list, except redirects to HTTPS, which the proxy makes too."""
    for name in filter(None, map(_without_provider, names.split(","))):
        if name not in kinds:
            yield f"the middleware {name}"
        elif kinds[name] != "redirectscheme":
            yield f"the middleware {name} ({kinds[name]})"


def _lost_settings(
    name: str, router: Mapping[str, str], backend: Mapping[str, str]
) -> Iterator[str]:
    """Yield what else a router and its Traefik service set, and ``x-stack.http`` cannot say."""
    entry_points = set(router.get("entrypoints", "").lower().replace(",", " ").split())
    if entry_points and entry_points.isdisjoint(_PUBLIC_ENTRY_POINTS):
        yield f"the limit of {name} to entrypoints={', '.join(sorted(entry_points))}"
    for key in router:
        if key not in {"middlewares", "entrypoints"} and not re.fullmatch(_KEPT_OF_ROUTER, key):
            yield f"the setting {key}"
    yield from (f"the setting {key}" for key in backend if key not in {_PORT, _SCHEME})


def _common_middlewares(services: Iterable[ServicePart]) -> Iterator[str]:
    """Yield the lists of middlewares that Traefik's options or variables give to entry points."""
    for service in services:
        words = [text for text, _ in service.texts("command")]
        variables = service.below("environment")
        for name, _ in variables.children():
            words.append(f"{name.replace('_', '.')}={variables.text(name)}")
        yield from _COMMON_MIDDLEWARES.findall(" ".join(words))


def _line(routes: Iterable[_Route]) -> str:
    items = []
    for address, protocol in dict.fromkeys(routes):
        name = json.dumps(address)
        items.append(f"{{name: {name}, protocol: {protocol}}}" if protocol else name)
    value = items[0] if len(items) == 1 else f"[{', '.join(items)}]"
    return f"x-stack: {{http: {value}}}"
