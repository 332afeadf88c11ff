"""Gives the lab of `backup_lab` a stack whose file says nothing about backups."""

from collections.abc import Coroutine
from functools import partial
from typing import Any

from msgspec.structs import replace

from cluster.commands.services import drop_services
from cluster.commands.stack_revisions import archive_if_empty, record_revision
from cluster.features.backups.rules import deployments
from cluster.model.ids import NodeId
from cluster.model.services.container import ContainerSpec, Mount, VolumeOptions
from cluster.model.services.service import Service
from cluster.store.backup_pins import pins_in
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.backup_policy import BackupPolicy
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.unit.cluster.features.backups.backup_lab import Lab
from tools.support.builders import make_service

PLAIN = BackupPolicy()
STRICT = BackupPolicy(backups=1, before_deploy=True)


def service(name: str, image: str = "v1", **volumes: BackupPolicy) -> Service:
    """Return a service of the stack "shop", as a deployment of this release stores it."""
    mounts = tuple(
        Mount(source=volume, target=f"/{volume}", volume_options=VolumeOptions(labels=one.labels()))
        for volume, one in volumes.items()
    )
    made = make_service(name, labels={NAMESPACE_LABEL: "shop"})
    container = ContainerSpec(image=image, mounts=mounts)
    spec = replace(
        made.spec, task_template=replace(made.spec.task_template, container_spec=container)
    )
    return replace(made, spec=spec, has_default_backups=True)


class DefaultSite:
    """The stack "shop" in a cluster that has the default policy."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        lab.store.put(replace(self.state.cluster, reached_release="0.8.0"))

    @property
    def state(self) -> ClusterState:
        return self.lab.store.view()

    @property
    def pinned(self) -> list[str]:
        """The volumes of the last pin."""
        return [name for pin in pins_in(self.state)[-1:] for name in sorted(pin.moments)]

    @property
    def warnings(self) -> list[str]:
        return [line for line in self.lab.said if line.startswith("warning")]

    async def deploy(self, *services: Service) -> None:
        self.lab.store.put(*services)
        record = partial(record_revision, name="shop", new_id=self.lab.new_id)
        await self.lab.store.update(partial(record, message="", author=""))

    async def remove_stack(self) -> None:
        def remove(tx: Transaction) -> None:
            drop_services(tx, list(tx.state.services))
            archive_if_empty(tx, "shop")

        await self.lab.store.update(remove)

    async def back_up_for_release(self, *required: str) -> None:
        """Do what the managers do when a deployment with a new image begins."""
        lab = self.lab
        lab.said.clear()
        default = deployments.default_volumes(self.state, "shop")
        volumes = deployments.release_volumes(self.state, required, default)
        revision = self.state.revisions_of("shop")[-1]
        releases = lab.control.releases
        await self.reporting(
            releases.back_up(revision, volumes, "deploy", lab.new_id(), lab.said.append)
        )

    async def reporting(self, work: Coroutine[Any, Any, None]) -> None:
        """Run work of the leader while the nodes report."""
        await self.lab.reporting(work)

    def set_nodes(self, names: str, state: str) -> None:
        for name in names:
            node = self.state.node(NodeId(name))
            self.lab.store.put(replace(node, status=replace(node.status, state=state)))
