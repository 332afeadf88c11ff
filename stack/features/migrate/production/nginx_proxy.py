"""Reads the `proxy_rules` of nginx-proxy from the variables of containers, and from its own files.

This module matches text of nginx-proxy: the names of its variables, labels and files.
"""

import posixpath
from collections.abc import Iterator, Sequence
from typing import Final

from stack.engine_api.extensions import HttpRoute
from stack.engine_api.proxy import HTTP_PORT
from stack.features.migrate.production.directives import parse_nginx
from stack.features.migrate.production.nginx import lost_directives
from stack.features.migrate.production.proxy_rules import Backend, OldProxy, Rule, forwarding

_LOGINS: Final = "/etc/nginx/htpasswd"
_SETTINGS_OF_HOSTS: Final = "/etc/nginx/vhost.d"
_SETTINGS: Final = "/etc/nginx/conf.d"
_GENERATED: Final = f"{_SETTINGS}/default.conf"
_CERTIFICATES: Final = "/etc/nginx/certs"
_HARMLESS_VALUES: Final = {
    "NETWORK_ACCESS": ("", "external"),
    "VIRTUAL_DEST": ("", "/"),
    "VIRTUAL_PROTO": ("", "http", "https"),
    "EXTERNAL_HTTP_PORT": ("", "80"),
    "EXTERNAL_HTTPS_PORT": ("", "443"),
}


def rules_of(proxy: OldProxy) -> Iterator[Rule]:
    """Yield a rule for each container with a host, and for settings that apply to all of them."""
    settings = (path for path in proxy.files.below(_SETTINGS) if path.endswith(".conf"))
    for path in (one for one in (*settings, "/etc/nginx/proxy.conf") if one != _GENERATED):
        if lost := _lost_in(proxy, path):
            yield Rule(f"nginx-proxy's file {path}", lost=lost, is_for_all_hosts=True)
    for backend in proxy.backends:
        if "VIRTUAL_HOST_MULTIPORTS" in backend.environment:
            name = f"VIRTUAL_HOST_MULTIPORTS of {backend.full_name}"
            yield Rule(name, lost=("several ports",), is_for_all_hosts=True)
        elif backend.environment.get("VIRTUAL_HOST"):
            yield _of_backend(backend, proxy)


def _of_backend(backend: Backend, proxy: OldProxy) -> Rule:
    variables = backend.environment
    hosts = tuple(variables["VIRTUAL_HOST"].lower().replace(",", " ").split())
    lost = [
        f"the variable {name}"
        for name, harmless in _HARMLESS_VALUES.items()
        if variables.get(name, "") not in harmless
    ]
    lost += _lost_files(hosts, proxy)
    only_port = backend.exposed[0] if len(backend.exposed) == 1 else HTTP_PORT
    port = variables.get("VIRTUAL_PORT") or only_port
    scheme = "https" if variables.get("VIRTUAL_PROTO") == "https" else "http"
    path = variables.get("VIRTUAL_PATH", "").rstrip("/")
    route = HttpRoute(name="", path=path, strip_prefix=bool(path and variables.get("VIRTUAL_DEST")))
    rule = Rule(f"VIRTUAL_HOST of {backend.full_name}", hosts, lost=tuple(lost))
    return forwarding(rule, f"{scheme}://{backend.service}:{port}", route, [backend])


def _lost_files(hosts: Sequence[str], proxy: OldProxy) -> Iterator[str]:
    """Yield what the files that are named after some hosts add to them."""
    for path in proxy.files.below(_LOGINS):
        if _host_of(path) in hosts:
            yield f"the logins in {path}"
    for path in proxy.files.below(_SETTINGS_OF_HOSTS):
        if _host_of(path) in {*hosts, "default"} and _lost_in(proxy, path):
            yield f"the settings in {path}"
    authorities = {"ca.crt", *(f"{host}.ca.crt" for host in hosts)}
    for path in proxy.files.below(_CERTIFICATES):
        if path.removeprefix(f"{_CERTIFICATES}/") in authorities:
            yield f"the client certificates of {path}"


def _host_of(path: str) -> str:
    return posixpath.basename(path).partition("_")[0].lower()


def _lost_in(proxy: OldProxy, path: str) -> tuple[str, ...]:
    return lost_directives(parse_nginx(proxy.files.read(path) or ""))
