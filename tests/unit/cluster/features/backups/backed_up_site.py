"""A cluster's state with services, their volumes and the backups of these."""

from collections.abc import Iterable
from typing import Any

from msgspec.structs import replace

from cluster.features.backups.convert import backups_json
from cluster.features.backups.findings import volume_findings
from cluster.features.backups.rules.groups import groups_of
from cluster.features.backups.rules.lost_volumes import choose_backups
from cluster.features.backups.rules.obstacles import lacking_with
from cluster.locality.homes import homes_of, report_volumes
from cluster.model.ids import NodeId
from cluster.model.messages.diagnosis import Finding
from cluster.model.nodes.node import Node
from cluster.model.services.container import Mount, VolumeOptions
from cluster.model.services.service import Service, TaskExtensions
from cluster.model.tasks.task_state import TaskState
from cluster.model.tasks.volume_mounts import volumes_of_service
from cluster.model.volumes.volume import NodeVolume, VolumeBackup, VolumeHome
from stack.engine_api.anonymous_volumes import anonymous_labels, anonymous_name
from stack.engine_api.backup_policy import BackupPolicy
from stack.engine_api.extensions import ContainerExtensions, VolumeFill
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.support.manual_clock import ManualClock
from tests.support.memory_store import MemoryStore
from tests.support.storage_cases import mounting
from tools.support.builders import make_cluster, make_node, make_task

BELOW = "/data/rows"


def volume(key: str, **policy: Any) -> Mount:
    options = VolumeOptions(labels=BackupPolicy(**policy).labels())
    return Mount(source=f"shop_{key}", target=f"/{key}", volume_options=options)


DATA = volume("data", backups=1)


def service(name: str, *mounts: Mount, paths: Iterable[str] = (), **more: Any) -> Service:
    """A service of the stack; `paths` are the keys of the volumes that get a project's files."""
    labels = {NAMESPACE_LABEL: "shop", **more.pop("labels", {})}
    made = mounting(f"shop_{name}", *mounts, **more)
    fills = tuple(VolumeFill(volume=f"shop_{key}", path=key, archive="files") for key in paths)
    extensions = TaskExtensions(container=ContainerExtensions(volume_fills=fills))
    template = replace(made.spec.task_template, extensions=extensions)
    spec = replace(made.spec, labels=labels, task_template=template)
    return replace(made, spec=spec, follows_storage=True)


def anonymous(target: str = BELOW, name: str = "shop_db", **labels: str) -> NodeVolume:
    return NodeVolume(
        name=anonymous_name(name, 1, target),
        labels={**anonymous_labels("shop", name, 1, target), **labels},
        content="written",
    )


class Site:
    """Services that run on node a, with their volumes; b has the backups that they ask for."""

    def __init__(self, *services: Service) -> None:
        self.clock = ManualClock()
        names = sorted({name for one in services for name in volumes_of_service(one)})
        home = VolumeHome(node_id=NodeId("a"), node_name="a", generation=7)
        nodes = [make_node(one) for one in "abc"]
        self.store = MemoryStore(
            replace(make_cluster(), volume_homes=dict.fromkeys(names, home)),
            *(replace(node, volumes=()) for node in nodes),
            *services,
            *(make_task(f"of-{s.id}", s, node="a", state=TaskState.RUNNING) for s in services),
            clock=self.clock,
        )
        self.change("a", volumes=tuple(NodeVolume(name=one) for one in names))
        self.back_up()

    @property
    def state(self) -> Any:
        return self.store.view()

    def node(self, name: str) -> Node:
        return self.state.node(name)

    def change(self, name: str, **members: Any) -> None:
        self.store.put(replace(self.node(name), **members))

    def record(self, **members: Any) -> None:
        self.store.put(replace(self.state.cluster, **members))

    def mark(self, state: Any) -> None:
        self.change("a", status=replace(self.node("a").status, state=state))

    async def report(self, *volumes: NodeVolume, node: str = "a") -> None:
        every = {one.name: one for one in (*self.node(node).volumes, *volumes)}
        await self.store.update(lambda tx: report_volumes(tx, self.node(node), [*every.values()]))

    def back_up(self) -> None:
        self.clock.advance(1)
        labels = {one.name: one.labels for one in self.node("a").volumes}
        times = {"taken_at": self.clock.now(), "same_since": self.clock.now(), "generation": 7}
        kept = [
            VolumeBackup(
                volume=name, id="b", labels=labels[name], is_dump=name in group.dumps, **times
            )
            for group in groups_of(self.state)
            for name in group.names
        ]
        self.change("b", backups=tuple(kept))
        homes = {name: replace(home, generation=7) for name, home in homes_of(self.state).items()}
        self.record(volume_homes=homes)

    def findings(self, severity: str = "warning") -> list[Finding]:
        return [one for one in volume_findings(self.state) if one.severity == severity]

    def listed(self, name: str = "shop_data") -> dict[str, Any]:
        return next(o for o in backups_json(self.state, self.clock.now()) if o["Name"] == name)

    def lose(self) -> tuple[tuple[str, ...], list[str]]:
        """Return what the restore of shop_data brings back, and what its services then lack."""
        self.mark("down")
        chosen = choose_backups(self.state, "shop_data", None, self.clock.now())
        return chosen.names, [one.name for one in lacking_with(self.state, chosen)]
