"""Nodes that carry out steps on real files, with engines that are fakes, and their leader."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
from collections.abc import AsyncIterator, Callable, Collection
from contextlib import asynccontextmanager, closing
from pathlib import Path
from typing import Any
from unittest.mock import Mock

from msgspec.structs import replace

from cluster.agent.node_lines import NodeLines
from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import NotFound
from cluster.features.backups.node.steps import BackupSteps
from cluster.features.volumes.node.exchanges import Exchanges
from cluster.features.volumes.node.steps import VolumeSteps
from cluster.model.ids import NodeId
from cluster.model.node_step import NodeStep
from cluster.rpc.channel import NodeChannel
from cluster.rpc.multiplexer import open_multiplexer
from cluster.rpc.server import RpcServer
from cluster.rpc.settings import SESSION_OPTIONS
from cluster.runtime.clock import SystemClock
from tests.support.memory_store import MemoryStore
from tools.support.identities import credentials


class FakeEngine:
    """The volumes of an engine, in a directory."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.socket = root.with_suffix(".sock")
        self.users: list[dict[str, Any]] = []
        self.calls: list[str] = []
        self.labels: dict[str, object] = {}  # of the volumes that were created
        self.failures = 0
        self.pause_takes_s = 0.0

    @property
    def paused(self) -> set[str]:
        return {one["Id"] for one in self.users if one.get("State") == "paused"}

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

    async def unpause(self, container_id: str) -> None:
        next(one for one in self.users if one["Id"] == container_id)["State"] = "running"

    async def list_containers(self, filters: object) -> list[dict[str, Any]]:
        return self.users

    async def inspect(self, container_id: str) -> dict[str, Any]:
        user = next(one for one in self.users if one["Id"] == container_id)
        return {"State": {"Status": user.get("TrueState") or user.get("State", "running")}}

    async def serve(self) -> None:
        """Pause containers for the guard."""

        async def connect(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with closing(writer):
                await respond(reader, writer)

        async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            path = (await reader.readuntil(b"\r\n\r\n")).split()[1].decode()
            *_, container_id, action = path.split("/")
            if action == "json":
                is_paused = json.dumps(container_id in self.paused).encode()
                writer.write(b'HTTP/1.0 200 OK\r\n\r\n{"State":{"Paused":%b}}' % is_paused)
            elif action == "unpause" and self.failures:
                self.failures -= 1
                writer.write(b"HTTP/1.0 500 Internal Server Error\r\n\r\n")
            else:
                await asyncio.sleep(self.pause_takes_s if action == "pause" else 0)
                self.calls.append(f"{action} {container_id}")
                user = next(one for one in self.users if one["Id"] == container_id)
                user["State"] = "paused" if action == "pause" else "running"
                writer.write(b"HTTP/1.0 204 No Content\r\n\r\n")

        async with await asyncio.start_unix_server(connect, self.socket) as server:
            await server.serve_forever()


class FakeNode:
    """An agent that carries out steps; `breaks` is an action in which it dies."""

    def __init__(self, name: str, directory: Path, store: MemoryStore) -> None:
        self.id = NodeId(name)
        self.engine = FakeEngine(directory / name / "volumes")
        self.engine.root.mkdir(parents=True)
        self.steps = VolumeSteps(self.engine, directory / name)  # type: ignore[arg-type]
        self.backups = BackupSteps(self.steps, self.engine, directory / name, frozenset())  # type: ignore[arg-type]
        Exchanges(self.steps, self.engine)  # type: ignore[arg-type]
        identity = credentials(name, "worker")
        self.lines = NodeLines(
            lambda addr: NodeChannel(addr, identity, options=SESSION_OPTIONS),
            Mock(),
            self.carry_out,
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
        await asyncio.wait(tasks)  # a pause guard ends only when its engine has responded
        for task in engines:
            task.cancel()
