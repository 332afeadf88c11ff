"""Finds the settings by which a container can change its node, and so reach other stacks.

A preview may have none of them. The client names their lines (`stack.translate.preview_obstacles`),
and the managers refuse them from any client (`cluster.features.previews.admission`).
"""

from collections.abc import Iterator
from typing import Final, NamedTuple

from stack.engine_api.extensions import ContainerExtensions
from stack.engine_api.host_paths import normal_path, overlap

_SOCKET_DIRECTORIES: Final = ("/run", "/var/run")


class NodeAccess(NamedTuple):
    """A key of a service, what it gives access to, and the value in YAML that turns it off."""

    key: str
    shared: str
    off: str


def node_access(container: ContainerExtensions) -> Iterator[NodeAccess]:
    """Yield each such setting of a container. Requests for GPUs are none."""
    if container.ipc == "host":
        yield NodeAccess(key="ipc", shared="the node's memory segments", off="!reset null")
    if container.pid == "host":
        yield NodeAccess(key="pid", shared="the node's processes", off="!reset null")
    if container.privileged:
        yield NodeAccess(key="privileged", shared="the node's disks and devices", off="false")
    if container.devices:
        yield NodeAccess(key="devices", shared="the node's devices", off="!reset []")
    if container.device_cgroup_rules:
        yield NodeAccess(key="device_cgroup_rules", shared="the node's devices", off="!reset []")


def has_sockets(source: str) -> bool:
    """Whether a path of a node is known to be or contain a socket.

    A read-only mount does not keep a container from writing to a socket.
    """
    path = normal_path(source)
    return path.endswith(".sock") or any(overlap(path, one) for one in _SOCKET_DIRECTORIES)
