"""Volumes are moved, saved and loaded completely or not at all.

Files, disks and connections are real, engines are not.
"""

from __future__ import annotations

import asyncio
import io
import os
import re
import shutil
import signal
import subprocess
import sys
import tarfile
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest
from msgspec.structs import replace

from cluster.clock import SystemClock
from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import ClusterError, FailedPrecondition, NotFound, Unavailable
from cluster.features.volumes.leader import transfers
from cluster.features.volumes.leader.control import VolumeControl
from cluster.features.volumes.node.container_pauses import ContainerPauses
from cluster.features.volumes.node.files import exchange
from cluster.features.volumes.node.handlers import streaming
from cluster.features.volumes.node.steps import _STAGED
from cluster.features.volumes.steps import Digest, Freeze, Measure, Place, Push
from cluster.locality.homes import homes_of
from cluster.model.container import ContainerSpec, Mount
from cluster.model.container_request import FEATURE as CONTAINERS
from cluster.model.ids import NodeId, TaskId
from cluster.model.node import Node, NodeDescription
from cluster.model.node_step import NodeStep
from cluster.model.resources import ResourceRequirements, Resources
from cluster.model.service import RestartPolicy
from cluster.model.volume import (
    FEATURE,
    NodeVolume,
    SaveOptions,
    VolumeHold,
    VolumeHome,
    VolumeJob,
)
from cluster.rpc.messages import LineOrder
from stack.engine_api.volume_archive import split_archives
from tests.support.builders import counting_ids, make_cluster, make_node, make_service, make_task
from tests.support.memory_store import MemoryStore
from tests.support.volume_trees import MIB, digest, fill
from tests.unit.cluster.features.volumes.volume_nodes import FakeNode, connected

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="needs root: files of other owners")


class Lab:
    def __init__(self, directory: Path) -> None:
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
        self.a = FakeNode("a", directory, self.store)
        self.b = FakeNode("b", directory, self.store)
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
async def lab(tmp_path: Path) -> AsyncIterator[Lab]:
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


async def test_a_volume_is_moved_completely(lab: Lab) -> None:
    job = await lab.finished(lab.control.move("data", lab.node("b")))
    assert (job.error, job.steps[-1]) == ("", "moved to b")
    assert lab.home == VolumeHome(node_id=NodeId("b"), node_name="b", former_nodes=(NodeId("a"),))
    assert digest(lab.a.data()) == digest(lab.b.data())
    await is_left(lab.a, "_data/file")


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
    step = Place(volume="data", transfer_id="c", is_move=True)
    with pytest.raises(FailedPrecondition, match="was replaced here meanwhile"):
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


async def test_a_volume_has_only_one_transfer_in_progress(lab: Lab) -> None:
    job_id = lab.control.move("data", lab.node("b"))
    assert lab.control.move("data", lab.node("b")) == job_id, "who lost the first joins it"
    with pytest.raises(FailedPrecondition, match="volume data is being copied"):
        lab.control.load("data", lab.node("a"))
    with pytest.raises(FailedPrecondition, match="volume data is being copied"):
        lab.control.move("data", None)
    assert not (await lab.finished(job_id)).error
    assert lab.control.move("data", lab.node("b")) != job_id


@pytest.mark.parametrize("action", ["create", "patch", "stage", "digest", "place"])
async def test_a_failed_move_changes_nothing(lab: Lab, action: str) -> None:
    before = digest(lab.a.data())
    lab.b.breaks = action
    job = await lab.finished(lab.control.move("data", lab.node("b")))
    assert job.error == "node b went away"
    lab.b.mark("ready")
    assert lab.home == VolumeHome(node_id=NodeId("a"), node_name="a", former_nodes=(NodeId("b"),))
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


async def test_a_container_that_ended_on_a_full_disk_prevents_no_transfer(lab: Lab) -> None:
    lab.a.engine.run("1")
    lab.a.engine.users[0]["TrueState"] = "exited"  # the engine could not update its list
    assert await lab.save()
    assert not (await lab.move()).error
    lab.a.engine.run("2")
    lab.a.engine.remove = lab.a.engine.remove_volume = removed = AsyncMock()
    await lab.control.remove("data", lab.node("a"))
    assert [call.args for call in removed.mock_calls] == [("1",), ("data",)]


async def test_containers_that_never_started_or_are_going_keep_no_old_copy(lab: Lab) -> None:
    assert not (await lab.move()).error
    engine = lab.a.engine
    engine.run("1", "2")
    engine.users[0]["TrueState"], engine.users[1]["TrueState"] = "created", "removing"
    engine.remove_ended = engine.remove_volume = removed = AsyncMock()
    engine.remove = AsyncMock(side_effect=[FailedPrecondition("in progress"), NotFound("gone")])
    await lab.control.remove("data", lab.node("a"))
    assert [call.args for call in removed.mock_calls] == [("1",), ("data",)]
    assert engine.remove.await_count == 2


