"""A cluster in virtual time whose nodes report what their volumes have, and services for it."""

from typing import Any

from msgspec.structs import replace

from cluster.locality.homes import homes_of, report_volumes
from cluster.model.nodes.node import Node
from cluster.model.services.container import Mount, VolumeOptions
from cluster.model.services.service import Service, TaskExtensions
from cluster.model.tasks.task import ONE_OFF
from cluster.model.volumes.volume import NodeVolume
from cluster.store.transaction import Transaction
from stack.engine_api.anonymous_volumes import anonymous_labels, anonymous_name
from stack.engine_api.backup_policy import BackupPolicy
from stack.engine_api.extensions import ContainerExtensions, VolumeFill
from stack.engine_api.host_paths import PATH_LABEL
from stack.engine_api.path_records import Content
from tests.simulation.storage_hosts import Hosts
from tests.support.storage_cases import host, mounting


class ReportingHosts(Hosts):
    """The nodes are named by letters; each reports what a test says."""

    def __init__(self, names: str = "abc") -> None:
        super().__init__(*map(_node, names))

    def now_do(self, work: Any) -> None:
        """Commit a transaction, and let no time pass."""
        tx = Transaction(self.state, self.now)
        work(tx)
        self._commit(tx)
        self.settle()

    def report(self, name: str, *volumes: NodeVolume, removed: str = "") -> None:
        """Let a node report some more volumes, or one less."""
        node = self.node(name)
        every = {one.name: one for one in (*(node.volumes or ()), *volumes) if one.name != removed}
        self.now_do(lambda tx: report_volumes(tx, node, [*every.values()], [removed]))

    def home(self, volume: str) -> str:
        return homes_of(self.state)[volume].node_id

    def left(self) -> list[tuple[str, str]]:
        assert self.state.cluster is not None
        return [(one.name, one.node_id) for one in self.state.cluster.left_volumes]

    def slots(self, service: str) -> dict[int, str]:
        return {task.slot: task.node_id for task in self.running(service)}


def path(name: str, policy: BackupPolicy | None = None) -> Mount:
    """The mount of a volume that stands for a path of the project."""
    labels = {PATH_LABEL: name, **(policy or BackupPolicy()).labels()}
    return Mount(source=name, target=f"/{name}", volume_options=VolumeOptions(labels=labels))


def backed_up(name: str, policy: BackupPolicy) -> Mount:
    options = VolumeOptions(labels=policy.labels())
    return Mount(source=name, target=f"/{name}", volume_options=options)


def with_files(name: str, *mounts: Mount, **settings: Any) -> Service:
    """A service that brings an archive for each of its paths."""
    service = mounting(name, *mounts, **settings)
    fills = tuple(
        VolumeFill(volume=one.source, path=one.source, archive="/archive")
        for one in mounts
        if one.volume_options and PATH_LABEL in (one.volume_options.labels or {})
    )
    extensions = TaskExtensions(container=ContainerExtensions(volume_fills=fills))
    template = replace(service.spec.task_template, extensions=extensions)
    return replace(service, spec=replace(service.spec, task_template=template))


def having(name: str, content: Content = "") -> NodeVolume:
    return NodeVolume(name=name, content=content)


def anonymous(
    service: str, slot: int = 1, content: Content = "written", target: str = "/var/lib"
) -> NodeVolume:
    name, labels = (
        anonymous_name(service, slot, target),
        anonymous_labels("", service, slot, target),
    )
    return NodeVolume(name=name, labels=labels, content=content)


def _node(name: str) -> Node:
    node = host(name)
    assert node.description is not None
    features = (*node.description.features, ONE_OFF)
    return replace(node, description=replace(node.description, features=features))
