"""Simulated hosts that keep the volumes of their tasks."""

import json
from collections.abc import Callable

import pytest
from msgspec.structs import replace

from cluster.commands.services import drop_service, with_spec
from cluster.locality.storage import mounted_by
from cluster.model.nodes.node import Node
from cluster.model.services.service import Service, UpdateConfig
from cluster.model.tasks.task import Task, TaskError
from cluster.model.tasks.task_state import TaskState
from cluster.store.transaction import Transaction
from stack.engine_api.well_known import EXTENSION_LABEL
from tests.support.cluster_model import Behaviour, ClusterModel
from tests.support.storage_cases import bind, host, volume
from tools.support.builders import make_cluster, make_task

S = TaskState
START_FIRST = UpdateConfig(order="start-first")
DATA = pytest.mark.parametrize("data", [volume("data"), bind("/srv/data")], ids=["volume", "path"])


class Hosts(ClusterModel):
    """A cluster of the nodes a, b and c unless others are given; `without_paths` reject binds."""

    def __init__(self, *nodes: Node) -> None:
        self.without_paths: set[str] = set()
        behaviours = {"slow": Behaviour(stop_s=8), "missing": Behaviour(is_missing=True)}
        super().__init__(make_cluster(), *(nodes or map(host, "abc")), behaviours=behaviours)

    def do(self, work: Callable[[Transaction], object]) -> None:
        """Commit a transaction, and let a minute pass."""
        tx = Transaction(self.state, self.now)
        work(tx)
        self._commit(tx)
        self.settle()
        self.run_for(60)

    def deploy(self, *services: Service, remove: str = "") -> None:
        def work(tx: Transaction) -> None:
            if remove:
                drop_service(tx, self.service(remove))
            for service in services:
                if (old := tx.state.service(service.id)) is None:
                    tx.create(service)
                else:
                    tx.update(with_spec(tx, old, service.spec))

        self.do(work)

    def upgrade_with(self, service: Service, *nodes: str) -> None:
        """Add a service as an earlier release has left it; "" is a slot without a task."""
        tasks = [
            make_task(f"{service.id}{slot}", service, slot=slot, node=node, at=1, spec_version=0)
            for slot, node in enumerate(nodes, 1)
            if node
        ]
        state = self.state
        self.state = replace(state, services=state.services.put(service))
        for task in tasks:
            self.state = replace(self.state, tasks=self.state.tasks.put(task))
        self.change_leader()
        self.run_for(60)

    def lose(self, node: str) -> None:
        self.lose_node(node)
        self.run_for(60)

    def where(self, *services: str) -> str:
        """Return the nodes of the running tasks, a letter for each."""
        return "".join(sorted(task.node_id for one in services for task in self.running(one)))

    def why(self, service: str) -> str:
        return self.wanted(service)[0].status.error

    def _next_step(self, task: Task) -> tuple[float, TaskState, TaskError] | None:
        is_prepared = task.status.state is S.PREPARING and task.is_wanted
        if is_prepared and task.node_id in self.without_paths and any(mounted_by(task)):
            return 0.2, S.REJECTED, TaskError("no-bind-source", "bind source path does not exist")
        return super()._next_step(task)


def one_writer(model: ClusterModel) -> None:
    started = (t for t in model.state.tasks if S.STARTING <= t.status.state <= S.RUNNING)
    written = [one for t in started for one, mount in mounted_by(t) if not mount.read_only]
    assert len(written) == len(set(written)), f"two writers at {model.passed_s}"


def after(name: str) -> dict[str, str]:
    return {EXTENSION_LABEL: json.dumps({"depends_on": {name: {"condition": "service_started"}}})}
