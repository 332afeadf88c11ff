"""An `Executor` without an engine, whose containers count as running at once.

For measuring the control plane alone, and for as many nodes as a machine has memory for.
"""

import asyncio
from collections.abc import AsyncGenerator, Callable

from msgspec.structs import replace

from cluster.model.ids import TaskId
from cluster.model.messages.logs import LogLine, LogOptions
from cluster.model.nodes.node import (
    NETWORK_PLUGIN,
    EngineDescription,
    EnginePlugin,
    NodeDescription,
)
from cluster.model.placement import Platform
from cluster.model.services.resources import Resources
from cluster.model.tasks.observed_container import ObservedContainer, PortState
from cluster.model.tasks.task import Checks, FailedCheck, Task
from stack.engine_api.extensions import Hook
from stack.version import VERSION

GIB = 1 << 30


class IdleExecutor:
    """Satisfies the agent's `Executor` port, and that of a described node."""

    def __init__(self, hostname: str) -> None:
        self.hostname = hostname
        self._description = NodeDescription(
            hostname=hostname,
            stackd_version=VERSION,
            platform=Platform(architecture="x86_64", os="linux"),
            resources=Resources(nano_cpus=64_000_000_000, memory_bytes=256 * GIB),
            engine=EngineDescription(
                engine_version="20.10.24",
                plugins=(EnginePlugin(type="Log", name="json-file"), NETWORK_PLUGIN),
            ),
        )

    async def describe(self) -> NodeDescription:
        return self._description

    async def wait_unreachable(self) -> None:
        await asyncio.Event().wait()

    async def wait_synced(self) -> None:
        """Return at once: there is no engine."""

    def controller(self, task: Task, on_change: Callable[[], None]) -> IdleController:
        return IdleController(task.id, on_change)

    async def log(
        self, task: Task, options: LogOptions, is_wanted: Callable[[], bool]
    ) -> AsyncGenerator[list[LogLine]]:
        del is_wanted
        del task
        if options.is_followed:
            await asyncio.Event().wait()
        return
        yield []

    async def sweep(self, keep: Callable[[TaskId], bool]) -> None:
        del keep  # nothing outlives its controller


class IdleController:
    """One task's container."""

    def __init__(self, task_id: TaskId, on_change: Callable[[], None]) -> None:
        self._id = task_id
        self._on_change = on_change
        self.warnings: list[str] = []
        self.incomplete_data: dict[str, str] = {}
        self.runs_init_scripts = False
        self.container: ObservedContainer | None = None

    def close(self) -> None:
        self.container = None

    async def examine(self) -> None:
        pass

    async def prepare(self) -> None:
        self._become(ObservedContainer(container_id=self._id))

    async def run_step(self, number: int) -> tuple[int, str]:
        del number
        return 0, ""

    async def stop_steps(self) -> None:
        pass

    async def run_hook(self, hook: Hook) -> tuple[int, str]:
        del hook
        return 0, ""

    async def restore(self, on_begin: Callable[[], None]) -> tuple[int, str]:
        return 0, ""

    def update(self, task: Task) -> None:
        del task

    async def take_back(self) -> None:
        pass

    async def unsafe_databases(self) -> None:
        return None

    async def check_failure(self) -> FailedCheck:
        return FailedCheck()

    async def port_states(self, checks: Checks) -> list[PortState]:
        return [PortState(port, is_open=True) for port in checks.ports]

    async def look_at_ports(self) -> None:
        pass

    async def rescue_databases(self) -> None:
        pass

    async def passes_early(self) -> bool:
        return False

    async def follow_first_start(self, on_change: Callable[[], None]) -> None:
        pass

    async def is_initialising(self) -> bool:
        return False

    async def check_output(self) -> str:
        return ""

    async def start(self) -> None:
        assert self.container is not None
        self._become(replace(self.container, phase="running", pid=1))

    async def shutdown(self) -> None:
        if self.container is not None and self.container.phase != "ended":
            self._become(replace(self.container, phase="ended", exit_code=143, pid=0))

    async def remove(self) -> None:
        self._become(None)

    def _become(self, container: ObservedContainer | None) -> None:
        self.container = container
        self._on_change()
