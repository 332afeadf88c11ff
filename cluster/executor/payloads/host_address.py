"""Lets the host name of a container in several networks lead to the address of its first one.

The engine lists all addresses under the host name, in random order, and a server that listens on
its host name takes the first. Visitors arrive at only one of them.
`container_creation` applies this last.
"""

from cluster.model.networks.network_view import (
    ADDRESS_OPTION,
    INGRESS_OPTION,
    NO_IPV4_OPTION,
    SHORT_ID,
)
from cluster.model.spec_struct import Json
from cluster.model.tasks.hooks import extensions_of
from cluster.model.tasks.task import Task
from stack.engine_api.anonymous_volumes import is_deployed
from stack.engine_api.front_proxies import is_engine_socket
from stack.engine_api.previews import PREVIEW_LABEL


def with_host_address(payload: Json, task: Task) -> Json:
    """Return a create request with a first line of ``/etc/hosts``, if the container needs one."""
    host = payload["HostConfig"]
    if len(task.networks) <= 1 or host.get("UTSMode"):
        return payload
    options = payload["NetworkingConfig"]["EndpointsConfig"][host["NetworkMode"]]["DriverOpts"]
    name = payload.get("Hostname") or _name_in_place_of_id(task)
    if not name or not _has_wrong_addresses(task, options):
        return payload
    address, _, _ = options[ADDRESS_OPTION].partition("/")
    names = name
    if domain := payload.get("Domainname"):
        names = f"{name}.{domain} {name}"  # one line of /etc/hosts, with the full name first
    hosts = [*host.get("ExtraHosts", ()), f"{names}:{address}"]
    return {**payload, "Hostname": name, "HostConfig": {**host, "ExtraHosts": hosts}}


def _has_wrong_addresses(task: Task, options: Json) -> bool:
    if INGRESS_OPTION in options:
        return len(task.spec.networks) > 1
    # A preview without a domain is in the ingress network only as its way out.
    is_preview = PREVIEW_LABEL in (task.service_labels or ())
    return is_preview and not extensions_of(task.spec).has_http and NO_IPV4_OPTION not in options


def _name_in_place_of_id(task: Task) -> str:
    """Return a host name that is known before the container's ID is; "" to leave it at that ID.

    Docker's clients expect the ID, and programs with the engine's socket find themselves by it.
    """
    if any(is_engine_socket(mount.source) for mount in task.spec.container.mounts):
        return ""
    return task.id[:SHORT_ID] if is_deployed(task.service_labels) else ""
