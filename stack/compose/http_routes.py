"""Reads ``x-stack.http`` of a service; `cluster.rules.http_routes` checks names and paths."""

import re
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from stack.compose.own_keys import ROUTE_KEYS
from stack.compose.reader import Reader
from stack.compose.tree import Mapping, Node, Notice, Sequence, fail
from stack.engine_api.extensions import HttpRoute

_SCHEME: Final = "(?i:https?://)?"
_ADDRESS: Final = rf"{_SCHEME}(?P<name>[^:/]+)(?::(?P<port>[0-9]{{1,5}}))?(?P<path>/.*)?"
_HTTP_PORT: Final = 80
_HTTPS_PORT: Final = 443
_SHOWN_CHARACTERS: Final = 80  # of an invalid address, which may be of any length


class _Ports(NamedTuple):
    """The TCP ports of a service, as the file writes them."""

    of_container: set[str]  # exposed, or the target of a published port
    targets: dict[str, str]  # by published port


def read_http(service: Reader, notice: Callable[[Notice], None]) -> tuple[HttpRoute, ...]:
    """Read one route or a list of them; a string may name several, and have them as URLs.

    Raises:
        ComposeError: one has the wrong form, or its port is not clear.
    """
    node = service.below("x-stack").get("http")
    path = f"{service.path}.x-stack.http"
    items = {path: node} if node else {}
    if isinstance(node, Sequence):
        items = {f"{path}[{n}]": item for n, item in enumerate(node.items)}
    routes = []
    for place, item in items.items():
        for route, doubt in _routes(item, place, service):
            routes.append(route)
            if doubt:
                is_harmless = route.port == _HTTPS_PORT
                notice(Notice(item.mark, f"{place}: {doubt}", harmless=is_harmless))
    return tuple(routes)


def addresses_in(item: Node) -> list[str]:
    """Return the text of each route that an item of the list makes; there is at least one."""
    return (item.text_at("name") or item.text).replace(",", " ").split() or [""]


def _routes(node: Node, path: str, service: Reader) -> Iterator[tuple[HttpRoute, str]]:
    """Yield each route of an item with a warning, or with ""."""
    reader = Reader(node if isinstance(node, Mapping) else None, path).only(*ROUTE_KEYS)
    redirect = re.sub(f"^{_SCHEME}", "", reader.string("redirect").lower()).rstrip("./")
    if reader.has("redirect") and not redirect:
        raise reader.fail("redirect", "needs one domain, such as example.com")
    protocol = reader.string("protocol")
    password = _password_file(reader, service)
    ports = _tcp_ports(service)
    for text in addresses_in(node):
        address = re.fullmatch(_ADDRESS, text)
        if address is None:
            shown = text[:_SHOWN_CHARACTERS]
            problem = f"{shown!r} is not NAME[:PORT][/PATH], such as app.example.com:8080/api"
            raise fail(node.mark, path, problem)
        port_key = reader.integer("port")
        port = int(address["port"]) if address["port"] else port_key
        if port is None and not redirect:
            default = _HTTPS_PORT if protocol == "https" else _HTTP_PORT
            candidates = sorted(ports.of_container) or [str(default)]
            if len(candidates) > 1 or not candidates[0].isdecimal():
                listed = ", ".join(candidates)
                problem = f"the service has the ports {listed}: write {address['name']}:PORT"
                raise fail(node.mark, path, problem)
            port = int(candidates[0])
        route = HttpRoute(
            name=address["name"].lower().removesuffix("."),
            path=(address["path"] or "").rstrip("/"),
            port=port or 0,
            redirect=redirect,
            protocol=re.sub("^http$", "", protocol),  # the default is left out
            password=password,
            public=bool(reader.boolean("public")),
            strip_prefix=bool(reader.boolean("strip_prefix")),
        )
        yield route, _port_doubt(port, port_key, protocol, ports)


def _password_file(reader: Reader, service: Reader) -> str:
    """Return the file below ``/run/secrets`` that has a route's password; "" if it has none."""
    secret = reader.string("password")
    if reader.has("password") and not secret:
        raise reader.fail("password", "needs the name of a secret")
    targets = {item.string("source"): item.string("target") for _, item in service.maps("secrets")}
    return (targets.get(secret) or secret).removeprefix("/run/secrets/")


def _tcp_ports(service: Reader) -> _Ports:
    published = [
        port for _, port in service.maps("ports") if port.string("protocol") in {"", "tcp"}
    ]
    exposed = (port.removesuffix("/tcp") for port in service.strings("expose"))
    of_container = {port for port in exposed if "/" not in port}
    of_container |= {port.string("target") for port in published}
    targets = {port.string("published"): port.string("target") for port in published}
    return _Ports(of_container, targets)


def _port_doubt(port: int | None, port_key: int | None, protocol: str, ports: _Ports) -> str:
    """Return a warning if a route's port is probably not the one that was meant, else ""."""
    if port_key not in (None, port):
        return f"port is not applied, as the name has the port {port}: keep only one of them"
    if str(port) in ports.targets and str(port) not in ports.of_container:
        return f"{port} is the published port: write the container's, {ports.targets[str(port)]}"
    if port == _HTTPS_PORT and not protocol:
        return "the proxy sends plain HTTP to port 443: add protocol: https, or use another port"
    return ""
