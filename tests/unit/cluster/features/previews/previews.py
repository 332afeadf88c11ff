"""A cluster's state on which tests run the commands and rules of previews."""

from collections.abc import Callable
from typing import Any

from msgspec.structs import replace

from cluster.commands.deployments.previews import WantedPreview, keep_preview
from cluster.commands.deployments.stacks import Deployment, WantedService, deploy_stack
from cluster.features.previews import rules
from cluster.features.previews.admission import ADMISSION
from cluster.locality.homes import report_volumes
from cluster.model.services.container import ContainerSpec, Mount, VolumeOptions
from cluster.model.services.service import ServiceSpec, TaskSpec
from cluster.model.stack import Stack
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.volume import NodeVolume
from cluster.store.transaction import Transaction
from stack.engine_api.well_known import NAMESPACE_LABEL
from tools.support.builders import counting_ids, make_cluster, make_node, make_state

LIFETIME_S = 100
WANTED = WantedPreview(lifetime=LIFETIME_S * SECOND_NS)


def labels(stack: str) -> dict[str, str]:
    return {NAMESPACE_LABEL: stack}


def volume(name: str, stack: str, **options: Any) -> Mount:
    options = {"labels": labels(stack), **options}
    return Mount(source=name, target=f"/{name}", volume_options=VolumeOptions(**options))


def service(stack: str, *mounts: Mount, image: str = "web", **members: Any) -> ServiceSpec:
    container = ContainerSpec(image=image, mounts=mounts)
    template = TaskSpec(container_spec=container, networks=members.pop("networks", ()))
    members = {"name": f"{stack}_web", "labels": labels(stack), **members}
    return ServiceSpec(task_template=template, **members)


class Model:
    """The manager h1 and the worker h2."""

    def __init__(self) -> None:
        nodes = (make_node("h1", role="manager"), make_node("h2"))
        self.state = replace(make_state(make_cluster(), *nodes), admission=(ADMISSION,))
        self.now = Timestamp(1000 * SECOND_NS)
        self.new_id = counting_ids()

    def write(self, work: Callable[[Transaction], object]) -> None:
        self.wait(1)
        tx = Transaction(self.state, self.now)
        work(tx)
        ADMISSION.on_write(tx)
        self.state = self.state.apply(tx.changes)

    def wait(self, seconds: int) -> None:
        self.now = Timestamp(self.now + seconds * SECOND_NS)

    def begin(self, name: str) -> None:
        self.write(lambda tx: keep_preview(tx, name, WANTED, self.new_id, lease=""))

    def deploy(self, name: str, *specs: ServiceSpec, **members: Any) -> None:
        wanted = Deployment(services=tuple(WantedService(spec=one) for one in specs), **members)
        self.write(lambda tx: deploy_stack(tx, name, wanted, self.new_id))

    def report(self, node: str, **stacks_by_volume: str) -> None:
        volumes = [
            NodeVolume(name=name, labels=labels(stack), created_at=self.now)
            for name, stack in stacks_by_volume.items()
        ]
        self.write(lambda tx: report_volumes(tx, tx.state.node(node), volumes))

    def set_node(self, node_id: str, state: str) -> None:
        node = self.state.node(node_id)
        self.write(
            lambda tx: tx.update(
                replace(node, status=replace(node.status, state=state, since=tx.now))
            )
        )

    def stack(self, name: str) -> Stack:
        return self.state.stack_by_name(name)

    def remove(self, name: str, *nodes: str) -> None:
        """Remove a preview from the managers and from some nodes."""
        self.write(lambda tx: rules.end_preview(tx, name))
        self.write(lambda tx: rules.clear_state(tx, name))
        for node in nodes:
            self.write(lambda tx, node=node: rules.note_cleaned(tx, self.stack(name), node))
        self.write(lambda tx: rules.finish_removal(tx, name))
