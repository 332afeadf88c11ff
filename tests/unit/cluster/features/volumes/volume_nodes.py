"""Nodes that carry out steps on real files, with engines that are fakes, and their leader."""

import asyncio
import os
import random
import shutil
from collections.abc import AsyncIterator, Callable, Collection
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any
from unittest.mock import Mock

from msgspec.structs import replace

from cluster.agent.node_lines import NodeLines
from cluster.dispatcher.node_requests import NodeRequests
from cluster.engine.freezes import freezes
from cluster.errors import NotFound
from cluster.features.backups.node.steps import BackupSteps
from cluster.features.volumes.node.direct_links import DirectLinks
from cluster.features.volumes.node.exchanges import Exchanges
from cluster.features.volumes.node.handlers import plain
from cluster.features.volumes.node.steps import VolumeSteps
from cluster.features.volumes.steps import SaveKeys
from cluster.model.ids import NodeId
from cluster.model.messages.node_step import NodeStep
from cluster.rpc.channel import NodeChannel
from cluster.rpc.multiplexer import open_multiplexer
from cluster.rpc.server import RpcServer
from cluster.rpc.settings import SESSION_OPTIONS
from cluster.runtime.clock import SystemClock
from tests.support.control_groups import CAN_FREEZE, GroupedProcess
from tests.support.memory_store import MemoryStore
from tools.support.identities import credentials


class FakeEngine:
    """The volumes of an engine, in a directory. While it serves, containers are real processes."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.users: list[dict[str, Any]] = []
        self.labels: dict[str, object] = {}  # of the volumes that were created
        self._processes: dict[str, GroupedProcess] = {}
        self._is_serving = False

    @property
    def paused(self) -> set[str]:
        """The containers that the kernel has frozen."""
        return {key for key, process in self._processes.items() if process.is_frozen}

    @property
    def pauses(self) -> list[str]:
        """The ID of each container, once for each of its pauses."""
        return [key for key in self._processes for _ in freezes.spans(key)]

    def process(self, container_id: str) -> GroupedProcess:
        if container_id not in self._processes:
            self._processes[container_id] = GroupedProcess(container_id)
        return self._processes[container_id]

    def run(self, *ids: str, volume: str = "data") -> None:
        self.users += [{"Id": one, "State": "running", "Mounts": [{"Name": volume}]} for one in ids]

    async def volume(self, name: str) -> dict[str, Any]:
        found = {"Name": name, "Driver": "local", "Mountpoint": str(self.root / name / "_data")}
        return {**found, "Labels": self.labels.get(name)}

    async def root_directory(self) -> Path:
        return self.root.parent

    async def info(self) -> dict[str, Any]:
        return {"DockerRootDir": str(self.root.parent)}

    async def create_volume(self, name: str, labels: object) -> None:
        if not os.path.lexists(self.root / name / "_data"):
            (self.root / name / "_data").mkdir(parents=True)
            self.labels[name] = labels

    async def remove_volume(self, name: str) -> None:
        if not (self.root / name).exists():
            raise NotFound(f"no such volume: {name}")
        shutil.rmtree(self.root / name, ignore_errors=True)

    async def list_volumes(self) -> list[dict[str, Any]]:
        return [await self.volume(one.name) for one in self.root.iterdir()]

    async def past_events(self, since_s: float) -> list[dict[str, Any]]:
        return []

    async def list_containers(self, filters: object) -> list[dict[str, Any]]:
        return self.users

    async def inspect(self, container_id: str) -> dict[str, Any]:
        user = next(one for one in self.users if one["Id"] == container_id)
        status = user.get("TrueState") or user.get("State", "running")
        has_process = self._is_serving and CAN_FREEZE and status in ("running", "paused")
        pid = self.process(container_id).process.pid if has_process else 0
        state = {"Status": status, "Pid": pid, "StartedAt": user.get("StartedAt", "once")}
        return {"State": state, "Config": {}}

    async def serve(self) -> None:
        """Let containers have processes, until cancelled."""
        freezes.recover(self.root.parent.parent / "run")
        self._is_serving = True
        try:
            await asyncio.Event().wait()
        finally:
            self._is_serving = False
            while self._processes:
                container_id, process = self._processes.popitem()
                process.close()
                freezes._spans.pop(container_id, None)  # other tests use the same IDs


class FakeNode:
    """An agent that carries out steps; `breaks` is an action in which it dies."""

    def __init__(self, name: str, directory: Path, store: MemoryStore) -> None:
        self.id = NodeId(name)
        self.engine = FakeEngine(directory / name / "volumes")
        self.engine.root.mkdir(parents=True)
        self.steps = VolumeSteps(self.engine)  # type: ignore[arg-type]
        self.backups = BackupSteps(self.steps, self.engine, directory / name, frozenset())  # type: ignore[arg-type]
        Exchanges(self.steps, self.engine)  # type: ignore[arg-type]
        self.unsaved: dict[str, str] = {}
        self.steps.handle(plain(SaveKeys, lambda _: asyncio.sleep(0, self.unsaved)))
        identity = credentials(name, "worker")
        # All nodes listen for links on one port, and so do those of tests that run meanwhile.
        self.address = "127.{}.{}.{}".format(*random.SystemRandom().sample(range(2, 250), 3))
        self.links = DirectLinks(self.carry_out, lambda: identity, lambda: self.address)
        self.lines = NodeLines(
            lambda addr: NodeChannel(addr, identity, options=SESSION_OPTIONS),
            Mock(),
            self.links.carry_out,
            self.steps.kinds,
        )
        self.store = store
        self.breaks = ""
        self.before: Callable[[NodeStep], object] = lambda _: None
        self.actions: list[str] = []

    def data(self, name: str = "data") -> Path:
        return self.engine.root / name / "_data"

    def files(self, name: str = "data") -> set[str]:
        """The paths of everything that belongs to a volume."""
        directory = self.engine.root / name
        return {  # os.walk passes over what is removed meanwhile
            os.path.relpath(f"{parent}/{name}", directory)
            for parent, directories, files in os.walk(directory)
            for name in (*directories, *files)
        }

    async def carry_out(self, step: NodeStep, sent: AsyncIterator[bytes], send: Any) -> None:
        self.actions.append(step.action)
        self.before(step)
        if step.action == self.breaks:
            self.mark("down")
            await asyncio.Event().wait()
        await self.steps.carry_out(step, sent, send)

    def mark(self, state: Any) -> None:
        node = self.store.view().node(self.id)
        assert node is not None
        self.store.put(replace(node, status=replace(node.status, state=state)))


@asynccontextmanager
async def connected(
    requests: NodeRequests, nodes: Collection[FakeNode], *duties: Callable[[], Any]
) -> AsyncIterator[str]:
    """Run the nodes and a leader with these duties; yield the leader's address."""
    server = RpcServer(credentials("m", "manager"), clock=SystemClock(), leader_addr=str)
    requests.serve_on(server)
    async with (
        server,
        open_multiplexer("127.0.0.1", 0, {}, server.serve_connection) as (host, port),
        asyncio.TaskGroup() as group,
    ):
        works = [requests.run, *duties]
        for node in nodes:
            works += [node.lines.run, node.steps.recover]
        tasks = [group.create_task(work()) for work in works]
        engines = [group.create_task(node.engine.serve()) for node in nodes]
        for node in nodes:
            await node.steps._is_recovered.wait()
        yield f"{host}:{port}"
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)  # the guards end before their containers
        for task in engines:
            task.cancel()
