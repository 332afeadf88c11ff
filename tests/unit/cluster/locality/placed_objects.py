"""Nodes, a database and the homes of its volumes."""

from typing import Any

from msgspec.structs import replace

from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.model.services.container import ContainerSpec, Mount, VolumeOptions
from cluster.model.services.service import Service
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.volumes.volume import NodeVolume, VolumeHome
from tools.support.builders import (
    make_node,
    make_service,
    make_task,
)

S = TaskState
NOW = 15 * 3600


def with_volume(
    service: Service, source: str = "data", options: VolumeOptions | None = None
) -> Service:
    container = ContainerSpec(
        image="db", mounts=(Mount(source=source, target="/data", volume_options=options),)
    )
    template = replace(service.spec.task_template, container_spec=container)
    return replace(service, spec=replace(service.spec, task_template=template))


def database(name: str = "db", source: str = "data", **settings: Any) -> Service:
    return with_volume(make_service(name, **settings), source)


def node(node_id: str, *volumes: str, **settings: Any) -> Node:
    made = tuple(NodeVolume(name=name) for name in volumes)
    return replace(make_node(node_id, **settings), volumes=made)


def home(node_id: str, **settings: Any) -> VolumeHome:
    return VolumeHome(node_id=NodeId(node_id), node_name=node_id, **settings)


def waiting(service: Service, slot: int = 1) -> Task:
    return make_task(f"{service.id}.{slot}", service, slot=slot, state=S.PENDING, made_at=NOW)
