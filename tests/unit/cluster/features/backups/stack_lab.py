"""Gives the lab of `backup_lab` a stack whose two services have one volume each."""

from typing import Any

from msgspec.structs import replace

from cluster.locality.homes import homes_of, set_home
from cluster.model.ids import NodeId
from cluster.model.services.container import ContainerSpec, Mount, VolumeOptions
from cluster.model.services.service import Service
from cluster.model.volumes.volume import NodeVolume, VolumeHome
from stack.engine_api.backup_policy import BackupPolicy
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.unit.cluster.features.backups.backup_lab import NAMES, Lab
from tools.support.builders import make_service


def stack_service(name: str, volume: str, *env: str, **policy: Any) -> Service:
    """Return a service of the stack "shop"."""
    labels = {NAMESPACE_LABEL: "shop"}
    options = VolumeOptions(labels=BackupPolicy(**{"backups": 1, **policy}).labels())
    container = ContainerSpec(
        image=name, env=env, mounts=(Mount(source=volume, target="/d", volume_options=options),)
    )
    service = make_service(name, labels=labels)
    template = replace(service.spec.task_template, container_spec=container)
    return replace(service, spec=replace(service.spec, task_template=template))


def deploy_stack(lab: Lab, **policy: Any) -> None:
    """The application's volume is the one whose name sorts first."""
    web = stack_service("web", "data", "DB_HOST=db", **policy)
    lab.store.put(web, stack_service("db", "logs", **policy))


async def move_to_b(lab: Lab, name: str) -> None:
    lab.a.data(name).parent.rename(lab.b.data(name).parent)
    home = VolumeHome(node_id=NodeId("b"), node_name="b")
    await lab.store.update(lambda tx: set_home(tx, name, home))
    await report_volumes(lab)


async def report_volumes(lab: Lab) -> None:
    for node in lab.nodes.values():
        listed = await node.engine.list_volumes()
        volumes = tuple(NodeVolume(name=one["Name"], labels=one["Labels"] or {}) for one in listed)
        lab.store.put(replace(lab.store.view().node(node.id), volumes=volumes))


def texts(lab: Lab, names: tuple[str, ...] = NAMES) -> list[str]:
    """Return the file "text" of each volume at its home."""
    homes = homes_of(lab.store.view())
    return [(lab.nodes[homes[name].node_id].data(name) / "text").read_text() for name in names]


def write_texts(lab: Lab, text: str, names: tuple[str, ...] = NAMES) -> None:
    homes = homes_of(lab.store.view())
    for name in names:
        (lab.nodes[homes[name].node_id].data(name) / "text").write_text(text)
