"""A container monitor on an engine whose responses and events a test chooses."""

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import Any

from cluster.errors import ClusterError, NotFound, Unavailable
from cluster.executor.container_monitor import ContainerMonitor
from cluster.model.ids import ClusterId, TaskId
from cluster.model.tasks.observed_container import ObservedContainer

T = TaskId("t")
Json = dict[str, Any]


class ScriptedEngine:
    """An engine whose answers the test holds back and lets go."""

    def __init__(self) -> None:
        self.containers: dict[str, Json] = {}
        self.inspections: dict[str, int] = {}
        self.gate: asyncio.Event | None = None
        self.is_away = False
        self.list_errors: list[ClusterError] = []  # each fails one call
        self.inspect_errors: list[ClusterError] = []
        self.openings = 0
        self._stream: asyncio.Queue[Json | None] = asyncio.Queue()
        self._breaks_at_once = False

    def put(self, status: str = "running", container_id: str = "c1", **state: Any) -> None:
        self.containers[container_id] = {
            "Id": container_id,
            "State": {"Status": status, **state},
            "Config": {},
        }

    async def event(self, action: str, container_id: str = "c1", **attributes: str) -> None:
        """Send an event and wait until the monitor has handled it."""
        actor = {"ID": container_id, "Attributes": {"com.docker.swarm.task.id": T, **attributes}}
        self._stream.put_nowait({"Action": action, "Actor": actor})
        await self._stream.join()

    def go_away(self) -> None:
        self.is_away = True
        self._stream.put_nowait(None)

    def come_back(self) -> None:
        self.is_away = False

    def break_every_stream(self) -> None:
        self._breaks_at_once = True
        self._stream.put_nowait(None)

    # ---- what the monitor calls

    @asynccontextmanager
    async def events(
        self, filters: Mapping[str, Sequence[str]]
    ) -> AsyncIterator[AsyncIterator[Json]]:
        if self.is_away:
            raise Unavailable("away")
        self.openings += 1
        self._stream = asyncio.Queue()
        yield self._events()

    async def _events(self) -> AsyncIterator[Json]:
        while not self._breaks_at_once and (event := await self._stream.get()) is not None:
            yield event
            self._stream.task_done()
        raise Unavailable("went away")

    async def list_containers(self, filters: Mapping[str, Sequence[str]]) -> list[Json]:
        if self.is_away:
            raise Unavailable("away")
        if self.list_errors:
            raise self.list_errors.pop(0)
        return [
            {
                "Id": key,
                "State": found["State"]["Status"],
                "Labels": {"com.docker.swarm.task.id": T},
            }
            for key, found in self.containers.items()
        ]

    async def inspect(self, container: str) -> Json:
        self.inspections[container] = self.inspections.get(container, 0) + 1
        found = self.containers.get(container)
        if self.gate is not None:
            await self.gate.wait()
        if self.inspect_errors:
            raise self.inspect_errors.pop(0)
        if found is None:
            raise NotFound("no such container")
        return found


class Bench:
    def __init__(self) -> None:
        self.engine = ScriptedEngine()
        self.monitor = ContainerMonitor(self.engine, ClusterId("x"))  # type: ignore[arg-type]
        self.changes = 0
        self.monitor.listen(T, self._count)

    def _count(self) -> None:
        self.changes += 1

    @property
    def view(self) -> ObservedContainer:
        view = self.monitor.container(T)
        assert view is not None
        return view


@asynccontextmanager
async def at_work(bench: Bench) -> AsyncIterator[Bench]:
    async with asyncio.TaskGroup() as group:
        running = group.create_task(bench.monitor.run())
        await bench.monitor.wait_synced()
        yield bench
        running.cancel()
