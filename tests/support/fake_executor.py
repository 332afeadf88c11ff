"""An `Executor` in memory, whose containers do what a test says."""

import asyncio
import dataclasses
from collections.abc import AsyncGenerator, Callable
from typing import Literal

from cluster.errors import ClusterError, NotFound, Unavailable
from cluster.model.ids import TaskId
from cluster.model.messages.logs import LogLine, LogOptions
from cluster.model.nodes.node import NodeDescription
from cluster.model.services.endpoint import PortConfig
from cluster.model.tasks.observed_container import PortState
from cluster.model.tasks.task import Checks, FailedCheck, Task
from stack.engine_api.extensions import Hook
from stack.engine_api.task_reasons import TaskReason
from stack.version import VERSION

Phase = Literal["created", "running", "ended", "removed"]
Health = Literal["none", "starting", "healthy", "unhealthy"]


@dataclasses.dataclass(frozen=True)
class FakeContainer:
    """A container as the agent observes it."""

    container_id: str
    phase: Phase
    health: Health = "none"
    pid: int = 0
    exit_code: int | None = None
    cause: str = ""
    ports: tuple[PortConfig, ...] = ()
    hostname: str = ""
    stop_signal: str = ""
    is_stopped: bool = False
    has_start_period: bool = False
    has_volume: bool = False
    has_data: bool = False
    reason: TaskReason = "exited"


class FakeExecutor:
    """Containers that live in a dictionary and outlive the controllers, as an engine's do."""

    def __init__(self) -> None:
        self.description = NodeDescription(hostname="fake", stackd_version=VERSION)
        self.containers: dict[TaskId, FakeContainer] = {}
        self.calls: list[tuple[str, TaskId]] = []
        self.is_away = False
        self.open_ports: set[int] = set()
        self.prepare_errors: dict[TaskId, ClusterError] = {}
        self.start_errors: dict[TaskId, ClusterError] = {}
        self.pulls: dict[TaskId, asyncio.Event] = {}  # prepare waits until it is set
        self.health_after_start: Health = "none"
        self.passes_early = False
        self.check_output = ""  # of failed health checks
        self.stop_exit_code = 137
        self.obstinate: set[TaskId] = set()  # whose containers do not stop
        self.listeners: dict[TaskId, Callable[[], None]] = {}
        self.printed: dict[TaskId, list[LogLine]] = {}  # what containers have printed
        self.steps: dict[int, asyncio.Future[tuple[int, str]]] = {}  # their ends; others succeed
        self.hooks: dict[str, asyncio.Future[tuple[int, str]]] = {}  # the same, by program
        self._made = 0

    async def describe(self) -> NodeDescription:
        self.check()
        return self.description

    async def wait_unreachable(self) -> None:
        while not self.is_away:
            await asyncio.sleep(0.001)

    async def wait_synced(self) -> None:
        while self.is_away:
            await asyncio.sleep(0.001)

    def controller(self, task: Task, on_change: Callable[[], None]) -> FakeController:
        self.listeners[task.id] = on_change
        return FakeController(self, task, on_change)

    async def log(
        self, task: Task, options: LogOptions, is_wanted: Callable[[], bool]
    ) -> AsyncGenerator[list[LogLine]]:
        del is_wanted
        self.check()
        if task.id not in self.printed:
            raise NotFound(f"no such container: {task.container_name}")
        for line in self.printed[task.id]:
            if line.timestamp >= options.since:
                yield [line]
        if options.is_followed:
            await asyncio.Event().wait()

    async def sweep(self, keep: Callable[[TaskId], bool]) -> None:
        self.check()
        for task_id in list(self.containers):
            if not keep(task_id):
                self.calls.append(("sweep", task_id))
                del self.containers[task_id]

    # ---- what a test does to the containers

    def change(self, task_id: TaskId, **members: object) -> None:
        """Change a container behind the agent's back, and let the agent know."""
        self.put(task_id, dataclasses.replace(self.containers[task_id], **members))

    def end(self, task_id: TaskId, exit_code: int) -> None:
        """Let a container end."""
        self.change(task_id, phase="ended", exit_code=exit_code, pid=0)

    def put(self, task_id: TaskId, container: FakeContainer) -> None:
        """Put a container there."""
        self.containers[task_id] = container
        if task_id in self.listeners:
            self.listeners[task_id]()

    def check(self) -> None:
        """Fail as an engine that cannot be reached."""
        if self.is_away:
            raise Unavailable("the engine is away")

    def new_container_id(self) -> str:
        """Name a container."""
        self._made += 1
        return f"container{self._made}"


