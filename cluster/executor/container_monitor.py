"""Keeps the state of this cluster's containers current, from the engine's events.

`container` reads the state of its task's container here, and `executor` finds leftovers here.

The event stream is opened first and the containers are listed after that, so that no change is
missed in between. The same happens after each break, because an engine does not repeat the events
of the time without a stream. While the engine cannot be reached, the last state stands, as the
containers may well be running.

A container is *in doubt* while the engine calls it unhealthy only because it was paused or frozen.
If it then really fails, the engine sees no change and sends no event. So it is inspected again and
again until both agree.
"""

import asyncio
import itertools
from collections.abc import Callable, Mapping

from msgspec.structs import replace

from cluster.engine.engine import Engine
from cluster.engine.freezes import freezes
from cluster.errors import ClusterError, NotFound
from cluster.executor.observed_container import (
    engine_health,
    inspected_container,
    is_up_to_date,
    listed_container,
)
from cluster.executor.payloads.create_payload import CLUSTER_LABEL
from cluster.model.ids import ClusterId, TaskId
from cluster.model.spec_struct import Json
from cluster.model.tasks.observed_container import ObservedContainer
from cluster.runtime.log import log
from cluster.runtime.task_group import TaskGroup
from stack.engine_api.well_known import TASK_ID_LABEL

MIN_PAUSE_S = 0.1
MAX_PAUSE_S = 1.0
MAX_PAUSE_AFTER_BREAK_S = 10.0  # while streams open and break again at once
STABLE_AFTER_S = 5.0  # a stream that lasted this long resets the pauses
SETTLE_S = 0.1  # by then a container that this node started has been inspected already
DOUBT_PAUSE_S = 1.0
_HEALTH_ACTION = "health_status: "


