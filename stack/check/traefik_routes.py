"""Translates simple routers in a service's Traefik labels to ``x-stack.http``, for ``stack check``.

A router is simple if its rule has only hosts and perhaps a path prefix. The result is advice: no
deployment obeys such labels, as a middleware that it would drop may be the site's login.

This module matches text of Traefik: the names of its labels and options, and its rules.
"""

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from stack.check.project import Section, ServicePart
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
    strips_prefix: bool


def translated(
    service: ServicePart, part: Section, others: Iterable[ServicePart]
) -> Translation | None:
    """Translate the labels of `part`, the service or its ``deploy``; None if no router is simple.

    `others` are the project's services, any of which may define middlewares.
    """
    labels = _labels(part)
    backends = _sections(labels, "services")
    others = list(others)
    middlewares = _middlewares(others)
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
        used = _names_in(router.get("middlewares", ""))
        _, prefix = targets[0]  # a rule has one path for all its hosts
        stripping = next((one for one in used if _strips(middlewares.get(one, {}), prefix)), "")
        if stripping:
            used.remove(stripping)
        for host, path in targets:
            address = f"{host}:{port or _DEFAULT_PORT}{path}"
            routes.append(_Route(address, protocol, strips_prefix=bool(stripping)))
        routers.append(name)
        lost += _lost_middlewares(used, middlewares)
        lost += _lost_settings(name, router, backend)
    if not routes:
        return None
    for names in _common_middlewares(others):
        lost += _lost_middlewares(_names_in(names), middlewares)
    return Translation(_line(routes), tuple(routers), tuple(dict.fromkeys(lost)), is_port_guessed)


def _labels(part: Section) -> dict[str, str]:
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


def _middlewares(services: Iterable[ServicePart]) -> dict[str, dict[str, str]]:
    """Return the settings of each middleware that labels define, such as "basicauth.users"."""
    middlewares: dict[str, dict[str, str]] = {}
    for service in services:
        middlewares |= _sections(_labels(service) | _labels(service.deploy), "middlewares")
    return middlewares


def _names_in(listed: str) -> list[str]:
    return list(filter(None, map(_without_provider, listed.split(","))))


def _strips(middleware: Mapping[str, str], path: str) -> bool:
    """Whether a middleware removes exactly a route's path from each of its requests.

    Traefik removes the first of the listed prefixes that a request has.
    """
    listed = middleware.get("stripprefix.prefixes", "")
    for prefix in filter(None, map(str.strip, listed.split(","))):
        if path.startswith(prefix) or prefix.startswith(f"{path}/"):
            return bool(path) and prefix.rstrip("/") == path
    return False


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


def _lost_middlewares(
    names: Iterable[str], middlewares: Mapping[str, Mapping[str, str]]
) -> Iterator[str]:
    """Yield the named middlewares, except redirects to HTTPS, which the proxy makes too."""
    for name in names:
        if name not in middlewares:
            yield f"the middleware {name}"
            continue
        kind = next(iter(middlewares[name])).partition(".")[0]
        if kind != "redirectscheme":
            yield f"the middleware {name} ({kind})"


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
    # A router that only redirects to HTTPS has the address of another one, without its middlewares.
    ordered = list(dict.fromkeys(routes))
    for route in ordered:
        if not route.strips_prefix and route._replace(strips_prefix=True) in ordered:
            continue
        name = json.dumps(route.address)
        settings = []
        if route.protocol:
            settings.append(f"protocol: {route.protocol}")
        if route.strips_prefix:
            settings.append("strip_prefix: true")
        items.append(f"{{name: {name}, {', '.join(settings)}}}" if settings else name)
    value = items[0] if len(items) == 1 else f"[{', '.join(items)}]"
    return f"x-stack: {{http: {value}}}"
