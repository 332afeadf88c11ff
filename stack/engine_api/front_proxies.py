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

EXPOSE_LABEL: Final = "com.stackyard.expose"
"""Of a container that `names_no_port`: the entries of its `expose`, separated by blanks."""

_SOCKET: Final = "/docker.sock"
_SOCKET_OF_NGINX_PROXY: Final = "/tmp/docker.sock"  # noqa: S108 - a path in its container
_OF_STACKD: Final = "/run/stackyard"
_ENGINE_ADDRESS: Final = re.compile(r"docker[._](?:host|endpoint)[= ](?:tcp|http)://([\w.-]*)")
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


def one_node_kind(program: Program) -> ProxyKind | None:
    """Return the kind of a proxy that sees only one engine's containers; None for all others."""
    kind = proxy_kind(program)
    if kind not in ASKING_THE_ENGINE:
        return None
    settings = _settings(program).replace("_", ".")
    asks_stackd = any(_OF_STACKD in path for path in (settings, *program.mounts.values()))
    asks_for_services = asks_stackd or "providers.swarm" in settings
    has_docker_provider = "providers.docker" in settings and "swarmmode" not in settings
    return kind if has_docker_provider or not asks_for_services else None


def kind_through(program: Program, image: str, names: Collection[str]) -> ProxyKind | None:
    """Return the `one_node_kind` of a program, if a certain neighbour passes the socket on to it.

    The neighbour has the engine's socket, the `image` and the host `names`. If the program's
    settings have no address, that may be in a file, so the name of the image decides.
    """
    if _has_socket(program):
        return None
    if address := _ENGINE_ADDRESS.search(_settings(program)):
        is_asked = address[1] in map(str.lower, names)
    else:
        is_asked = "socket" in image_name(image)
    with_socket = program._replace(mounts={**program.mounts, _SOCKET: _SOCKET})
    return one_node_kind(with_socket) if is_asked else None


def is_engine_socket(path: str) -> bool:
    """Whether the source of a bind mount is the socket of a Docker Engine."""
    return path.endswith(_SOCKET)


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


def names_no_port(labels: Mapping[str, str], variables: Collection[str]) -> bool:
    """Whether a container has routes for which its proxy has to choose among the exposed ports."""
    if has_routes("Traefik", labels, variables):
        return not any(name.lower().endswith((".server.port", ".server.url")) for name in labels)
    return "VIRTUAL_HOST" in variables and "VIRTUAL_PORT" not in variables


def image_name(image: str) -> str:
    """Return the last part of an image's name, without its tag and digest."""
    return image.partition("@")[0].rpartition("/")[2].partition(":")[0]


def _asks_the_engine(program: Program) -> bool:
    """Whether a program has the engine's socket, or the address of a service that passes it on."""
    return _has_socket(program) or bool(_ENGINE_ADDRESS.search(_settings(program)))


def _has_socket(program: Program) -> bool:
    return any(map(is_engine_socket, program.mounts.values()))


def _settings(program: Program) -> str:
    variables = (f"{name}={value}" for name, value in program.environment.items())
    return " ".join((*program.command, *variables)).lower()
