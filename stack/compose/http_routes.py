"""Reads ``x-stack.http`` of a service; `cluster.rules.http_routes` checks names and paths."""

import re
from collections.abc import Callable, Iterator
from typing import Final

from stack.compose.reader import Reader
from stack.compose.tree import Mapping, Node, Notice, Sequence, fail
from stack.engine_api.extensions import HttpRoute

_SCHEME: Final = "(?i:https?://)?"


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
                notice(Notice(item.mark, f"{place}: {doubt}", harmless=route.port == 443))
    return tuple(routes)


def addresses_in(item: Node) -> list[str]:
    """Return the text of each route that an item of the list makes; there is at least one."""
    return (item.text_at("name") or item.text).replace(",", " ").split() or [""]


def _routes(node: Node, path: str, service: Reader) -> Iterator[tuple[HttpRoute, str]]:
    """Yield each route of an item with a warning, or with ""."""
    reader = Reader(node if isinstance(node, Mapping) else None, path).only(
        "name", "port", "redirect", "protocol", "password"
    )
    redirect = re.sub(f"^{_SCHEME}", "", reader.string("redirect").lower()).rstrip("./")
    if reader.has("redirect") and not redirect:
        raise reader.fail("redirect", "needs one domain, such as example.com")
    protocol = reader.string("protocol")
    password = reader.string("password")
    if reader.has("password") and not password:
        raise reader.fail("password", "needs the name of a secret")
    files = {one.string("source"): one.string("target") for _, one in service.maps("secrets")}
    password = (files.get(password) or password).removeprefix("/run/secrets/")
    more = {"redirect": redirect, "protocol": re.sub("^http$", "", protocol), "password": password}
    published = [one for _, one in service.maps("ports") if one.string("protocol") in {"", "tcp"}]
    exposed = (one.removesuffix("/tcp") for one in service.strings("expose"))
    inner = {*(one for one in exposed if "/" not in one), *(p.string("target") for p in published)}
    targets = {one.string("published"): one.string("target") for one in published}
    for text in addresses_in(node):
        parts = re.fullmatch(rf"{_SCHEME}([^:/]+)(?::([0-9]{{1,5}}))?(/.*)?", text)
        if parts is None:
            problem = f"{text[:80]!r} is not NAME[:PORT][/PATH], such as app.example.com:8080/api"
            raise fail(node.mark, path, problem)
        port = int(parts[2]) if parts[2] else reader.integer("port")
        if port is None and not redirect:
            ports = sorted(inner) or ["443" if protocol == "https" else "80"]
            if len(ports) > 1 or not ports[0].isdecimal():
                problem = f"the service has the ports {', '.join(ports)}: write {parts[1]}:PORT"
                raise fail(node.mark, path, problem)
            port = int(ports[0])
        doubt = ""
        if reader.integer("port") not in (None, port):
            doubt = f"port is not applied, as the name has the port {port}: keep only one of them"
        elif str(port) in targets.keys() - inner:
            doubt = f"{port} is the published port: write the container's, {targets[str(port)]}"
        elif port == 443 and not protocol:
            doubt = (
                "the proxy sends plain HTTP to port 443: add protocol: https, or use another port"
            )
        name = parts[1].lower().removesuffix(".")
        below = (parts[3] or "").rstrip("/")
        yield HttpRoute(name=name, path=below, port=port or 0, **more), doubt