class ContainerMonitor:
    """The containers of this cluster on this engine, by task."""

    def __init__(self, engine: Engine, cluster_id: ClusterId) -> None:
        """Start empty; `run` fills it."""
        self._engine = engine
        self._label = f"{CLUSTER_LABEL}={cluster_id}"
        self._containers: dict[TaskId, ObservedContainer] = {}
        self._listeners: dict[TaskId, Callable[[], None]] = {}
        self._numbers = itertools.count(1)
        self._last_change: dict[TaskId, int] = {}  # number of the last change, by task
        self._out_of_memory: set[TaskId] = set()
        self._stopped: set[TaskId] = set()  # see `ObservedContainer.is_stopped`
        self._listing_due = asyncio.Event()
        self._is_current = asyncio.Event()
        self._is_unreachable = asyncio.Event()
        self._started: dict[TaskId, str] = {}  # containers to inspect, by task
        self._inspection_due = asyncio.Event()
        self._in_doubt: set[TaskId] = set()
        self._has_doubts = asyncio.Event()

    async def run(self) -> None:
        """Follow the engine until cancelled."""
        async with TaskGroup() as group:
            group.create_task(self._follow())
            group.create_task(self._list_when_due())
            group.create_task(self._inspect_started())
            group.create_task(self._inspect_doubted())

    async def wait_synced(self) -> None:
        """Wait until all containers have been listed since the event stream was last opened."""
        await self._is_current.wait()

    async def wait_unreachable(self) -> None:
        """Wait until the event stream breaks; return at once while there is none."""
        await self._is_unreachable.wait()

    def listen(self, task_id: TaskId, on_change: Callable[[], None]) -> None:
        """Call `on_change` whenever the state of a task's container has changed."""
        self._listeners[task_id] = on_change

    def container(self, task_id: TaskId) -> ObservedContainer | None:
        """Return the container of a task, None if there is none."""
        return self._containers.get(task_id)

    @property
    def task_ids(self) -> tuple[TaskId, ...]:
        """Tasks that have a container on this engine."""
        return tuple(key for key, found in self._containers.items() if found.phase != "removed")

    def record_created(self, task_id: TaskId, container_id: str, hostname: str = "") -> None:
        """Add a container that this node has just created, with the host name that it was given."""
        known = self._containers.get(task_id)
        if known is None or known.container_id != container_id:
            known = ObservedContainer(container_id=container_id)
        self._put(task_id, replace(known, hostname=known.hostname or hostname))

    def record_removed(self, task_id: TaskId) -> None:
        """Drop a container that this node has just removed."""
        self._count_change(task_id)
        self._containers.pop(task_id, None)
        self._out_of_memory.discard(task_id)
        self._stopped.discard(task_id)
        self._notify(task_id)

    def forget(self, task_id: TaskId, on_change: Callable[[], None] | None = None) -> None:
        """Stop listening for a task, and drop its state unless its container still exists.

        Nothing happens if the listener is no longer `on_change`: the task has been assigned again.
        """
        if self._listeners.get(task_id) != on_change:
            return
        self._listeners.pop(task_id, None)
        container = self._containers.get(task_id)
        if container is None or container.phase == "removed":
            self._containers.pop(task_id, None)
            self._last_change.pop(task_id, None)
            self._stopped.discard(task_id)

    async def refresh(self, task_id: TaskId, container: str) -> None:
        """Inspect a container, by ID or name; an event that arrives meanwhile takes precedence.

        Raises:
            Unavailable: the engine cannot be reached.
            ClusterError: the engine cannot inspect it.
        """
        change = self._last_change.setdefault(task_id, 0)
        try:
            response = await self._engine.inspect(container)
        except NotFound:
            if self._last_change.get(task_id) == change:
                self._mark_removed(task_id)
            return
        known = self._containers.get(task_id)
        inspected = inspected_container(response, known.health if known else "starting")
        if self._last_change.get(task_id) != change:
            if known is None:
                if task_id in self._last_change:  # the event had no state to apply to
                    await self.refresh(task_id, container)
                return
            inspected = _merged(inspected, known)
        self._put(task_id, inspected)
        is_disputed = engine_health(response) == "unhealthy" and inspected.health != "unhealthy"
        if is_disputed and response["State"]["Status"] == "running":
            self._doubt(task_id)

    async def _follow(self) -> None:
        filters = {"type": ["container"], "label": [self._label]}
        loop = asyncio.get_running_loop()
        pause_s = MIN_PAUSE_S
        is_outage_logged = False
        while True:
            was_opened = False
            began_s = loop.time()
            try:
                async with self._engine.events(filters) as events:
                    was_opened = True
                    self._is_unreachable.clear()
                    log.info("following the engine's events")
                    self._listing_due.set()
                    async for event in events:
                        self._on_event(event)
            except ClusterError as error:
                if was_opened or not is_outage_logged:
                    log.warning("lost the event stream of the engine", error=str(error))
            is_outage_logged = True
            self._is_unreachable.set()
            self._is_current.clear()
            if was_opened and loop.time() - began_s >= STABLE_AFTER_S:
                pause_s = MIN_PAUSE_S
            await asyncio.sleep(pause_s)
            max_pause_s = MAX_PAUSE_AFTER_BREAK_S if was_opened else MAX_PAUSE_S
            pause_s = min(max_pause_s, pause_s * 2)

    async def _list_when_due(self) -> None:
        while True:
            await self._listing_due.wait()
            self._listing_due.clear()
            try:
                await self._sync_with_list()
            except ClusterError as error:  # whatever the reason, it may pass
                log.warning("cannot list containers, retrying", error=str(error))
                await asyncio.sleep(MAX_PAUSE_S)
                self._listing_due.set()
            else:
                self._is_current.set()

    async def _sync_with_list(self) -> None:
        """List all containers, mark missing ones as removed, and inspect those that may differ."""
        before = dict(self._last_change)
        known = set(self._containers)
        listed = {
            TaskId(entry["Labels"][TASK_ID_LABEL]): entry
            for entry in await self._engine.list_containers({"label": [self._label, TASK_ID_LABEL]})
        }
        for task_id in known - set(listed):
            if self._last_change.get(task_id) == before.get(task_id):
                self._mark_removed(task_id)
        async with TaskGroup() as group:
            for task_id, entry in listed.items():
                container = self._containers.get(task_id)
                if container is None or not is_up_to_date(container, entry):
                    group.create_task(self._inspect_listed(task_id, entry))

    async def _inspect_listed(self, task_id: TaskId, entry: Json) -> None:
        known = self._containers.get(task_id)
        if listed_container(entry).phase == "ended" and (known is None or known.phase != "ended"):
            self._stopped.add(task_id)  # it may have ended with the engine or the host
        if await self._inspect(task_id, entry["Id"]):
            return
        if task_id not in self._containers:  # or its task would count the container as removed
            self._put(task_id, listed_container(entry))
        await asyncio.sleep(MAX_PAUSE_S)
        self._listing_due.set()

    async def _inspect(self, task_id: TaskId, container_id: str) -> bool:
        """Refresh the state of a container; return False if the engine could not inspect it."""
        try:
            await self.refresh(task_id, container_id)
        except ClusterError as error:
            log.warning("cannot inspect a container, retrying", task=task_id, error=str(error))
            return False
        return True

    async def _inspect_started(self) -> None:
        """Inspect containers that were started: the event has neither process ID nor ports."""
        while True:
            await self._inspection_due.wait()
            await asyncio.sleep(SETTLE_S)
            self._inspection_due.clear()
            started = self._started
            self._started = {}
            for task_id, container_id in started.items():
                container = self._containers.get(task_id)
                if (
                    container is None
                    or container.container_id != container_id
                    or container.phase == "running"
                ):
                    continue
                if not await self._inspect(task_id, container_id):
                    self._listing_due.set()

    def _doubt(self, task_id: TaskId) -> None:
        self._in_doubt.add(task_id)
        self._has_doubts.set()

    async def _inspect_doubted(self) -> None:
        while True:
            await self._has_doubts.wait()
            self._has_doubts.clear()
            doubted = self._in_doubt
            self._in_doubt = set()
            for task_id in doubted:
                container = self._containers.get(task_id)
                if container is None or container.phase != "running":
                    continue
                if freezes.is_reserved(container.container_id):  # Docker 20.10 may not respond
                    self._doubt(task_id)
                elif not await self._inspect(task_id, container.container_id):
                    self._listing_due.set()
            await asyncio.sleep(DOUBT_PAUSE_S)

    def _on_event(self, event: Json) -> None:
        actor = event.get("Actor") or {}
        attributes: Mapping[str, str] = actor.get("Attributes") or {}
        task_id = TaskId(attributes.get(TASK_ID_LABEL, ""))
        container_id = str(actor.get("ID", ""))
        action = str(event.get("Action", ""))
        container = self._containers.get(task_id)
        if action == "kill":
            self._stopped.add(task_id)
        elif action == "create" and container is None and task_id:
            self._put(task_id, ObservedContainer(container_id=container_id))
        elif container is None:
            if task_id in self._last_change and not action.startswith("exec_"):
                self._count_change(task_id)  # its first inspection may be under way
        elif container.container_id != container_id:
            return
        elif action == "oom":
            self._out_of_memory.add(task_id)
        elif action == "die":
            self._end(task_id, container, int(attributes.get("exitCode", "0")))
        elif action == "start":
            self._started[task_id] = container_id
            self._inspection_due.set()
        elif action == "destroy":
            self._mark_removed(task_id)
        elif action == "unpause":
            self._doubt(task_id)
        elif action.startswith(_HEALTH_ACTION):
            self._on_health(task_id, container, action.removeprefix(_HEALTH_ACTION))

    def _on_health(self, task_id: TaskId, container: ObservedContainer, health: str) -> None:
        if health == "unhealthy" and freezes.spans(container.container_id):
            self._doubt(task_id)
        elif container.phase != "ended" and health in {"healthy", "unhealthy", "starting"}:
            self._put(task_id, replace(container, health=health))

    def _end(self, task_id: TaskId, container: ObservedContainer, exit_code: int) -> None:
        ended = replace(container, phase="ended", pid=0, exit_code=exit_code, ports=())
        if exit_code and task_id in self._out_of_memory:
            ended = ended.out_of_memory()
        self._put(task_id, ended)

    def _mark_removed(self, task_id: TaskId) -> None:
        if (container := self._containers.get(task_id)) is not None:
            self._put(task_id, replace(container, phase="removed", pid=0, ports=()))

    def _put(self, task_id: TaskId, container: ObservedContainer) -> None:
        self._count_change(task_id)
        if container.phase == "ended" and task_id in self._stopped:
            container = replace(container, is_stopped=True)
        if self._containers.get(task_id) != container:
            self._containers[task_id] = container
            self._notify(task_id)

    def _count_change(self, task_id: TaskId) -> None:
        self._last_change[task_id] = next(self._numbers)

    def _notify(self, task_id: TaskId) -> None:
        if (listener := self._listeners.get(task_id)) is not None:
            listener()


def _merged(inspected: ObservedContainer, known: ObservedContainer) -> ObservedContainer:
    """Merge an inspection with events that arrived during it and may be newer."""
    if inspected.container_id != known.container_id or known.phase in {"ended", "removed"}:
        return known
    if known.health in {"healthy", "unhealthy"}:
        return replace(inspected, health=known.health)
    return inspected
