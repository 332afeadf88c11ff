"""Services with mounts, deployed as `stack deploy` sends them."""

from typing import Any

from msgspec.structs import replace

from cluster.commands.deployments.stack_removal import Removal, remove_from_stack
from cluster.commands.deployments.stacks import WantedService
from cluster.commands.services import create_service, update_service
from cluster.model.meta import Meta
from cluster.model.services.container import Mount, VolumeOptions
from cluster.model.services.service import ReplicatedMode, ServiceMode, ServiceSpec
from cluster.model.tasks.task_state import TaskState
from cluster.model.volumes.volume import NodeVolume
from stack.engine_api.well_known import VOLUME_LABEL
from tests.unit.cluster.commands.stack_steps import LABELS, Cluster, service
from tools.support.builders import make_cluster, make_node, make_task


def volume(name: str = "data", target: str = "/data", role: str = "", **more: Any) -> Mount:
    labels = {**LABELS, **({VOLUME_LABEL: role} if role else {})}
    options = VolumeOptions(labels=labels, driver_config=more.pop("driver", None))
    return Mount(type="volume", source=name, target=target, volume_options=options, **more)


def external(name: str, target: str = "/data") -> Mount:
    return Mount(type="volume", source=name, target=target, volume_options=VolumeOptions())


def bind(path: str, target: str = "/data") -> Mount:
    return Mount(type="bind", source=path, target=target)


def mounting(name: str, *mounts: Mount, replicas: int = 1, image: str = "i:1", **more: Any):
    made = service(name, image)
    container = replace(made.task_template.container_spec, mounts=mounts)
    template = replace(made.task_template, container_spec=container)
    mode = ServiceMode(replicated=ReplicatedMode(replicas=replicas))
    return replace(made, **{"task_template": template, "mode": mode, **more})


def running(spec: ServiceSpec, **members: Any) -> ServiceSpec:
    """Return a spec whose container has other members."""
    container = replace(spec.task_template.container_spec, **members)
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))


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

    def lost(self, *specs: ServiceSpec, **more: Any) -> set[tuple[str, str]]:
        """Deploy as `files` does; return the kind and name of each loss."""
        self.files(*specs, **more)
        return {(loss.kind, loss.name) for loss in self.losses}

    def lost_alone(self, spec: ServiceSpec) -> set[tuple[str, str]]:
        """Do the same by the request for one service that Docker's client sends."""
        if present := self.state.service_by_name(spec.name):
            self(update_service, present.id, present.meta.version, spec)
        else:
            self(create_service, spec, self._new_id)
        return {(loss.kind, loss.name) for loss in self.losses}

    def run(self, name: str, state: TaskState = TaskState.RUNNING) -> None:
        since = None if state is TaskState.REJECTED else 1.0
        service = self.service(name)
        task = make_task(f"task-{name}", service, node="n1", state=state, running_since=since)
        self(lambda tx: tx.create(replace(task, meta=Meta(), service_labels=LABELS)))

    def names(self) -> set[str]:
        return {one.spec.name for one in self.state.services}


class Site(Shop):
    """A `Shop` whose cluster and nodes can be changed."""

    def __init__(self) -> None:
        super().__init__()
        self(lambda tx: tx.create(replace(make_cluster(), meta=Meta())))

    def change(self, node_id: str, **members: Any) -> None:
        self(lambda tx: tx.update(replace(tx.state.node(node_id), **members)))

    def record(self, **members: Any) -> None:
        self(lambda tx: tx.update(replace(tx.state.cluster, **members)))

    def remove(self) -> None:
        self(remove_from_stack, "shop", Removal(services=tuple(s.id for s in self.state.services)))
