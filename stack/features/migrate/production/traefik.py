"""Reads the `proxy_rules` of Traefik from labels, options and configuration files.

This module matches text of Traefik: the names of its labels, options and files.
"""

import itertools
import re
import tomllib
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

import yaml

from stack.check.traefik_routes import (
    Router,
    hosts_in,
    lost_middlewares,
    middlewares_in,
    routers_in,
)
from stack.features.migrate.production.proxy_rules import Backend, OldProxy, Rule
from stack.features.migrate.production.traefik_entry_points import lost_settings, with_entry_points

_SUFFIXES: Final = (".toml", ".yaml", ".yml")
_STATIC_FILES: Final = ("/etc/traefik/traefik", "/root/.config/traefik", "/traefik")
_UNREADABLE: Final = "unreadable"  # the only setting of a file that is invalid, or is a template

_CHANGING_ALL_ROUTERS: Final = re.compile(
    r"providers\.docker\.constraints|providers\.(?!docker|file|providers)\w+"
    r"|tls\.options\.default\.(?!m..version|ciphersuites|curvepreferences|snistrict|alpn|prefer)\w+"
    r"|serverstransport\.(?!insecureskipverify|maxidleconnsperhost|forwardingtimeouts)\w+"
)


def rules_of(proxy: OldProxy) -> Iterator[Rule]:
    """Yield a rule for each router, and for each setting that changes all routers."""
    static = _static_settings(proxy)
    dynamic = _dynamic_settings(proxy, static)
    default = static.get("providers.docker.exposedbydefault", "true")
    served = [one for one in proxy.backends if _is_true(one.labels.get("traefik.enable", default))]
    of_files = {f"traefik.{name}": value for name, value in dynamic.items()}
    middlewares = middlewares_in(one.labels for one in served)
    middlewares |= {f"{name}@file": one for name, one in middlewares_in([of_files]).items()}
    if lost := tuple(dict.fromkeys(_lost_for_all(static | dynamic, middlewares))):
        yield Rule("Traefik's configuration", lost=lost, is_for_all_hosts=True)
    routers = [_routers_of(backend, middlewares) for backend in served]
    for backend, own in zip(served, routers, strict=True):
        for router in own:
            hidden = tuple(_hidden_by(router, itertools.chain(*routers)))
            for rule in _of_router(router, backend.full_name, backend):
                rule_with_order = rule._replace(lost=rule.lost or hidden)
                yield with_entry_points(rule_with_order, router, static | dynamic, proxy)
        has_own_rule = any("rule" in router.settings for router in own)
        if "providers.docker.defaultrule" in static and not has_own_rule:
            yield Rule(backend.full_name, lost=("a name from Traefik's defaultRule",))
        yield from _without_http(backend.labels, backend.full_name)
    for router in routers_in(of_files, middlewares | middlewares_in([of_files]), ""):
        yield from _of_router(router._replace(routes=()), "Traefik's files", None)
    yield from _without_http(of_files, "Traefik's files")


def _routers_of(backend: Backend, middlewares: Mapping[str, Mapping[str, str]]) -> list[Router]:
    lowest_port = str(backend.exposed[0]) if backend.exposed else ""
    return list(routers_in(backend.labels, middlewares, lowest_port))


def _of_router(router: Router, place: str, backend: Backend | None) -> Iterator[Rule]:
    hosts = tuple(hosts_in(router.settings.get("rule", "")))
    name = f"the router {router.name} of {place}"
    service = router.settings.get("service", "")
    is_plain_http = router.settings.get("entrypoints") in {"web", "http"}
    has_only_redirects = "middlewares" in router.settings and not router.lost
    if not router.routes and is_plain_http and has_only_redirects:
        return  # the built-in proxy redirects to HTTPS too
    if service.endswith("@internal") and service != "noop@internal":
        yield Rule(name, hosts, lost=("Traefik's own pages",), ends_with_proxy=True)
    else:
        yield Rule(name, hosts, router.routes, backend, router.lost, is_for_all_hosts=not hosts)


