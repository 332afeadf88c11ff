"""Reads ``x-stack.http`` of a service; `cluster.rules.http_routes` checks names and paths."""

from __future__ import annotations

import re

from stack.compose.reader import Reader
from stack.compose.tree import Mapping, Node, Sequence, fail, text_of
from stack.engine_api.extensions import HttpRoute


def read_http(service: Reader) -> tuple[HttpRoute, ...]:
    """Read one route or a list of them.

    Raises:
        ComposeError: one has the wrong form, or its port is not clear.
    """
    node, path = service.below("x-stack").get("http"), f"{service.path}.x-stack.http"
    if node is None:
        return ()
    if not isinstance(node, Sequence):
        return (_route(node, path, service),)
    return tuple(_route(item, f"{path}[{n}]", service) for n, item in enumerate(node.items))


def _route(node: Node, path: str, service: Reader) -> HttpRoute:
    reader = Reader(node if isinstance(node, Mapping) else None, path).only(
        "name", "port", "redirect"
    )
    text = reader.string("name") if reader.node else text_of(node)
    parts = re.fullmatch(r"([^:/]+)(?::([0-9]{1,5}))?(/.*)?", text)
    if parts is None:
        problem = f"{text[:80]!r} is not NAME[:PORT][/PATH], such as app.example.com:8080/api"
        raise fail(node.mark, path, problem)
    redirect = reader.string("redirect").lower().removesuffix(".")
    port = int(parts[2]) if parts[2] else reader.integer("port")
    if port is None and not redirect:
        exposed = (one.removesuffix("/tcp") for one in service.strings("expose"))
        published = (
            one.string("target")
            for _, one in service.maps("ports")
            if one.string("protocol") in {"", "tcp"}
        )
        ports = sorted({*(one for one in exposed if "/" not in one), *published}) or ["80"]
        if len(ports) > 1 or not ports[0].isdecimal():
            problem = f"the service has the ports {', '.join(ports)}: write {parts[1]}:PORT"
            raise fail(node.mark, path, problem)
        port = int(ports[0])
    name = parts[1].lower().removesuffix(".")
    return HttpRoute(
        name=name, path=(parts[3] or "").rstrip("/"), port=port or 0, redirect=redirect
    )