async def test_a_saved_archive_can_be_loaded(lab: Lab) -> None:
    before = digest(lab.a.data())
    whole = await lab.save(when="stopped")
    assert lab.home.hold is None
    (lab.a.data() / "file").write_text("spoiled")
    for data, error in ((whole[:-600], "incomplete"), (whole, "")):
        job_id = lab.control.load("data", lab.node("a"))
        await lab.control.write(job_id, 0, data, is_end=True)
        job = await lab.finished(job_id)
        assert error in job.error
        assert "stopping the service" not in job.steps  # no task uses the volume
        assert (digest(lab.a.data()) == before) == (not error)
    assert digest(lab.a.data()) == before


async def test_a_filesystem_mounted_at_the_target_is_reported_before_the_transfer(lab: Lab) -> None:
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
            await lab.save(when="stopped")
    assert lab.home.hold is None


async def test_a_new_leader_ends_the_holds_of_its_predecessor(tmp_path: Path) -> None:
    lab = Lab(tmp_path)
    hold = VolumeHold(id="old", reason="is being moved to b")
    held = replace(lab.home, hold=hold, former_nodes=(NodeId("b"),))
    cluster = lab.store.view().cluster
    assert cluster is not None
    lab.store.put(replace(cluster, volume_homes={"data": held}))
    async with running(lab):
        assert lab.home.hold is None


@pytest.mark.parametrize("action", ["stage", "digest"])
async def test_a_transfer_is_cleaned_up_when_its_leader_stops(tmp_path: Path, action: str) -> None:
    lab = Lab(tmp_path)
    async with running(lab):
        lab.control.move("data", lab.node("b"))
        async with asyncio.timeout(10):
            while action not in lab.b.actions:
                await asyncio.sleep(0.001)
            while not any(lab.b.data().parent.glob(f"{_STAGED}*")):
                await asyncio.sleep(0.001)
    await is_left(lab.b)
    await is_left(lab.a, "_data/file")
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
    assert errors == ["the transfer has ended"]


async def test_repeated_chunks_of_an_upload_count_once_and_a_missing_one_ends_it(lab: Lab) -> None:
    before = digest(lab.a.data())
    whole = await lab.save(when="stopped")
    (lab.a.data() / "file").write_text("spoiled")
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


