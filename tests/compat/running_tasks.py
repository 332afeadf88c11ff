"""Puts running tasks into the store, as orchestrator, scheduler and agents would make them."""

from cluster.model.ids import TaskId
from cluster.model.meta import Meta
from cluster.model.services.endpoint import PortConfig
from cluster.model.services.service import Service
from cluster.model.tasks.task import ContainerStatus, Task, TaskStatus
from cluster.model.tasks.task_state import TaskState
from tests.compat.memory_node import MANAGER_ID
from tests.support.memory_store import MemoryStore


def run_tasks(store: MemoryStore, service: Service, count: int) -> None:
    """Do what orchestrator, scheduler and agents would do."""
    for slot in range(1, count + 1):
        store.put(
            Task(
                id=TaskId(f"task{slot}".ljust(25, "0")),
                meta=Meta(),
                service_id=service.id,
                service_name=service.spec.name,
                service_labels=service.spec.labels,
                slot=slot,
                node_id=MANAGER_ID,
                spec=service.spec.task_template,
                spec_version=service.spec_version,
                endpoint_spec=service.spec.endpoint_spec,
                status=TaskStatus(
                    state=TaskState.RUNNING,
                    timestamp=store.clock.now(),
                    message="started",
                    container=ContainerStatus(container_id="f" * 64, pid=1),
                    ports=(
                        PortConfig(
                            protocol="tcp",
                            target_port=80,
                            published_port=8080,
                            publish_mode="host",
                        ),
                    ),
                ),
            )
        )
