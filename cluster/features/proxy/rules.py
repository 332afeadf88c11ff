"""Computes the files of the reverse proxy from the state, and where it can run; pure.

Caddy finds routes and logins in the names of empty files; docs/design/reverse-proxy.md lists all
files. An incompatible proxy gets none of them (`incompatible`).
"""

import base64
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from cluster.features.proxy import storage
from cluster.features.proxy.dns_zones import certificate_name
from cluster.model.nodes.constraint import node_fits
from cluster.model.services.service import Service, TaskSpec
from cluster.model.tasks.task import Task
from cluster.store import proxy
from cluster.store.outages import live_tasks
from cluster.store.state import ClusterState, awaited_ports
from stack.engine_api.extensions import HttpRoute
from stack.engine_api.proxy import (
    LASTING_OUTAGES,
    PLACEHOLDER_FILE,
    REUSE_FILE,
    SIMPLE_ROUTES,
    WILDCARD,
    WILDCARD_DIRECTORY,
)
from stack.engine_api.text_files import login_lines

MAX_LOGINS: Final = 20  # of one domain; each is a file on every replica
MAX_LOGIN_BYTES: Final = 180  # in Base64, a login must fit into the name of a file
_MAX_LOGINS_BYTES: Final = 8192  # a longer secret is no list of logins, and is not even parsed
_WANTED_REPLICAS: Final = 2  # the domains then survive the loss of a node
_STOPPED: Final = "stopped"  # the target of a route that answers with status 503

_LOGIN: Final = re.compile(rb"[^:\0]+:(?!\$\w+\$|\{SHA\})[^\0]+")
"""USER:PASSWORD, where the password does not begin as the hashes of htpasswd do."""


def supplied_tasks(state: ClusterState) -> dict[str, Task]:
    """Return the proxy's tasks that get files, by ID.

    A task that should end gets no more private keys, whatever its node reports.
    """
    tasks = (task for task in proxy.proxy_tasks(state) if not proxy.is_incompatible(task.spec))
    return {task.id: task for task in tasks if task.is_wanted and task.status.container}


def can_answer(state: ClusterState) -> bool:
    """Return whether the proxy can answer a challenge.

    Some task must be serving, and all that are must have the present configuration. During an
    update, a task may still be configured for another certificate authority. The proxy also needs
    one of its ports.
    """
    if proxy.has_incompatible_proxy(state):
        return False
    service = proxy.proxy_service(state)
    if service is None or (awaited_ports(service) and not service.endpoint.ports):
        return False
    in_use = {task.spec.container.configs for task in proxy.proxy_tasks(state) if task.is_serving}
    return in_use == {service.spec.task_template.container.configs}


def proxy_files(state: ClusterState, template: TaskSpec) -> dict[str, bytes]:
    """Return the contents of all files of a task with this spec, by their paths."""
    return {
        **_password_files(state),
        **_route_files(state),
        **_reuse_files(state, template),
        **_challenge_files(state),
        **_key_files(state),
        "written": b"",  # lets the health check pass
    }


def outage_files(state: ClusterState) -> set[str]:
    """Return a path for each target whose port no task has open, which ends the waiting for it."""
    paths = set()
    for service, route, address in _served_routes(state):
        serving = (task for task in live_tasks(state, service) if task.is_serving)
        is_closed = all(route.port in task.status.closed_ports for task in serving)
        if route.port and is_closed and not service.spec.is_stopped:
            paths.add(f"{LASTING_OUTAGES}/{address}:{route.port}")
    return paths


def route_address(path: str) -> str:
    """Return the domain and path of the route that has a file."""
    directory, _, name = path.partition("=")[0].rpartition("/")
    domain = directory.rpartition("/")[2].replace(WILDCARD_DIRECTORY, WILDCARD)
    return domain + name.replace(",", "/")


def credentials(secret: bytes) -> list[str]:
    """Return a secret's lines USER:PASSWORD in Base64, in an alphabet that suits names of files.

    The result is empty if there are too many lines, or if one is invalid or holds a hash.
    """
    if len(secret) > _MAX_LOGINS_BYTES:
        return []
    lines = [line for line in login_lines(secret) if line]
    if len(lines) > MAX_LOGINS:
        return []
    if not all(len(line) <= MAX_LOGIN_BYTES and _LOGIN.fullmatch(line) for line in lines):
        return []
    return [base64.b64encode(line, altchars=b"+_").decode() for line in lines]


