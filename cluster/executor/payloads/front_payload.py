"""Makes a container look to a front proxy as it does under Docker Compose.

Such a proxy takes a container's address and port from the engine. For a task with a published port
or a domain the engine shows no ports at all. It may also show the ingress network, which carries no
connections between tasks. So labels tell Traefik what it would have found by itself. `container`
applies this to its create request; no label of the user or the image is changed.

This module matches text of Traefik and caddy-docker-proxy: the names of their labels.
"""

import re
from collections.abc import Collection, Iterator, Sequence
from typing import Final

from cluster.executor.payloads.network_payload import JoinedNetwork
from cluster.model.spec_struct import Json
from cluster.model.stack import stack_of
from cluster.model.tasks.task import Task
from stack.engine_api.companions import ROLE_LABEL, ROLES
from stack.engine_api.front_proxies import EXPOSE_LABEL, has_routes
from stack.engine_api.previews import PREVIEW_LABEL

_NETWORK_LABEL: Final = "traefik.docker.network"  # without it, Traefik takes any network
_NETWORK_LABEL_OF_CADDY: Final = "caddy_ingress_network"  # without it, Caddy takes all of its own
_PORT: Final = re.compile(r"([1-9][0-9]{0,4})(?:-[0-9]+)?(?:/(tcp|udp))?")  # of a range, the first
_BALANCER: Final = re.compile(r"(?i)traefik\.(?:http|tcp|udp)\.services\.[^.]+\.loadbalancer")


def name_network(payload: Json, task: Task, networks: Sequence[JoinedNetwork]) -> None:
    """Tell the proxy the only network that a task has beside the ingress network."""
    labels = payload["Labels"]
    own = [one for one in networks if not one.is_ingress]
    is_named = any(name.lower() == _NETWORK_LABEL for name in labels)
    has_two = len(own) == len(task.spec.networks) == 1 < len(networks)
    if has_two and not is_named and has_routes("Traefik", labels, ()):
        labels[_NETWORK_LABEL] = own[0].engine_name
    if has_two and has_routes("caddy-docker-proxy", labels, ()):
        labels.setdefault(_NETWORK_LABEL_OF_CADDY, own[0].engine_name)


def name_role(payload: Json, task: Task) -> None:
    """Give a container the labels by which a companion finds it; see `companions`.

    A second container with them would mislead the companion. So those of one-off runs, previews and
    restore tests get none; the last have no network.
    """
    labels = task.service_labels or {}
    role = ROLES.get(labels.get(ROLE_LABEL, ""))
    is_offline = any(network.target == "none" for network in task.spec.networks)
    is_copy = task.one_off is not None or PREVIEW_LABEL in labels or is_offline
    if role is not None and not is_copy:
        for label in role.labels:
            payload["Labels"].setdefault(label, "true")


def needs_ports(payload: Json) -> bool:
    """Whether a request has routes for a proxy that looks at the container's ports."""
    labels = payload["Labels"]
    variables = {entry.partition("=")[0] for entry in payload.get("Env", ())}
    return has_routes("Traefik", labels, ()) or has_routes("nginx-proxy", labels, variables)


def with_ports(payload: Json, task: Task, image_config: Json) -> Json:
    """Return a request that exposes the ports that Compose would, and gives Traefik the lowest."""
    labels = dict(payload["Labels"])
    published = task.endpoint_spec.ports if task.endpoint_spec else ()
    texts = [f"{port.target_port}/{port.protocol or 'tcp'}" for port in published]
    texts += labels.get(EXPOSE_LABEL, "").split()
    texts += image_config.get("ExposedPorts") or ()
    ports = list(filter(None, map(_PORT.fullmatch, texts)))
    if not ports:
        return payload
    if has_routes("Traefik", labels, ()):
        lowest = min((port[1] for port in ports), key=int)
        names = [*labels, *(image_config.get("Labels") or ())]
        labels |= {f"{one}.server.port": lowest for one in _without_port(task, names)}
    exposed: Json = {f"{port[1]}/{port[2] or 'tcp'}": {} for port in ports}
    return payload | {"Labels": labels, "ExposedPorts": payload.get("ExposedPorts", {}) | exposed}


def _without_port(task: Task, labels: Collection[str]) -> Iterator[str]:
    """Yield the prefix of the labels of each of Traefik's services that lacks a port.

    If the labels define no service, Traefik makes one. That gets the name that it has under
    Compose, so all replicas share it.
    """
    known = {name.lower() for name in labels}
    for prefix in sorted({found[0] for found in map(_BALANCER.match, labels) if found}):
        if known.isdisjoint(f"{prefix.lower()}.server.{key}" for key in ("port", "url")):
            yield prefix
    stack = stack_of(task.service_labels)
    words = re.findall("[A-Za-z0-9]+", f"{task.service_name.removeprefix(f'{stack}_')} {stack}")

    def has(section: str) -> bool:
        return any(name.startswith(f"traefik.{section}.") for name in known)

    for protocol in list(filter(has, ("http", "tcp", "udp"))) or ["http"]:
        is_used = protocol == "http" or has(f"{protocol}.routers")
        if is_used and not has(f"{protocol}.services"):
            yield f"traefik.{protocol}.services.{'-'.join(words)}.loadbalancer"
