"""Recognises a front proxy: a reverse proxy that the user runs in place of the built-in one.

Traefik, nginx-proxy and caddy-docker-proxy ask the engine of their node for its containers, and
find their routes in labels or variables. A plain nginx or Caddy has names in its configuration.

This module matches text of those programs: the names of their images, options, labels and files.
"""

import re
from collections.abc import Collection, Mapping, Sequence
from typing import Final, Literal, NamedTuple

from stack.engine_api.proxy import HTTP_PORT, HTTPS_PORT

ProxyKind = Literal["Traefik", "nginx-proxy", "caddy-docker-proxy", "nginx", "Caddy"]

ASKING_THE_ENGINE: Final[tuple[ProxyKind, ...]] = ("Traefik", "nginx-proxy", "caddy-docker-proxy")

_SOCKET: Final = "/docker.sock"
_SOCKET_OF_NGINX_PROXY: Final = "/tmp/docker.sock"  # noqa: S108 - a path in its container
_IMAGES: Final[dict[str, ProxyKind]] = {
    "traefik": "Traefik",
    "nginx-proxy": "nginx-proxy",
    "docker-gen": "nginx-proxy",
    "caddy-docker-proxy": "caddy-docker-proxy",
}


class Program(NamedTuple):
    """What a container or a service runs with."""

    image: str
    command: Sequence[str]  # with the entrypoint
    environment: Mapping[str, str]
    mounts: Mapping[str, str]  # the sources by their targets
    published: Collection[int]


def proxy_kind(program: Program) -> ProxyKind | None:
    """Return the kind of front proxy that a program is; None if it is none."""
    name = image_name(program.image)
    has_web_port = HTTP_PORT in program.published or HTTPS_PORT in program.published
    hints = " ".join((name, *program.command, *program.mounts)).lower()
    if _asks_the_engine(program):
        if name in _IMAGES:
            return _IMAGES[name]
        if "--providers.docker" in hints or (has_web_port and "traefik" in hints):
            return "Traefik"
        if has_web_port and _SOCKET_OF_NGINX_PROXY in program.mounts:
            return "nginx-proxy"
        if has_web_port and "caddy" in hints:
            return "caddy-docker-proxy"
    if has_web_port and "nginx" in hints:
        return "nginx"
    return "Caddy" if has_web_port and "caddy" in hints else None


def has_routes(kind: ProxyKind, labels: Mapping[str, str], variables: Collection[str]) -> bool:
    """Whether a container's labels or variables ask a proxy of this kind to serve it."""
    match kind:
        case "Traefik":
            is_off = labels.get("traefik.enable", "").lower() == "false"
            return not is_off and any(name.startswith("traefik.") for name in labels)
        case "nginx-proxy":
            return "VIRTUAL_HOST" in variables or "VIRTUAL_HOST_MULTIPORTS" in variables
        case "caddy-docker-proxy":
            return any(re.match(r"caddy(_\d+)?(\.|$)", name) for name in labels)
        case "nginx" | "Caddy":
            return False


def image_name(image: str) -> str:
    """Return the last part of an image's name, without its tag and digest."""
    return image.partition("@")[0].rpartition("/")[2].partition(":")[0]


def _asks_the_engine(program: Program) -> bool:
    """Whether a program has the engine's socket, or the address of a service that passes it on."""
    if any(source.endswith(_SOCKET) for source in program.mounts.values()):
        return True
    variables = (f"{name}={value}" for name, value in program.environment.items())
    settings = " ".join((*program.command, *variables)).lower()
    return bool(re.search(r"docker[._](host|endpoint)[= ](tcp|http)://", settings))
