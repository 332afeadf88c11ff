"""Volumes are moved, saved and loaded completely or not at all; files are real, engines are fakes.

Files and connections are real, engines are not.
"""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing, asynccontextmanager
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace

from cluster.agent.node_lines import NodeLines
from cluster.clock import SystemClock
from cluster.dispatcher import volume_copies
from cluster.dispatcher.node_requests import NodeRequests
from cluster.dispatcher.volume_control import VolumeControl
from cluster.errors import FailedPrecondition, Unavailable
from cluster.executor.volume_files import digest
from cluster.executor.volume_steps import _STAGED, VolumeSteps
from cluster.model.container import ContainerSpec, Mount
from cluster.model.container_request import FEATURE as CONTAINERS
from cluster.model.ids import NodeId, TaskId
from cluster.model.node import Node, NodeDescription
from cluster.model.service import RestartPolicy
from cluster.model.volume import (
    FEATURE,
    NodeVolume,
    VolumeHold,
    VolumeHome,
    VolumeJob,
    VolumeStep,
)
from cluster.rpc.channel import NodeChannel
from cluster.rpc.messages import LineOrder
from cluster.rpc.multiplexer import open_multiplexer
from cluster.rpc.server import RpcServer
from cluster.store.volume_homes import homes_of
from tests.support.builders import counting_ids, make_cluster, make_node, make_service, make_task
from tests.support.identities import credentials
from tests.support.memory_store import MemoryStore

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="needs root: files of other owners")


