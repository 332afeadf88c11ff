"""Makes tasks, and writes the reports about them."""

import asyncio

from cluster.dispatcher.status_writer import StatusWriter
from cluster.model.ids import NodeId, ServiceId, TaskId
from cluster.model.meta import Meta
from cluster.model.services.service import TaskSpec
from cluster.model.tasks.task import Task, TaskStatus
from cluster.model.tasks.task_state import TaskState
from cluster.rpc.messages import TaskStatusUpdate
from tests.support.memory_store import MemoryStore
from tests.support.virtual_time import run_virtual


def task(name: str, state: TaskState) -> Task:
    return Task(
        id=TaskId(name),
        meta=Meta(),
        service_id=ServiceId("web"),
        service_name="web",
        node_id=NodeId("n1"),
        spec=TaskSpec(),
        status=TaskStatus(state=state),
    )


def written(store: MemoryStore, *reports: TaskStatusUpdate) -> MemoryStore:
    async def main() -> None:
        writer = StatusWriter(store)
        async with asyncio.TaskGroup() as group:
            running = group.create_task(writer.run())
            await writer.write(reports)
            running.cancel()

    run_virtual(main())
    return store
