"""Services with mounts, deployed as `stack deploy` sends them."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from cluster.commands.deployments.stacks import WantedService
from cluster.model.meta import Meta
from cluster.model.services.container import Mount, VolumeOptions
from cluster.model.services.service import ReplicatedMode, ServiceMode, ServiceSpec
from cluster.model.tasks.task_state import TaskState
from cluster.model.volumes.volume import NodeVolume
from stack.engine_api.well_known import VOLUME_LABEL
from tests.unit.cluster.commands.stack_steps import LABELS, Cluster, service
from tools.support.builders import make_node, make_task


def volume(name: str = "data", target: str = "/data", role: str = "", **more: Any) -> Mount:
    labels = {**LABELS, **({VOLUME_LABEL: role} if role else {})}
    options = VolumeOptions(labels=labels, driver_config=more.pop("driver", None))
    return Mount(type="volume", source=name, target=target, volume_options=options, **more)


def bind(path: str, target: str = "/data") -> Mount:
    return Mount(type="bind", source=path, target=target)


def mounting(name: str, *mounts: Mount, replicas: int = 1, image: str = "i:1", **more: Any):
    made = service(name, image)
    container = replace(made.task_template.container_spec, mounts=mounts)
    template = replace(made.task_template, container_spec=container)
    mode = ServiceMode(replicated=ReplicatedMode(replicas=replicas))
    return replace(made, **{"task_template": template, "mode": mode, **more})


class Shop(Cluster):
    """A cluster of two nodes, of which the first has the volume "data"."""

    def __init__(self) -> None:
        super().__init__()
        first = replace(make_node("n1"), volumes=(NodeVolume(name="data", driver="local"),))
        for node in (first, replace(make_node("n2"), volumes=())):
            self(lambda tx, node=node: tx.create(node))

    def wanted(self, *specs: ServiceSpec) -> list[WantedService]:
        find = self.state.service_by_name
        return [self.again(s.name, s) if find(s.name) else WantedService(spec=s) for s in specs]

    def files(self, *specs: ServiceSpec, kept: tuple[str, ...] = (), **more: Any) -> str:
        """Deploy files with these services and the `kept` ones; return the warnings."""
        named = (*kept, *(one.name for one in specs))
        return "\n".join(self.deploy(*self.wanted(*specs), **{"named": named, **more}).warnings)

    def run(self, name: str, state: TaskState = TaskState.RUNNING) -> None:
        task = make_task(f"task-{name}", self.service(name), node="n1", state=state)
        self(lambda tx: tx.create(replace(task, meta=Meta())))

    def names(self) -> set[str]:
        return {one.spec.name for one in self.state.services}