class FakeController:
    """One task's container."""

    def __init__(self, executor: FakeExecutor, task: Task, on_change: Callable[[], None]) -> None:
        self._executor = executor
        self._id = task.id
        self._on_change = on_change
        self.warnings: list[str] = []
        self.incomplete_data: dict[str, str] = {}
        self.runs_init_scripts = False

    def close(self) -> None:
        if self._executor.listeners.get(self._id) == self._on_change:
            del self._executor.listeners[self._id]

    @property
    def container(self) -> FakeContainer | None:
        return self._executor.containers.get(self._id)

    async def examine(self) -> None:
        while self._executor.is_away:
            await asyncio.sleep(0)

    async def prepare(self) -> None:
        executor = self._executor
        executor.check()
        executor.calls.append(("prepare", self._id))
        if self._id in executor.pulls:
            await executor.pulls[self._id].wait()
        if self._id in executor.prepare_errors:
            raise executor.prepare_errors[self._id]
        if self.container is None or self.container.phase == "removed":
            executor.put(self._id, FakeContainer(executor.new_container_id(), "created"))

    async def run_step(self, number: int) -> tuple[int, str]:
        self._executor.check()
        self._executor.calls.append((f"step {number}", self._id))
        if number in self._executor.steps:
            return await asyncio.shield(self._executor.steps[number])
        return 0, ""

    async def stop_steps(self) -> None:
        self._executor.check()
        self._executor.calls.append(("stop steps", self._id))

    async def run_hook(self, hook: Hook) -> tuple[int, str]:
        self._executor.check()
        self._executor.calls.append((hook.command[0], self._id))
        if hook.command[0] in self._executor.hooks:
            return await asyncio.shield(self._executor.hooks[hook.command[0]])
        return 0, ""

    async def restore(self, on_begin: Callable[[], None]) -> tuple[int, str]:
        return 0, ""

    def update(self, task: Task) -> None:
        del task

    async def take_back(self) -> None:
        pass

    async def is_lost(self) -> bool:
        return False

    async def unsafe_databases(self) -> None:
        return None

    async def check_failure(self) -> FailedCheck:
        return FailedCheck()

    async def port_states(self, checks: Checks) -> list[PortState]:
        return [PortState(port, port in self._executor.open_ports) for port in checks.ports]

    async def look_at_ports(self) -> None:
        pass

    async def rescue_databases(self) -> None:
        pass

    async def passes_early(self) -> bool:
        return self._executor.passes_early

    async def follow_first_start(self, on_change: Callable[[], None]) -> None:
        pass

    async def is_initialising(self) -> bool:
        return False

    async def check_output(self) -> str:
        return "" if self._executor.is_away else self._executor.check_output

    async def start(self) -> None:
        executor = self._executor
        executor.check()
        executor.calls.append(("start", self._id))
        if self._id in executor.start_errors:
            raise executor.start_errors[self._id]
        if self.container is None:
            raise NotFound("the container is gone")
        executor.change(self._id, phase="running", pid=42, health=executor.health_after_start)

    async def shutdown(self) -> None:
        executor = self._executor
        executor.check()
        executor.calls.append(("shutdown", self._id))
        while self._id in executor.obstinate:
            await asyncio.sleep(0.001)
        if self.container is not None and self.container.phase == "running":
            executor.end(self._id, executor.stop_exit_code)

    async def remove(self) -> None:
        executor = self._executor
        executor.check()
        executor.calls.append(("remove", self._id))
        executor.containers.pop(self._id, None)
