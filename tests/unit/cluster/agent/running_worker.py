"""Runs a worker with an executor in memory."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

from cluster.agent.task_dependencies import TaskDependencies
from cluster.agent.worker import Worker
from cluster.model.ids import TaskId
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.rpc.messages import AssignmentsMessage
from cluster.runtime.clock import SystemClock
from tests.support.fake_executor import FakeExecutor
from tools.support.fake_networks import no_networks
from tools.support.local_states import local_state

ONE = TaskId("one")


class Bench:
    """A worker at work, and what it reports."""

    def __init__(self, executor: FakeExecutor, worker: Worker) -> None:
        self.executor = executor
        self.worker = worker

    def assign(self, *tasks: Task) -> None:
        self.worker.apply(AssignmentsMessage(sequence=0, is_complete=True, tasks=tasks))

    def change(self, *tasks: Task) -> None:
        self.worker.apply(AssignmentsMessage(sequence=1, tasks=tasks))

    def state(self, task_id: TaskId = ONE) -> TaskState | None:
        status = self.worker.reporter.newest.get(task_id)
        return None if status is None else status.state

    def error(self, task_id: TaskId = ONE) -> str:
        return self.worker.reporter.newest[task_id].error

    async def until_state(self, state: TaskState, task_id: TaskId = ONE) -> None:
        await until(lambda: self.state(task_id) is state)


async def until(condition: Callable[[], bool]) -> None:
    async with asyncio.timeout(60):
        while not condition():
            await asyncio.sleep(0.001)


@asynccontextmanager
async def at_work(directory: Path, executor: FakeExecutor | None = None) -> AsyncIterator[Bench]:
    executor = executor or FakeExecutor()
    worker = Worker(
        executor,
        local_state(directory),
        SystemClock(),
        TaskDependencies(),
        no_networks(),
    )
    async with asyncio.TaskGroup() as group:
        running = group.create_task(worker.run())
        await asyncio.sleep(0)
        yield Bench(executor, worker)
        running.cancel()
