"""Makes services with volumes and bind mounts, and clusters in virtual time that run them."""

from typing import Any

from msgspec.structs import replace

from cluster.model.nodes.node import Node
from cluster.model.services.container import Driver, Mount, VolumeOptions
from cluster.model.services.service import Service
from cluster.model.volumes.volume import NodeVolume
from stack.engine_api.well_known import SHARED, VOLUME_LABEL
from tools.support.builders import make_node, make_service

NFS = {"type": "nfs", "device": ":/x"}


def volume(name: str, *, read_only: bool = False, role: str = "", **options: str) -> Mount:
    settings = VolumeOptions(
        labels={VOLUME_LABEL: role} if role else None,
        driver_config=Driver(options=options) if options else None,
    )
    return Mount(source=name, target=f"/{name}", read_only=read_only, volume_options=settings)


def shared(name: str) -> Mount:
    return volume(name, role=SHARED)


def tmpfs(name: str) -> Mount:
    return volume(name, type="tmpfs", device="tmpfs")


def bind(path: str, *, read_only: bool = False) -> Mount:
    return Mount(type="bind", source=path, target=f"/mnt{path}", read_only=read_only)


def mounting(name: str, *mounts: Mount, on: str = "", **settings: Any) -> Service:
    """Make a service with mounts; `on` is the host name to which a constraint ties it."""
    if on:
        settings["constraints"] = [f"node.hostname=={on}"]
    service = make_service(name, **settings)
    template = service.spec.task_template
    container = replace(template.container_spec, mounts=mounts)
    spec = replace(service.spec, task_template=replace(template, container_spec=container))
    return replace(service, spec=spec)


def host(name: str, *volumes: str, network: tuple[str, ...] = (), **settings: Any) -> Node:
    """Make a node that has reported its volumes, and its `network` file systems."""
    node = make_node(name, **settings)
    assert node.description is not None
    return replace(
        node,
        description=replace(node.description, network_mounts=network),
        volumes=tuple(NodeVolume(name=one) for one in volumes),
    )
