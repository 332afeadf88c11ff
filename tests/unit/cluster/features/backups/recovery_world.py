"""A cluster in which tests lose nodes and recover their volumes."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from typing import Any
from unittest.mock import Mock

from msgspec.structs import replace

from cluster.features.backups.leader.control import BackupControl
from cluster.features.backups.rules.offers import offer_for
from cluster.features.backups.rules.own_backups import WantedBackup, plan_volumes
from cluster.features.backups.rules.restore_plan import RestorePlan
from cluster.features.volumes.leader.control import VolumeControl
from cluster.locality.homes import homes_of
from cluster.model.ids import NodeId
from cluster.model.messages.node_step import NodeStep
from cluster.model.nodes.node import Node
from cluster.model.services.container import ContainerSpec, Mount, VolumeOptions
from cluster.model.services.service import Service
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.volume import NodeVolume, VolumeBackup, VolumeHome
from cluster.scheduler.schedule import PENDING_TASKS, Scheduler
from cluster.store.change import ChangePlan
from stack.engine_api.backup_policy import BackupPolicy
from tests.support.manual_clock import ManualClock
from tests.support.memory_store import MemoryStore
from tools.support.builders import counting_ids, make_cluster, make_node, make_service, make_task


def database(*volumes: str, version: int = 1, **policy: Any) -> Service:
    options = VolumeOptions(labels=BackupPolicy(backups=1, **policy).labels())
    mounts = (Mount(source=one, target=f"/{one}", volume_options=options) for one in volumes)
    service = make_service("db", spec_version=version)
    container = ContainerSpec(image="db", mounts=tuple(mounts))
    template = replace(service.spec.task_template, container_spec=container)
    return replace(service, spec=replace(service.spec, task_template=template))


class World:
    """Node a is down with the volumes, and b has backups; the nodes carry out any step."""

    def __init__(self, *volumes: str, **policy: Any) -> None:
        self.volumes = volumes = volumes or ("data",)
        self.clock = ManualClock()
        self.service = database(*volumes, **policy)
        home = VolumeHome(node_id=NodeId("a"), node_name="a", generation=7)
        nodes = [make_node(one) for one in "abc"]
        self.store = MemoryStore(
            replace(make_cluster(), volume_homes=dict.fromkeys(volumes, home)),
            *(replace(node, volumes=()) for node in nodes),
            self.service,
            make_task("old", self.service, node="a", state=TaskState.RUNNING),
            make_task("new", self.service, state=TaskState.PENDING),
            clock=self.clock,
        )
        self.change("a", volumes=tuple(NodeVolume(name=one) for one in volumes))
        self.mark("a", "down")
        self.keep("b", age_s=250)
        self.steps: list[tuple[str, str, str]] = []
        self.on_step: Callable[[NodeStep], object] = lambda _: None
        self.started: list[str] = []
        volumes = VolumeControl(self.store, self, self.clock, counting_ids())
        self.control = BackupControl(self.store, self, volumes, Mock(), self.clock, counting_ids())
        self.recovery = self.control.recovery

    async def carry_out(self, node: Node, step: NodeStep, *, timeout_s: float) -> bytes:
        self.steps.append((node.id, step.action, getattr(step, "volume", "")))
        self.on_step(step)
        return b""

    @contextlib.asynccontextmanager
    async def begun(self, node: Node, step: NodeStep) -> AsyncIterator[None]:
        yield

    def node(self, name: str) -> Node:
        return next(one for one in self.store.view().nodes if one.id == name)

    @property
    def old_task(self) -> Task:
        return next(one for one in self.store.view().tasks if one.id == "old")

    def change(self, name: str, **members: Any) -> None:
        self.store.put(replace(self.node(name), **members))

    def mark(self, name: str, state: Any) -> None:
        self.clock.advance(0.001)
        status = replace(self.node(name).status, state=state, since=self.clock.now())
        self.change(name, status=status)

    def keep(self, name: str, age_s: int, generation: int = 7, **facts: Any) -> None:
        at = Timestamp(self.clock.now() - age_s * SECOND_NS)
        times = {"taken_at": at, "same_since": at, "generation": generation}
        kept = (VolumeBackup(volume=one, id=name, **times, **facts) for one in self.volumes)
        self.change(name, backups=tuple(kept))

    def schedule(self) -> ChangePlan:
        now = self.clock.now()
        return Scheduler([offer_for]).reconcile(
            self.store.view(), PENDING_TASKS, now, counting_ids()
        )

    @property
    def reason(self) -> str:
        [task] = self.schedule().update
        assert isinstance(task, Task)
        return task.status.error

    def plan(self, node: str = "") -> RestorePlan:
        wanted = WantedBackup(keeper=self.node(node) if node else None)
        return plan_volumes(self.store.view(), ["data"], wanted, self.clock.now())

    async def recover(self, node: str = "", *, is_automatic: bool = False) -> set[str]:
        """Return the homes afterwards."""
        if is_automatic:
            await self.recovery.fail_over(["data"], lambda _: None)
        else:
            await self.control.restores.restore(self.plan(node), lambda _: None)
        return {home.node_id for home in homes_of(self.store.view()).values()}

    @contextlib.asynccontextmanager
    async def leading(self) -> AsyncIterator[None]:
        async with asyncio.TaskGroup() as group:
            duty = group.create_task(self.recovery.run(self.started.append))
            await self.wait(0)
            yield
            duty.cancel()

    async def wait(self, seconds: float) -> None:
        self.clock.advance(seconds)
        for _ in range(20):
            await asyncio.sleep(0)