def possible_replicas(state: ClusterState, constraints: Sequence[str]) -> int:
    """Return how many replicas of the proxy find a node of their own now, up to two."""
    able = (node for node in state.nodes if node.accepts_tasks and node.description)
    return min(_WANTED_REPLICAS, sum(node_fits(constraints, node) for node in able))


def _password_files(state: ClusterState) -> dict[str, bytes]:
    """Return an empty file for each valid login of each domain with a password."""
    files = {}
    for service, route, _ in proxy.claimed_routes(state):
        if not route.password:
            continue
        # This file keeps the domain protected even if its secret has no valid login.
        directory = f"passwords/{_directory_of(route)}"
        files[f"{directory}/="] = b""
        secret = proxy.mounted_secrets(state, service.spec).get(route.password, b"")
        for login in credentials(secret):
            files[f"{directory}/={login}"] = b""
    return files


def _route_files(state: ClusterState) -> dict[str, bytes]:
    """Return an empty file for each route, whose name says where the route leads."""
    files = {}
    for service, route, address in _served_routes(state):
        files[_route_path(route, _target(service, route, address))] = b""
    return files


def _reuse_files(state: ClusterState, template: TaskSpec) -> dict[str, bytes]:
    """Return the files that allow kept connections, and the short way to a domain's only route."""
    # An outdated proxy may write a POST into a kept connection that is dead, and so lose it.
    if proxy.is_outdated(template):
        return {}
    files = {REUSE_FILE: b""}
    counts = Counter(route.name for _, route, _ in proxy.claimed_routes(state))
    for service, route, address in _served_routes(state):
        is_plain = route == HttpRoute(name=route.name, port=route.port)
        is_alone = counts[route.name] == 1 and not route.name.startswith(WILDCARD)
        if is_plain and is_alone and not service.spec.is_stopped:
            files[f"{SIMPLE_ROUTES}/{route.name}/={address}:{route.port}"] = b""
    return files


def _target(service: Service, route: HttpRoute, address: str) -> str:
    """Return where a route leads, followed by its options."""
    if route.redirect:
        target = route.redirect
    elif service.spec.is_stopped:
        target = _STOPPED
    else:
        target = f"{address}:{route.port}{route.protocol}"
    if route.strip_prefix:
        target += "+strip"
    if route.public:
        target += "+public"
    return target


def _served_routes(state: ClusterState) -> Iterator[tuple[Service, HttpRoute, str]]:
    """Yield each route with its service and the service's virtual address in the ingress network.

    Routes are left out if another service holds them, or if their service has no such address yet.
    """
    ingress = {network.id for network in state.networks if network.spec.ingress}
    for service, route, holder in proxy.claimed_routes(state):
        virtual_ips = service.endpoint.virtual_ips
        addresses = [vip.address for vip in virtual_ips if vip.network_id in ingress]
        if holder is service and addresses:
            yield service, route, addresses[0]


def _route_path(route: HttpRoute, target: str) -> str:
    url_path = route.path.replace("/", ",")
    return f"routes/{_directory_of(route)}/{url_path}={target}"


def _directory_of(route: HttpRoute) -> str:
    return route.name.replace(WILDCARD, WILDCARD_DIRECTORY)


def _challenge_files(state: ClusterState) -> dict[str, bytes]:
    """Return the pending challenges, in the place where Caddy looks for those of its peers."""
    ca = storage.authority_of(state)
    files = {}
    for name in state.services.index("domain"):
        if challenge := storage.last_attempt(state, ca, name).challenge:
            files[f"storage/acme/{ca.key}/challenge_tokens/{name}.json"] = challenge.encode()
    return files


def _key_files(state: ClusterState) -> dict[str, bytes]:
    """Return the chain and key of each domain that a service has, or else the placeholder.

    With the placeholder, a CDN that encrypts its connections can pass the first challenge on.
    """
    pairs = storage.key_pairs(state)
    placeholder = storage.placeholder(state)
    files = {PLACEHOLDER_FILE: placeholder}
    for name in state.services.index("domain"):
        pair = pairs.get(certificate_name(state, name)) or pairs.get(name, placeholder)
        files[f"keys/{name.replace(WILDCARD, WILDCARD_DIRECTORY)}"] = pair
    return {path: pem for path, pem in files.items() if pem}
