"""A leader and two nodes with a volume: files, disks and connections are real, engines are not."""

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.dispatcher.node_requests import NodeRequests
from cluster.features.volumes.leader import transfers
from cluster.features.volumes.leader.control import VolumeControl
from cluster.locality.homes import homes_of
from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.model.services.container import ContainerSpec, Mount
from cluster.model.volumes.volume import (
    NodeVolume,
    SaveOptions,
    VolumeHome,
    VolumeJob,
)
from cluster.rpc.messages import LineOrder
from cluster.runtime.clock import SystemClock
from tests.support.memory_store import MemoryStore
from tests.unit.cluster.features.volumes.volume_nodes import FakeNode, connected
from tools.support.builders import counting_ids, make_cluster, make_node, make_service


class Lab:
    def __init__(self, directory: Path) -> None:
        home = VolumeHome(node_id=NodeId("a"), node_name="a")
        cluster = replace(make_cluster(), volume_homes={"data": home})
        self.store = MemoryStore(cluster)
        self.requests = NodeRequests(self.store, self.order_line, counting_ids("o"))
        self.control = VolumeControl(self.store, self.requests, SystemClock(), counting_ids("j"))
        self.addr = ""
        self.new_id = counting_ids("l")
        self.a = FakeNode("a", directory, self.store)
        self.b = FakeNode("b", directory, self.store)
        self.store.put(
            replace(make_node("a", addr=self.a.address), volumes=(NodeVolume(name="data"),)),
            replace(make_node("b", addr=self.b.address), volumes=()),
        )
        self.a.data().mkdir(parents=True)
        (self.a.data() / "file").write_bytes(os.urandom(3_000_000))
        if os.geteuid() == 0:  # the tests that copy the file need root anyway
            os.chown(self.a.data() / "file", 77, 88)

    async def order_line(self, node_id: NodeId) -> None:
        node = self.a if node_id == "a" else self.b
        node.lines.receive((LineOrder(id=self.new_id(), addr=self.addr),))

    @property
    def home(self) -> VolumeHome:
        return homes_of(self.store.view())["data"]

    def node(self, name: str) -> Node:
        found = self.store.view().node(NodeId(name))
        assert found is not None
        return found

    def add_volume(self, name: str, node: FakeNode) -> None:
        node.data(name).mkdir(parents=True)
        (node.data(name) / "file").write_text(name)
        known, cluster = self.node(node.id), self.store.view().cluster
        homes = {**cluster.volume_homes, name: VolumeHome(node_id=node.id, node_name=node.id)}
        self.store.put(
            replace(known, volumes=(*known.volumes, NodeVolume(name=name))),
            replace(cluster, volume_homes=homes),
        )

    def add_service(self, name: str, *volumes: str, **settings: Any) -> Any:
        service = make_service(name, **settings)
        mounts = tuple(Mount(source=one, target=f"/{one}") for one in volumes)
        container = ContainerSpec(image=name, mounts=mounts)
        template = replace(service.spec.task_template, container_spec=container)
        service = replace(service, spec=replace(service.spec, task_template=template))
        self.store.put(service)
        return service

    async def save(self, *names: str, job_id: str = "", **options: Any) -> bytes:
        archive: list[bytes] = []

        async def write(data: bytes) -> None:
            archive.append(data)

        await self.control.save(names or ("data",), SaveOptions(**options), write, job_id)
        return b"".join(archive)

    async def move(self, name: str = "data", to: str = "b", **options: Any) -> VolumeJob:
        return await self.finished(self.control.move(name, self.node(to), **options))

    async def finished(self, job_id: str) -> VolumeJob:
        async with asyncio.timeout(60):
            while not (job := self.control.job(job_id)).is_done:
                await asyncio.sleep(0.01)
        return job


@pytest.fixture
async def lab(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Lab]:
    monkeypatch.setattr(transfers, "REPORTING_S", 0)  # these nodes send no reports
    monkeypatch.setattr("cluster.system.libc.syncfs", lambda *_: None)  # no power fails here
    lab = Lab(tmp_path)
    async with running(lab):
        yield lab


@asynccontextmanager
async def running(lab: Lab) -> AsyncIterator[None]:
    async with connected(lab.requests, (lab.a, lab.b), lab.control.run) as lab.addr:
        while lab.control._group is None:
            await asyncio.sleep(0)
        yield


async def is_left(node: FakeNode, *files: str) -> None:
    """Wait until nothing else belongs to the volume: copies are removed when requests end."""
    async with asyncio.timeout(10):
        while not node.files() <= {"_data", *files}:
            await asyncio.sleep(0.01)
