"""Makes a container look to a front proxy as it does under Docker Compose.

Such a proxy takes a container's address and port from the engine. A task with a published port or
a domain is also in the ingress network, which carries no connections between tasks, and the engine
does not know the ports that are published there. `container` applies this to its create request.
"""

from collections.abc import Sequence
from typing import Final

from cluster.executor.payloads.network_payload import JoinedNetwork
from cluster.model.spec_struct import Json
from cluster.model.task import Task
from stack.engine_api.front_proxies import ASKING_THE_ENGINE, has_routes

_NETWORK_LABEL: Final = "traefik.docker.network"  # without it, Traefik takes any network


def show_to_front_proxy(payload: Json, task: Task, networks: Sequence[JoinedNetwork]) -> None:
    """Add to the request for a container with routes its ports, and its only own network."""
    labels = payload["Labels"]
    variables = {entry.partition("=")[0] for entry in payload.get("Env", ())}
    kinds = [kind for kind in ASKING_THE_ENGINE if has_routes(kind, labels, variables)]
    own = [one for one in networks if not one.is_ingress]
    if not kinds or len(own) == len(networks):
        return
    for port in task.endpoint_spec.ports if task.endpoint_spec else ():
        payload.setdefault("ExposedPorts", {})[f"{port.target_port}/{port.protocol or 'tcp'}"] = {}
    is_named = any(name.lower() == _NETWORK_LABEL for name in labels)
    if "Traefik" in kinds and not is_named and len(own) == len(task.spec.networks) == 1:
        labels[_NETWORK_LABEL] = own[0].engine_name