def _hidden_by(router: Router, others: Iterable[Router]) -> Iterator[str]:
    """Name the routers that Traefik prefers for a path. The built-in proxy takes the longest."""
    for other in (one for one in others if _priority(one) > _priority(router)):
        for own, wider in itertools.product(router.routes, other.routes):
            is_within = own.name == wider.name and own.path.startswith(f"{wider.path}/")
            if is_within and not other.redirects:
                yield f"a lower priority than the router {other.name}"
                break


def _priority(router: Router) -> int:
    given = router.settings.get("priority", "")
    number = int(given) if re.fullmatch(r"-?[0-9]{1,19}", given) else 0
    return number or len(router.settings.get("rule", ""))


def _without_http(labels: Mapping[str, str], place: str) -> Iterator[Rule]:
    """Yield the routers for TCP and UDP, and the rules of Traefik 1."""
    if any(re.match(r"traefik\.(tcp|udp)\.routers\.", name.lower()) for name in labels):
        yield Rule(f"a router of {place}", lost=("another protocol than HTTP",))
    if any(name.endswith(".frontend.rule") and ".routers." not in name for name in labels):
        yield Rule(f"a rule of {place}", lost=("the labels of Traefik 1",))


def _lost_for_all(
    settings: Mapping[str, str], middlewares: Mapping[str, Mapping[str, str]]
) -> Iterator[str]:
    for name, value in settings.items():
        if name == _UNREADABLE:
            yield f"the file {value}, which is no plain YAML or TOML"
        elif changing := _CHANGING_ALL_ROUTERS.match(name):
            yield f"the setting {changing[0]}"
        elif re.fullmatch(r"entrypoints\.[^.]+\.http\.middlewares", name):
            yield from lost_middlewares(value, middlewares)
    yield from lost_settings(settings)


def _static_settings(proxy: OldProxy) -> dict[str, str]:
    """Return Traefik's variables, options and static file, all in the spelling of options."""
    settings = {
        name.removeprefix("TRAEFIK_").replace("_", ".").lower(): value
        for name, value in proxy.program.environment.items()
        if name.startswith("TRAEFIK_")
    }
    for word, following in itertools.pairwise((*proxy.program.command, "--")):
        name, has_value, value = word.partition("=")
        if not has_value:
            value = "true" if following.startswith("--") else following
        if name.startswith("--"):
            settings[name.removeprefix("--").lower()] = value
    usual = (base + suffix for base in _STATIC_FILES for suffix in _SUFFIXES)
    for path in filter(None, (settings.get("configfile"), *usual)):
        if text := proxy.files.read(path):
            return settings | _parsed(path, text)
    return settings


def _dynamic_settings(proxy: OldProxy, static: Mapping[str, str]) -> dict[str, str]:
    """Return the settings in the files of Traefik's file provider."""
    paths = [static.get("providers.file.filename", "")]
    if directory := static.get("providers.file.directory"):
        paths += proxy.files.below(directory)
    settings: dict[str, str] = {}
    for path in (one for one in paths if one.endswith(_SUFFIXES)):
        settings |= _parsed(path, proxy.files.read(path) or "")
    return settings


def _parsed(path: str, text: str) -> dict[str, str]:
    try:
        document = tomllib.loads(text) if path.endswith(".toml") else yaml.safe_load(text)
        return dict(_flattened(document, ()))
    except ValueError, yaml.YAMLError, RecursionError:
        return {_UNREADABLE: path}


def _flattened(value: object, keys: tuple[str, ...]) -> Iterator[tuple[str, str]]:
    if isinstance(value, dict) and value:
        for key, inner in value.items():
            yield from _flattened(inner, (*keys, str(key).lower()))
    elif isinstance(value, list):
        yield ".".join(keys), ",".join(map(str, value))
    else:
        yield ".".join(keys), "" if value is None else str(value)


def _is_true(text: str) -> bool:
    return text.lower() in {"true", "t", "1"}
