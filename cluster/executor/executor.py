"""Implements the port through which the agent runs tasks, on the local Docker Engine.

The port is `cluster.agent.executor`. `container` controls the container of one task, and
`container_monitor` tracks the state of all of them. This module describes the node, reads the logs
of tasks, and removes leftover containers.
"""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Callable, Container, Iterable, Iterator
from contextlib import aclosing
from pathlib import Path
from typing import Final, NoReturn

from cluster.engine.client import RunningEngine
from cluster.engine.engine import Engine
from cluster.engine.network_process import NetworkProcessClient
from cluster.errors import ClusterError
from cluster.executor.container import ContainerController
from cluster.executor.container_creation import remove_container
from cluster.executor.container_monitor import ContainerMonitor
from cluster.executor.disks import engine_directories
from cluster.executor.engine_networks import EngineNetworks, NetworkSource
from cluster.executor.hooks import read_log
from cluster.executor.images.image_cleanup import clean_up
from cluster.executor.images.spare_room import remove_spare
from cluster.executor.images.task_images import Images, PulledImages
from cluster.executor.log_files import EngineLogging, read_engine_logging, remove_kept_logs
from cluster.executor.mounts.mounted_files import TaskSource
from cluster.executor.mounts.task_files import TaskFiles, file_rules
from cluster.executor.mounts.volume_fills import VolumeFills
from cluster.executor.node_description import node_description
from cluster.executor.node_parts import NodeParts
from cluster.executor.payloads.create_payload import CLUSTER_LABEL
from cluster.executor.slots.slot_volumes import SlotVolumes
from cluster.executor.sqlite.mounted_databases import MountedDatabases
from cluster.executor.volumes.node_volumes import compared_since_s
from cluster.executor.volumes.volume_hooks import VolumeHooks
from cluster.model.ids import ClusterId, TaskId
from cluster.model.messages.logs import LogLine, LogOptions
from cluster.model.messages.node_images import ImagesOrder, ImagesReport
from cluster.model.networks.network_view import NodeView
from cluster.model.nodes.node import NodeDescription
from cluster.model.tasks.hooks import owner_of, step_task
from cluster.model.tasks.observed_container import RunningContainer
from cluster.model.tasks.task import Task
from cluster.runtime.extension_point import ExtensionPoint
from cluster.runtime.log import log
from cluster.runtime.task_group import run_beside

STEP_PAUSE_S: Final = 0.5
"""Before a followed log looks again whether the next step, or the container, has started."""

SETTINGS_EVENTS: Final = {"type": ["daemon", "plugin"], "event": ["reload", "enable", "disable"]}
RETRY_PAUSE_S: Final = 1.0

HANG_S: Final = 30.0
"""Even a busy engine answers a ping at once. One that does not for so long hangs."""