async def test_a_transfer_is_aborted_when_its_client_stalls(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(transfers, "CLIENT_TIMEOUT_S", 0.1)
    lab.a.engine.run("1")
    with pytest.raises(Unavailable, match="the other end of the transfer has stalled"):
        await lab.control.save(
            ("data",), SaveOptions(is_mirrored=False), lambda _: asyncio.sleep(60)
        )
    async with asyncio.timeout(10):
        while lab.a.engine.paused:
            await asyncio.sleep(0.01)
    job = await lab.finished(lab.control.load("data", lab.node("a")))
    assert job.error == "the other end of the transfer has stalled"


async def test_the_hint_of_a_nodes_error_reaches_the_leader_apart_from_its_text(lab: Lab) -> None:
    step = Freeze(volumes=("data",), transfer_id="ended")
    with pytest.raises(FailedPrecondition) as raised:
        await lab.requests.carry_out(lab.node("a"), step, timeout_s=60)
    text, hint = "node a: the connection to the leader was lost", "run the command again"
    assert (raised.value.text, raised.value.hint) == (text, hint)
    assert str(raised.value) == f"{text}: {hint}"


async def test_a_node_refuses_an_action_that_it_does_not_know(lab: Lab) -> None:
    class Shrink(NodeStep, frozen=True, tag="shrink"):
        pass

    with pytest.raises(FailedPrecondition, match="this stackd cannot shrink volumes: upgrade it"):
        await lab.requests.carry_out(lab.node("a"), Shrink(), timeout_s=60)


async def test_an_order_for_a_node_that_is_down_fails_at_once(lab: Lab) -> None:
    known, step = lab.node("b"), Digest(volume="data")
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

    with pytest.raises(FailedPrecondition, match=text):
        await lab.save(when="stopped")
    assert text in (await lab.finished(lab.control.load("data", lab.node("a")))).error
    task = lab.store.view().task(TaskId("t"))
    assert task is not None
    assert task.is_wanted


async def test_a_slow_reader_does_not_prolong_the_pause(lab: Lab) -> None:
    engine, paused = lab.a.engine, []
    engine.run("1", "2")
    engine.users[1]["State"] = "paused"  # by a user

    async def write(data: bytes) -> None:
        paused.append(engine.paused)
        if data:
            (lab.a.data() / "file").write_text("later")

    await lab.control.save(("data",), SaveOptions(), write, "mine")
    assert len(paused) > 2
    assert all(one == {"2"} for one in paused)
    assert engine.calls == ["pause 1", "unpause 1"]
    assert lab.control.job("mine").steps[0].startswith("paused for ")
    await is_left(lab.a, "_data/file")


@pytest.mark.parametrize("when", ["paused", "stopped"])
async def test_several_volumes_are_saved_as_they_were_at_one_moment(lab: Lab, when: str) -> None:
    lab.add_volume("other", lab.a)
    if when == "paused":
        lab.a.engine.run("1", volume="other")

    def change(step: NodeStep) -> None:
        if step.action == "send":
            assert (lab.home.hold, lab.a.engine.paused) == (None, set()), "they run again"
            (lab.a.data("other") / "file").write_text("later")

    lab.a.before = change
    parts = list(split_archives([await lab.save("data", "other", when=when)], 2))
    archive = io.BytesIO(b"".join(data for number, data in parts if number == 1))
    with tarfile.open(fileobj=archive) as other:
        assert other.extractfile("./file").read() == b"other"
    lab.add_volume("far", lab.b)
    with pytest.raises(FailedPrecondition, match="data is on a and far on b: save them one by one"):
        await lab.save("data", "far")


async def test_a_pause_ends_at_its_limit(lab: Lab) -> None:
    (lab.a.data() / "large").write_bytes(os.urandom(40 * MIB))  # more than the buffers on the way
    lab.a.engine.run("1")

    async def write(_: bytes) -> None:
        while lab.a.engine.paused:
            await asyncio.sleep(0.01)

    options = SaveOptions(is_mirrored=False, max_pause_s=1)
    with pytest.raises(ClusterError):
        await lab.control.save(("data",), options, write, "mine")
    assert "the pause has reached its limit of 1 s" in lab.control.job("mine").error
    assert lab.a.engine.calls == ["pause 1", "unpause 1"]


@pytest.mark.parametrize("fate", [signal.SIGKILL, signal.SIGSTOP])
async def test_a_pause_ends_whatever_becomes_of_stackd(lab: Lab, fate: int) -> None:
    engine = lab.a.engine
    engine.run("1")
    code = f"""
import asyncio, os, pathlib
from cluster.features.volumes.node.container_pauses import ContainerPauses
class Engine:
    socket, states = {str(engine.socket)!r}, ["running", "paused"]
    async def list_containers(self, _):
        return [dict(Id="1", Mounts=[dict(Name="data")])]
    async def inspect(self, _):
        return dict(State=dict(Status=self.states.pop(0)))
async def work():
    os.kill(os.getpid(), {int(fate)})
pauses = ContainerPauses(Engine(), pathlib.Path({str(engine.root.parent / "paused")!r}))
asyncio.run(pauses.run_paused(["data"], {600 if fate == signal.SIGKILL else 3}, work))
"""
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-c", code, stderr=subprocess.PIPE
    )
    try:
        async with asyncio.timeout(30):
            while len(engine.calls) < 2:
                await asyncio.sleep(0.01)
    finally:
        if process.returncode is None:
            process.kill()
        _, errors = await process.communicate()  # the guard has the pipe too, until it ends
    assert (engine.calls, errors) == (["pause 1", "unpause 1"], b"")
    engine.users[0]["State"] = "paused"  # as if the guard had died, too
    await ContainerPauses(engine, engine.root.parent / "paused").recover()
    assert not engine.paused


async def test_a_pause_that_the_engine_carries_out_late_ends_too(lab: Lab) -> None:
    lab.a.engine.run("1")
    lab.a.engine.pause_takes_s = 1.0
    with pytest.raises(FailedPrecondition, match="reached its limit"):
        await lab.save(max_pause_s=0.1)
    assert lab.a.engine.calls[-2:] == ["pause 1", "unpause 1"]


async def test_absurd_sizes_of_a_node_end_only_the_move(lab: Lab) -> None:
    async def measure(*_: object) -> object:
        return msgspec.Raw(b'{"sizes": {"data": 1%b}}' % (b"0" * 400))

    lab.a.steps.handle(streaming(Measure, measure))
    assert "node a sent an invalid response" in (await lab.move()).error


