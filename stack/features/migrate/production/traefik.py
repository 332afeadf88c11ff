"""Reads the `proxy_rules` of Traefik from labels, options and configuration files.

This module matches text of Traefik: the names of its labels, options and files.
"""

import itertools
import re
import tomllib
from collections.abc import Iterator, Mapping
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

_SUFFIXES: Final = (".toml", ".yaml", ".yml")
_STATIC_FILES: Final = ("/etc/traefik/traefik", "/root/.config/traefik", "/traefik")
_UNREADABLE: Final = "unreadable"  # the only setting of a file that is invalid, or is a template

_CHANGING_ALL_ROUTERS: Final = re.compile(
    r"providers\.docker\.constraints|providers\.(?!docker|file|providers)\w+"
    r"|tls\.options\.default\.clientauth|entrypoints\.[^.]+\.(http\.tls\.options|proxyprotocol|auth)"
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
    for backend in served:
        lowest_port = str(backend.exposed[0]) if backend.exposed else ""
        for router in routers_in(backend.labels, middlewares, lowest_port):
            rules = _of_router(router, backend.full_name, backend)
            private = _private_entry_points(router, static, proxy)
            yield from (rule._replace(lost=rule.lost or private) for rule in rules)
        yield from _without_http(backend.labels, backend.full_name)
    for router in routers_in(of_files, middlewares | middlewares_in([of_files]), ""):
        yield from _of_router(router._replace(routes=()), "Traefik's files", None)
    yield from _without_http(of_files, "Traefik's files")


def certificate_options(proxy: OldProxy) -> dict[str, str]:
    """Return the options of ``stack proxy up`` for the same certificate authority and contact."""
    options = {}
    for name, value in _static_settings(proxy).items():
        if re.fullmatch(r"certificatesresolvers\.[^.]+\.acme\.email", name) and value:
            options["--email"] = value
        is_other = value.startswith("https://") and "letsencrypt.org" not in value
        if re.fullmatch(r"certificatesresolvers\.[^.]+\.acme\.caserver", name) and is_other:
            options["--ca"] = value
    return options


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


def _private_entry_points(
    router: Router, static: Mapping[str, str], proxy: OldProxy
) -> tuple[str, ...]:
    """Return what is lost if none of a router's entry points is open to everybody."""
    names = router.settings.get("entrypoints", "").lower().replace(",", " ").split()
    addresses = (static.get(f"entrypoints.{name}.address", ":80") for name in names)
    ports = {address.removesuffix("/tcp").rpartition(":")[2] for address in addresses}
    if names and ports.isdisjoint(map(str, proxy.web_ports)):
        return ("an entry point that is not the public port 80 or 443",)
    return ()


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
    except (ValueError, yaml.YAMLError, RecursionError):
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