class DockerExecutor:
    """The executor of a node; its methods need `run` to be running.

    Those without a docstring are described in `Executor` and `DescribedNode`.
    """

    def __init__(
        self,
        engine: Engine,
        cluster_id: ClusterId,
        source: TaskSource,
        files_dir: Path,
        state_dir: Path,
        networks: NetworkSource,
        engine_networks: EngineNetworks,
        forbidden: frozenset[str] = frozenset(),
    ) -> None:
        """Run containers on `engine`, which the caller opens; those of others are never touched.

        Below `files_dir` secrets and configs are mounted, and `state_dir` survives a reboot: both
        are for this node alone. `forbidden` are keys of `node_policy.FORBIDDABLE`.
        """
        self._engine = engine
        self._files = TaskFiles(files_dir)
        self._monitor = ContainerMonitor(engine, cluster_id)
        self._pulled = PulledImages(state_dir)
        fills = VolumeFills(engine, self._files, cluster_id)
        self.parts = NodeParts(
            cluster_id=cluster_id,
            engine=engine,
            monitor=self._monitor,
            images=Images(engine, self._pulled, directories=lambda: self.directories),
            source=source,
            files=self._files,
            fills=fills,
            databases=MountedDatabases(engine, fills),
            slots=SlotVolumes(engine, cluster_id),
            forbidden=forbidden,
            compared_since_s=compared_since_s(state_dir),
            networks=networks,
            engine_networks=engine_networks,
            describe=self._known_description,
            hooks=ExtensionPoint(VolumeHooks()),
            logging=lambda: self._logging,
        )
        self.room = self.parts.images.pulls.room
        # Each feature that runs containers of its own adds their IDs, so that `sweep` leaves them.
        self.spared: list[Container[TaskId]] = []
        self.engine_directory = ""  # the engine's own directory, once it was described
        self.directories: tuple[str, ...] = ()  # all directories with the engine's data
        self._described: tuple[RunningEngine, NodeDescription] | None = None
        self._describing = asyncio.Lock()
        self._logging = EngineLogging()

    async def run(self) -> None:
        """Follow the engine's containers until cancelled."""
        await run_beside(self._monitor.run(), self.parts.slots.run())

    async def wait_unreachable(self) -> None:
        await self._monitor.wait_unreachable()

    async def describe(self) -> NodeDescription:
        await self._engine.ping(HANG_S)
        running = await self._engine.running()
        info = await self._engine.info()
        self._files.rules = file_rules(info)
        description = node_description(info)
        self.engine_directory = str(info.get("DockerRootDir") or "")
        self.directories = engine_directories(info)
        if self._described is None or self._described[0].has_ended():  # a reload leaves these
            self._logging = await asyncio.to_thread(read_engine_logging, info)
        self._described = running, description
        return description

    def running(self, tasks: Iterable[TaskId]) -> Iterator[RunningContainer]:
        """Iterate over those containers of tasks that run."""
        for task_id in tasks:
            container = self._monitor.container(task_id)
            if container is not None and container.pid:
                yield RunningContainer(task_id, container.container_id, container.pid)

    async def clean_images(self, order: ImagesOrder) -> ImagesReport:
        """Count the engine's images, and remove unused ones if the order says so."""
        if order.prune:
            await self.parts.images.pulls.remove_leftovers()
        return await clean_up(self._engine, order, self._pulled.has, self.parts.cluster_id)

    async def wait_synced(self) -> None:
        await self._monitor.wait_synced()

    def controller(self, task: Task, on_change: Callable[[], None]) -> ContainerController:
        return ContainerController(task, self.parts, on_change)

    async def log(
        self, task: Task, options: LogOptions, is_wanted: Callable[[], bool]
    ) -> AsyncGenerator[list[LogLine]]:
        async with aclosing(self._log_sources(task, options, is_wanted)) as containers:
            async for one in containers:
                async with aclosing(read_log(self._engine, one, options)) as chunks:
                    async for lines in chunks:
                        yield lines

    async def _log_sources(
        self, task: Task, options: LogOptions, is_wanted: Callable[[], bool]
    ) -> AsyncGenerator[Task]:
        """Yield the task and its `pre_start` steps whose logs are to be read, in order.

        The caller reads each log to its end before it asks for the next. A log that is not followed
        is that of one container only.
        """
        steps = (
            [step_task(task, number) for number in task.steps] if self._is_unstarted(task) else []
        )
        if not steps or not options.is_followed:
            yield next((one for one in reversed(steps) if self._monitor.container(one.id)), task)
            return
        for step in (*steps, task):
            if not await self._wait_started(step, task, is_wanted) or step is task:
                break
            yield step
            container = self._monitor.container(step.id)
            if container is not None and container.exit_code:
                break
        if not self._is_unstarted(task):
            yield task

    async def _wait_started(self, step: Task, task: Task, is_wanted: Callable[[], bool]) -> bool:
        """Wait until a step has started; return False if its task no longer waits for that."""
        while self._monitor.container(step.id) is None or self._is_unstarted(step):
            if not self._is_unstarted(task) or not is_wanted():
                return False
            await asyncio.sleep(STEP_PAUSE_S)
        return True

    def _is_unstarted(self, task: Task) -> bool:
        """Whether the container of a task has not started yet."""
        container = self._monitor.container(task.id)
        return container is not None and container.phase == "created"

    async def sweep(self, keep: Callable[[TaskId], bool]) -> None:
        for task_id in self._files.task_ids:
            if not keep(owner_of(task_id)) and not self._is_spared(task_id):
                self._files.discard(task_id)
        await self._monitor.wait_synced()
        failures: list[ClusterError] = []
        for task_id in self._monitor.task_ids:
            container = self._monitor.container(task_id)
            if container is None or keep(owner_of(task_id)) or self._is_spared(task_id):
                continue
            log.info(
                "removing a leftover container", task=task_id, container=container.container_id
            )
            try:
                await remove_container(self._engine, container.container_id)
            except ClusterError as error:
                failures.append(error)
            else:
                self._monitor.record_removed(task_id)
                self._monitor.forget(task_id)
        if failures:
            raise failures[0]

        def is_gone(task_id: TaskId) -> bool:
            return not keep(owner_of(task_id))

        self.parts.hooks.value.forget(is_gone)
        await self.parts.engine_networks.remove_private(is_gone)

    def _is_spared(self, task_id: TaskId) -> bool:
        return any(task_id in of_feature for of_feature in self.spared)

    async def _known_description(self) -> NodeDescription:
        """Return the description of the engine that runs now; it is requested once per start."""
        async with self._describing:
            if self._described is None or self._described[0].has_ended():
                return await self.describe()
            return self._described[1]


async def remove_cluster(
    engine: Engine, network_process: NetworkProcessClient, files: TaskFiles, cluster_id: ClusterId
) -> None:
    """Remove what the engine has of a cluster; what cannot be removed is logged.

    Usually the agent does that when its node leaves, but a locked manager runs no agent.
    """
    networks = EngineNetworks(engine, cluster_id)
    with log.warning_on(ClusterError, event="cannot remove all of the cluster from the engine"):
        for task_id in files.task_ids:
            files.discard(task_id)
        await networks.disconnect_plain_containers()
        label = f"{CLUSTER_LABEL}={cluster_id}"
        for container in await engine.list_containers({"label": [label]}):
            await remove_container(engine, container["Id"])
        await remove_kept_logs(engine, cluster_id)
        await asyncio.to_thread(remove_spare, await engine.root_directory())
        if network_process.is_available():
            await network_process.put_view(NodeView(own_index=0, own_address=""))
            await networks.remove_unused(lambda _: False)
            await network_process.put_view(NodeView(own_index=0, own_address=""))  # as agents do


async def follow_settings(engine: Engine, on_change: Callable[[], None]) -> NoReturn:
    """Call `on_change` when the engine has read its configuration again, or plugins changed.

    An engine that is restarted is described again anyway.
    """
    while True:
        with contextlib.suppress(ClusterError):  # `container_monitor` logs it
            async with engine.events(SETTINGS_EVENTS) as events:
                async for _ in events:
                    on_change()
        await asyncio.sleep(RETRY_PAUSE_S)