async def test_backups_of_the_same_containers_pause_them_in_turn(lab: Lab) -> None:
    lab.a.engine.run("1")
    async with asyncio.TaskGroup() as group:
        for _ in range(3):
            group.create_task(lab.save())
    assert lab.a.engine.calls == ["pause 1", "unpause 1"] * 3


async def test_a_backup_fails_if_a_container_could_write_during_the_pause(lab: Lab) -> None:
    lab.a.engine.run("1")

    async def work() -> None:
        lab.a.engine.run("2")

    with pytest.raises(FailedPrecondition, match="container 2 was not paused all the time"):
        await lab.a.steps.pauses.run_paused(["data"], 30, work)
    assert not lab.a.engine.paused


async def test_containers_resume_when_a_backup_is_cancelled_while_they_do(lab: Lab) -> None:
    engine = lab.a.engine
    engine.run("1", "2", "3")
    engine.failures = 1  # the node waits for the engine
    async with asyncio.timeout(20), asyncio.TaskGroup() as group:
        saving = group.create_task(lab.save())
        while engine.failures:
            await asyncio.sleep(0.001)
        saving.cancel()
        while engine.paused:
            await asyncio.sleep(0.01)
    await lab.save()
    assert engine.calls.count("pause 3") == 2, "the next backup pauses them again"


@pytest.mark.parametrize("is_mirrored", [True, False])
async def test_what_changes_until_the_service_stops_arrives(lab: Lab, is_mirrored: bool) -> None:
    root = lab.a.data()
    fill(root)
    for name in ("old", "new", "x", "y"):
        (root / name).mkdir()
        (root / name / "same").write_text(name[0])
        os.utime(root / name / "same", ns=(1, 1))

    def change(step: NodeStep) -> None:
        if isinstance(step, Freeze | Push) and step.is_final and (root / "new").exists():
            shutil.rmtree(root / "old")
            (root / "new").rename(root / "old")
            exchange(root / "x", root / "y")
            times = (root / "file").stat()
            with (root / "file").open("r+b") as file:
                file.write(b"changed in place")
            os.utime(root / "file", ns=(0, times.st_mtime_ns))

    lab.a.before = change
    assert not (await lab.move(is_mirrored=is_mirrored)).error
    assert (lab.b.data() / "old/same").read_text() == "n"
    assert digest(root) == digest(lab.b.data())
    assert "clean" not in lab.b.actions, "nothing was copied twice"
    assert ("mirror" in lab.a.actions) == is_mirrored


async def test_a_transfer_that_differs_is_made_again(lab: Lab) -> None:
    def spoil(step: NodeStep) -> None:
        if step.action == "digest" and "clean" not in lab.b.actions:
            next(lab.b.data().parent.glob(f"{_STAGED}*/file")).write_text("spoiled")

    lab.b.before = spoil
    assert not (await lab.move()).error
    assert digest(lab.a.data()) == digest(lab.b.data())


async def test_what_services_need_together_moves_together_with_one_stop(lab: Lab) -> None:
    for name in ("assets", "state", "apart"):
        lab.add_volume(name, lab.a)
    lab.add_volume("there", lab.b)
    lab.add_service("app", "data", "assets", "there", "never-made")
    lab.add_service("worker", "assets", "state")
    lab.add_service("other", "apart")
    job_id = lab.control.move("data", lab.node("b"))
    with pytest.raises(FailedPrecondition, match="volume state is being copied"):
        lab.control.load("state", lab.node("a"))
    job = await lab.finished(job_id)
    assert job.steps[0] == "copying to b, together with assets, state"
    assert (job.error, job.steps.count("stopping the service")) == ("", 1)
    homes = {name: home.node_id for name, home in homes_of(lab.store.view()).items()}
    assert homes == {"data": "b", "assets": "b", "state": "b", "there": "b", "apart": "a"}
    assert digest(lab.a.data("state")) == digest(lab.b.data("state"))


async def test_volumes_of_a_service_stay_together_when_a_move_fails_at_its_end(lab: Lab) -> None:
    lab.add_volume("state", lab.a)
    lab.add_service("app", "data", "state")

    def fail(step: NodeStep) -> None:
        if isinstance(step, Place) and step.volume == "state":
            raise Unavailable("no")

    lab.b.before = fail
    assert (await lab.move()).error == "node b: no"
    assert {(h.node_id, h.hold) for h in homes_of(lab.store.view()).values()} == {("a", None)}


async def test_a_move_ends_if_its_service_gets_a_volume_that_would_stay_behind(lab: Lab) -> None:
    lab.add_volume("state", lab.a)
    lab.b.before = lambda step: step.action == "stage" and lab.add_service("app", "data", "state")
    assert "have changed meanwhile" in (await lab.move()).error
    assert lab.home.node_id == "a"