class FakeEngine:
    """The volumes of an engine, in a directory."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.users: list[dict[str, Any]] = []
        self.paused: set[str] = set()
        self.failures = 0

    async def volume(self, name: str) -> dict[str, Any]:
        return {"Name": name, "Driver": "local", "Mountpoint": str(self.root / name / "_data")}

    async def create_volume(self, name: str, labels: object) -> None:
        (self.root / name / "_data").mkdir(parents=True, exist_ok=True)

    async def list_volumes(self) -> list[dict[str, Any]]:
        return []

    async def pause(self, container_id: str) -> None:
        self.paused.add(container_id)

    async def unpause(self, container_id: str) -> None:
        if self.failures:
            self.failures -= 1
            raise Unavailable("the engine does not respond")
        self.paused.remove(container_id)

    async def list_containers(self, filters: object) -> list[dict[str, Any]]:
        return self.users


class FakeNode:
    """An agent that carries out steps; `breaks` is an action in which it dies."""

    def __init__(self, name: str, folder: Path, store: MemoryStore) -> None:
        self.id = NodeId(name)
        self.engine = FakeEngine(folder / name)
        (folder / name).mkdir()
        self.steps = VolumeSteps(self.engine, folder / name)  # type: ignore[arg-type]
        identity = credentials(name, "worker")
        self.lines = NodeLines(lambda addr: NodeChannel(addr, identity), Mock(), self.carry_out)
        self.store = store
        self.breaks = ""
        self.actions: list[str] = []

    def data(self, name: str = "data") -> Path:
        return self.engine.root / name / "_data"

    def files(self, name: str = "data") -> set[str]:
        """The paths of everything that belongs to a volume."""
        folder = self.engine.root / name
        return {str(one.relative_to(folder)) for one in folder.rglob("*")}

    async def carry_out(
        self, step: VolumeStep, sent: AsyncIterator[bytes]
    ) -> AsyncGenerator[bytes, None]:
        self.actions.append(step.action)
        if step.action == self.breaks:
            self.mark("down")
            await asyncio.Event().wait()
        async with aclosing(self.steps.carry_out(step, sent)) as chunks:
            async for data in chunks:
                yield data

    def mark(self, state: Any) -> None:
        node = self.store.view().node(self.id)
        assert node is not None
        self.store.put(replace(node, status=replace(node.status, state=state)))


class Lab:
    def __init__(self, folder: Path) -> None:
        def node(name: str, *volumes: str) -> Node:
            described = make_node(name, features=(CONTAINERS, FEATURE))
            return replace(described, volumes=tuple(NodeVolume(name=v) for v in volumes))

        home = VolumeHome(node_id=NodeId("a"), node_name="a")
        cluster = replace(make_cluster(), volume_homes={"data": home})
        self.store = MemoryStore(cluster, node("a", "data"), node("b"))
        self.requests = NodeRequests(self.store, self.order_line, counting_ids("o"))
        self.control = VolumeControl(self.store, self.requests, SystemClock(), counting_ids("j"))
        self.addr = ""
        self.new_id = counting_ids("l")
        self.a = FakeNode("a", folder, self.store)
        self.b = FakeNode("b", folder, self.store)
        self.a.data().mkdir(parents=True)
        (self.a.data() / "file").write_bytes(os.urandom(3_000_000))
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

    async def finished(self, job_id: str) -> VolumeJob:
        async with asyncio.timeout(60):
            while not (job := self.control.job(job_id)).is_done:
                await asyncio.sleep(0.01)
        return job


@pytest.fixture
async def lab(tmp_path: Path) -> AsyncIterator[Lab]:
    lab = Lab(tmp_path)
    async with running(lab):
        yield lab


@asynccontextmanager
async def running(lab: Lab) -> AsyncIterator[None]:
    server = RpcServer(credentials("m", "manager"), clock=SystemClock(), leader_addr=str)
    lab.requests.serve_on(server)
    async with (
        server,
        open_multiplexer("127.0.0.1", 0, {}, server.serve_connection) as (host, port),
        asyncio.TaskGroup() as group,
    ):
        lab.addr = f"{host}:{port}"
        works = [lab.requests.run, lab.control.run]
        for node in (lab.a, lab.b):
            works += [node.lines.run, node.steps.run]
        tasks = [group.create_task(work()) for work in works]
        while lab.control._group is None:
            await asyncio.sleep(0)
        for node in (lab.a, lab.b):
            await node.steps._is_recovered.wait()
        yield
        for task in tasks:
            task.cancel()


async def is_left(node: FakeNode, *files: str) -> None:
    """Wait until nothing else belongs to the volume: copies are removed when requests end."""
    async with asyncio.timeout(10):
        while not node.files() <= {"_data", *files}:
            await asyncio.sleep(0.01)


async def test_a_volume_is_moved_completely(lab: Lab) -> None:
    job = await lab.finished(lab.control.move("data", lab.node("b")))
    assert (job.error, job.steps[-1]) == ("", "moved to b")
    assert lab.home == VolumeHome(node_id=NodeId("b"), node_name="b", copies=(NodeId("a"),))
    assert digest(lab.a.data()) == digest(lab.b.data())
    assert lab.a.actions == ["keep", "send", "send", "digest"]


async def test_a_volume_can_move_back_over_its_old_copy_and_leftovers(lab: Lab) -> None:
    assert not (await lab.finished(lab.control.move("data", lab.node("b")))).error
    lab.store.put(replace(lab.node("b"), volumes=(NodeVolume(name="data"),)))
    (lab.b.data() / "file").rename(lab.b.data() / "renamed")
    (lab.a.data().parent / f"{_STAGED}of-a-lost-leader").mkdir()
    assert not (await lab.finished(lab.control.move("data", lab.node("a")))).error
    assert lab.a.files() == {"_data", "_data/renamed"}
    assert digest(lab.a.data()) == digest(lab.b.data())


async def test_data_written_at_the_target_during_a_move_is_not_overwritten(lab: Lab) -> None:
    await lab.b.engine.create_volume("data", {})
    (lab.b.data().parent / f"{_STAGED}c").mkdir()
    (lab.b.data() / "new").touch()
    step = VolumeStep(action="place", volume="data", copy="c")
    with pytest.raises(FailedPrecondition, match="got other data here meanwhile"):
        await lab.requests.carry_out(lab.node("b"), step, timeout_s=10)
    assert (lab.b.data() / "new").exists()


async def test_a_move_from_or_to_an_outdated_node_is_rejected(lab: Lab) -> None:
    for name, error in (
        ("a", "node a has an older release of stackd: finish the upgrade there before you work on"),
        ("b", "cannot be moved to b: it has an older release of stackd: finish the upgrade first"),
    ):
        new = lab.node(name)
        assert new.description is not None
        old = replace(new.description, features=(CONTAINERS,))
        lab.store.put(replace(new, description=old))
        assert error in (await lab.finished(lab.control.move("data", lab.node("b")))).error
        assert (lab.a.actions, lab.b.actions, lab.home.hold) == ([], [], None)
        lab.store.put(new)
    assert not (await lab.finished(lab.control.move("data", lab.node("b")))).error


async def test_a_volume_has_only_one_copy_in_progress(lab: Lab) -> None:
    job_id = lab.control.move("data", lab.node("b"))
    assert lab.control.move("data", lab.node("b")) == job_id, "who lost the first joins it"
    with pytest.raises(FailedPrecondition, match="volume data is being copied"):
        lab.control.load("data", lab.node("a"))
    with pytest.raises(FailedPrecondition, match="volume data is being copied"):
        lab.control.move("data", None)
    assert not (await lab.finished(job_id)).error
    assert lab.control.move("data", lab.node("b")) != job_id


@pytest.mark.parametrize("action", ["create", "stage", "digest", "place"])
async def test_a_failed_move_changes_nothing(lab: Lab, action: str) -> None:
    before = digest(lab.a.data())
    lab.b.breaks = action
    job = await lab.finished(lab.control.move("data", lab.node("b")))
    assert job.error == "node b went away"
    lab.b.mark("ready")
    assert lab.home == VolumeHome(node_id=NodeId("a"), node_name="a", copies=(NodeId("b"),))
    lab.store.put(replace(lab.node("b"), volumes=(NodeVolume(name="data"),)))
    assert digest(lab.a.data()) == before
    await is_left(lab.b)
    lab.b.breaks = ""
    assert not (await lab.finished(lab.control.move("data", lab.node("b")))).error, "again"
    assert digest(lab.b.data()) == before


async def test_a_volume_in_use_by_a_plain_container_is_not_moved(lab: Lab) -> None:
    lab.a.engine.users = [{"Id": "1", "Names": ["/psql"], "Mounts": [{"Name": "data"}]}]
    job = await lab.finished(lab.control.move("data", lab.node("b")))
    assert job.error == "node a: container psql uses volume data: stop it first"
    assert lab.home.node_id == "a"


async def test_a_saved_archive_can_be_loaded(lab: Lab) -> None:
    archive: list[bytes] = []

    async def write(data: bytes) -> None:
        archive.append(data)

    before = digest(lab.a.data())
    await lab.control.save("data", when="stopped", write=write)
    assert lab.home.hold is None
    (lab.a.data() / "file").write_text("spoiled")
    whole = b"".join(archive)
    for data, error in ((whole[:-600], "incomplete"), (whole, "")):
        job_id = lab.control.load("data", lab.node("a"))
        await lab.control.write(job_id, 0, data, is_end=True)
        assert error in (await lab.finished(job_id)).error
        assert (digest(lab.a.data()) == before) == (not error)
    assert digest(lab.a.data()) == before


async def test_a_filesystem_mounted_at_the_target_is_reported_before_the_copy(lab: Lab) -> None:
    await lab.b.engine.create_volume("data", {})
    subprocess.run(("mount", "-t", "tmpfs", "disk", lab.b.data()), check=True)
    try:
        job = await lab.finished(lab.control.move("data", lab.node("b")))
    finally:
        subprocess.run(("umount", lab.b.data()), check=True)
    assert f"mount it at {lab.b.data().parent}" in job.error
    assert "stopping the service" not in job.steps


@pytest.mark.parametrize("deed", ["move", "save"])
async def test_a_hold_that_was_committed_late_ends(
    lab: Lab, deed: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    update = lab.store.update

    async def late(work: Any) -> None:
        monkeypatch.setattr(lab.store, "update", update)
        await update(work)
        assert lab.home.hold is not None
        raise Unavailable("replication has stalled")

    monkeypatch.setattr(lab.store, "update", late)
    if deed == "move":
        assert "stalled" in (await lab.finished(lab.control.move("data", lab.node("b")))).error
    else:
        with pytest.raises(Unavailable, match="stalled"):
            await lab.control.save("data", when="stopped", write=AsyncMock())
    assert lab.home.hold is None


async def test_a_new_leader_ends_the_holds_of_its_predecessor(tmp_path: Path) -> None:
    lab = Lab(tmp_path)
    hold = VolumeHold(id="old", reason="is being moved to b")
    held = replace(lab.home, hold=hold, copies=(NodeId("b"),))
    cluster = lab.store.view().cluster
    assert cluster is not None
    lab.store.put(replace(cluster, volume_homes={"data": held}))
    async with running(lab):
        assert lab.home.hold is None


@pytest.mark.parametrize("action", ["stage", "digest"])
async def test_a_copy_is_cleaned_up_when_its_leader_stops(tmp_path: Path, action: str) -> None:
    lab = Lab(tmp_path)
    async with running(lab):
        lab.control.move("data", lab.node("b"))
        async with asyncio.timeout(10):
            while action not in lab.b.actions:
                await asyncio.sleep(0.001)
            while not any(lab.b.data().parent.glob(f"{_STAGED}*")):
                await asyncio.sleep(0.001)
    await is_left(lab.b)
    assert not list((tmp_path / "a/copied-volumes").iterdir())
    async with running(lab):
        assert not (await lab.finished(lab.control.move("data", lab.node("b")))).error


async def test_an_upload_is_aborted_when_its_leader_stops(
    tmp_path: Path,
) -> None:
    lab, sent, errors = Lab(tmp_path), [], []
    lab.a.breaks, lab.a.mark = "receive", Mock()  # it takes nothing

    async def send(job_id: str) -> None:
        try:
            for number in range(100):
                await lab.control.write(job_id, number << 20, bytes(1 << 20), is_end=False)
                sent.append(number)
        except Unavailable as error:
            errors.append(str(error))

    async with asyncio.TaskGroup() as group, running(lab):
        group.create_task(send(lab.control.load("data", lab.node("a"))))
        while "receive" not in lab.a.actions:
            await asyncio.sleep(0.01)
        await asyncio.sleep(0.5)
        assert len(sent) < 30, "little is kept in memory"
    assert errors == ["the copy has ended"]


async def test_repeated_chunks_of_an_upload_count_once_and_a_missing_one_ends_it(lab: Lab) -> None:
    archive: list[bytes] = []

    async def write(data: bytes) -> None:
        archive.append(data)

    before = digest(lab.a.data())
    await lab.control.save("data", when="stopped", write=write)
    (lab.a.data() / "file").write_text("spoiled")
    whole = b"".join(archive)
    half = len(whole) // 2
    job_id = lab.control.load("data", lab.node("a"))
    for offset, data in ((0, whole[:half]), (0, whole[:half]), (half, whole[half:])):
        await lab.control.write(job_id, offset, data, is_end=False)
    await lab.control.write(job_id, half, whole[half:], is_end=True)
    assert not (await lab.finished(job_id)).error
    assert digest(lab.a.data()) == before
    job_id = lab.control.load("data", lab.node("a"))
    with pytest.raises(Unavailable, match="a part of the data is missing"):
        await lab.control.write(job_id, 1, whole[1:], is_end=True)
    assert "a part of the data is missing" in (await lab.finished(job_id)).error
    assert digest(lab.a.data()) == before


async def test_a_copy_is_aborted_when_its_client_stalls(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(volume_copies, "CLIENT_TIMEOUT_S", 0.1)
    lab.a.engine.users = [{"Id": "1", "State": "running", "Mounts": [{"Name": "data"}]}]
    with pytest.raises(Unavailable, match="the other end of the copy does not continue"):
        await lab.control.save("data", when="paused", write=lambda _: asyncio.sleep(60))
    async with asyncio.timeout(10):
        while lab.a.engine.paused:
            await asyncio.sleep(0.01)
    job = await lab.finished(lab.control.load("data", lab.node("a")))
    assert job.error == "the other end of the copy does not continue"


async def test_an_order_for_a_node_that_is_down_fails_at_once(lab: Lab) -> None:
    known, step = lab.node("b"), VolumeStep(action="digest", volume="data")
    lab.b.mark("down")
    with pytest.raises(Unavailable, match="node b is down"):
        await lab.requests.carry_out(known, step, timeout_s=60)
    lab.store.remove(lab.node("b"))
    with pytest.raises(Unavailable, match="node b was removed"):
        await lab.requests.carry_out(known, step, timeout_s=60)


async def test_services_that_would_not_restart_are_not_stopped(lab: Lab) -> None:
    text = "service db would not start again"
    db = make_service("db", restart=RestartPolicy(condition="none"))
    container = ContainerSpec(image="db", mounts=(Mount(source="data", target="/data"),))
    template = replace(db.spec.task_template, container_spec=container)
    db = replace(db, spec=replace(db.spec, task_template=template))
    lab.store.put(db, make_task("t", db, node="a"))

    async def write(data: bytes) -> None:
        raise AssertionError

    with pytest.raises(FailedPrecondition, match=text):
        await lab.control.save("data", when="stopped", write=write)
    assert text in (await lab.finished(lab.control.load("data", lab.node("a")))).error
    task = lab.store.view().task(TaskId("t"))
    assert task is not None
    assert task.is_wanted


async def test_a_container_resumes_after_the_last_copy_that_pauses_it(lab: Lab) -> None:
    engine, steps = lab.a.engine, lab.a.steps
    engine.users = [{"Id": "1", "State": "running"}, {"Id": "2", "State": "paused"}]
    engine.users = [{**one, "Mounts": [{"Name": "data"}]} for one in engine.users]
    async with steps._pausing("data"):
        engine.users[0]["State"] = "paused"
        async with steps._pausing("data"):
            assert engine.paused == {"1"}
        assert engine.paused == {"1"}
        assert json.loads(steps._paused.read_text()) == ["1"]
        engine.failures = 1  # it is tried again
    assert engine.paused == set()
    steps._paused.write_text("")  # after a power failure
    await steps.recover()
    assert not steps._paused.exists()


async def test_containers_resume_when_a_backup_is_cancelled_while_they_do(lab: Lab) -> None:
    engine = lab.a.engine
    engine.users = [{"Id": one, "State": "running", "Mounts": [{"Name": "data"}]} for one in "123"]
    engine.failures = 1  # the node waits for the engine
    async with asyncio.timeout(10), asyncio.TaskGroup() as group:
        saving = group.create_task(lab.control.save("data", when="paused", write=AsyncMock()))
        while engine.failures:
            await asyncio.sleep(0.001)
        saving.cancel()
        while engine.paused:
            await asyncio.sleep(0.01)
    paused = []

    async def write(data: bytes) -> None:
        paused.append(set(engine.paused))

    await lab.control.save("data", when="paused", write=write)
    assert paused[0] == {"1", "2", "3"}, "the next backup pauses them again"


async def test_nothing_is_stopped_or_stored_for_a_copy_on_an_outdated_node(lab: Lab) -> None:
    old = replace(make_node("a", features=(CONTAINERS,)), volumes=lab.node("a").volumes)
    lab.store.put(old)
    before = lab.store.view().cluster
    text = "node a has an older release of stackd"
    with pytest.raises(FailedPrecondition, match=text):
        await lab.control.save("data", when="stopped", write=AsyncMock())
    assert text in (await lab.finished(lab.control.load("data", old))).error
    assert text in (await lab.finished(lab.control.move("data", lab.node("b")))).error
    assert lab.store.view().cluster == before


async def test_other_data_under_the_same_name_is_not_overwritten(lab: Lab) -> None:
    lab.store.put(replace(lab.node("b"), volumes=(NodeVolume(name="data"),)))
    job = await lab.finished(lab.control.move("data", lab.node("b")))
    assert "it has a volume of that name with data of its own" in job.error
    described = replace(
        lab.node("b"), description=NodeDescription(hostname="b;reboot", features=(FEATURE,))
    )
    lab.store.put(described)
    job = await lab.finished(lab.control.move("data", described))
    assert "`stack volume rm --node 'b;reboot' data`" in job.error, "people copy commands"
    job = await lab.finished(lab.control.move("data", None))
    assert "there is no other node" in job.error
    assert lab.b.actions == []


async def test_volumes_that_cannot_be_moved_are_refused(lab: Lab) -> None:
    container = ContainerSpec(image="log", mounts=(Mount(source="data", target="/data"),))
    log = make_service("log", is_global=True)
    template = replace(log.spec.task_template, container_spec=container)
    log = replace(log, spec=replace(log.spec, task_template=template))
    lab.store.put(log)
    job = await lab.finished(lab.control.move("data", lab.node("b")))
    assert job.error.startswith("service log has several tasks, each with a volume data of its")
    assert (job.steps, lab.home.hold) == ((), None), "nothing was begun"
    lab.store.remove(log)
    lab.store.put(replace(lab.node("b"), volumes=None))
    job = await lab.finished(lab.control.move("data", lab.node("b")))
    assert "upgrade stackd there" in job.error
    with pytest.raises(FailedPrecondition, match="there is no other node"):
        await lab.control._copies.move("data", None, lambda _: None)