async def test_a_volume_does_not_move_where_its_service_could_not_start(lab: Lab) -> None:
    db = lab.add_service("db", "data")
    task = make_task("t", db, node="a")
    needs = ResourceRequirements(reservations=Resources(memory_bytes=2**50))
    lab.store.put(replace(task, spec=replace(task.spec, resources=needs)))
    assert (await lab.move()).error == (
        "volume data cannot be moved to b: service db would find no suitable node (insufficient"
        " resources on 1 node)"
    )


async def test_a_move_waits_for_nodes_to_find_a_new_leader(lab: Lab) -> None:
    lab.a.mark("unknown")
    asyncio.get_running_loop().call_later(0.1, lab.a.mark, "ready")
    assert not (await lab.move()).error


async def test_a_shared_volume_is_not_moved(lab: Lab) -> None:
    shared = (NodeVolume(name="nas", options={"device": "/srv"}),)
    lab.store.put(*(replace(lab.node(name), volumes=shared) for name in "ab"))
    assert "has a driver or device of its own" in (await lab.move("nas")).error


@contextmanager
def small_disk(node: FakeNode, room_mib: int) -> Iterator[None]:
    """Put a node's volumes on a disk with so much room beside the reserve."""
    root, saved = node.engine.root, node.engine.root.with_name("saved")
    root.rename(saved)
    root.mkdir()
    subprocess.run(("mount", "-t", "tmpfs", f"-osize={64 + room_mib}m", "disk", root), check=True)
    try:
        shutil.copytree(saved, root, dirs_exist_ok=True)
        yield
    finally:
        subprocess.run(("umount", "--lazy", root), check=True)


async def test_a_volume_goes_only_where_it_fits(lab: Lab) -> None:
    with small_disk(lab.b, 2):
        job = await lab.move()
        assert re.search(
            r"to b: 3 MB are needed, and its disk has room for 2[.0-9]* MB$", job.error
        )
        assert "b: 3 MB are needed" in (await lab.finished(lab.control.move("data", None))).error
        assert (job.steps, list(lab.b.engine.root.iterdir())) == ((), [])


async def test_a_transfer_that_outgrows_the_disk_ends_and_is_removed(lab: Lab) -> None:
    def grow(step: NodeStep) -> None:
        if step.action == "mirror":
            (lab.a.data() / "large").write_bytes(os.urandom(60 * MIB))

    lab.a.before = grow
    with small_disk(lab.b, 4):
        assert "node b: the disk has no room for volume data" in (await lab.move()).error
        await is_left(lab.b)
        lab.a.before = lambda _: None
        whole = await lab.save()
        job_id = lab.control.load("data", lab.node("b"))
        with suppress(Unavailable):
            for start in range(0, len(whole), MIB):
                await lab.control.write(job_id, start, whole[start : start + MIB], is_end=False)
        assert "the disk has no room" in (await lab.finished(job_id)).error
        await is_left(lab.b)


async def test_without_room_for_a_mirror_the_other_way_is_offered(lab: Lab) -> None:
    text = (
        "a mirror of data needs 3 MB on a, whose disk has room for 1[.0-9]* MB: .* use --no-mirror"
    )
    with small_disk(lab.a, 4):
        with pytest.raises(FailedPrecondition, match=text):
            await lab.save()
        assert "--no-mirror" in (await lab.move()).error
        assert len(await lab.save(is_mirrored=False)) > 3_000_000
        assert not (await lab.move(is_mirrored=False)).error


async def test_nothing_is_stopped_or_stored_for_a_transfer_on_an_outdated_node(lab: Lab) -> None:
    old = replace(make_node("a", features=(CONTAINERS,)), volumes=lab.node("a").volumes)
    lab.store.put(old)
    before = lab.store.view().cluster
    text = "node a has an older release of stackd"
    with pytest.raises(FailedPrecondition, match=text):
        await lab.save(when="stopped")
    assert text in (await lab.finished(lab.control.load("data", old))).error
    assert text in (await lab.finished(lab.control.move("data", lab.node("b")))).error
    assert lab.store.view().cluster == before


async def test_other_data_under_the_same_name_is_not_overwritten(lab: Lab) -> None:
    lab.store.put(replace(lab.node("b"), volumes=(NodeVolume(name="data"),)))
    job = await lab.finished(lab.control.move("data", lab.node("b")))
    assert "it has a volume data with data of its own" in job.error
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
        await lab.control.transfers.move("data", None, lambda _: None, is_mirrored=True)
