"""A volume moves to another node completely or not at all."""

import asyncio
import os
import shutil
import socket
import subprocess
from contextlib import nullcontext
from unittest.mock import AsyncMock

import msgspec
import pytest
from msgspec.structs import replace

from cluster.engine.directory_trees import exchange
from cluster.errors import FailedPrecondition, NotFound, Unavailable
from cluster.features.volumes.leader import pipes
from cluster.features.volumes.node.handlers import streaming
from cluster.features.volumes.steps import Freeze, Measure, Push, PutInPlace
from cluster.locality.homes import homes_of
from cluster.model.ids import NodeId, TaskId
from cluster.model.messages.node_step import NodeStep
from cluster.model.nodes.node import NodeDescription
from cluster.model.services.container import ContainerSpec, Mount
from cluster.model.services.resources import ResourceRequirements, Resources
from cluster.model.services.service import RestartPolicy
from cluster.model.volumes.volume import LINK_PORT, NodeVolume, VolumeHome
from stack.engine_api.volume_markers import STAGED_PREFIX
from tests.support.root_mark import needs_root
from tests.support.volume_trees import digest, fill
from tests.unit.cluster.features.volumes.transfer_lab import Lab, is_left, lab
from tools.support.builders import make_service, make_task
from tools.support.random_cases import slow_after

__all__ = ["lab"]


@needs_root
@pytest.mark.parametrize("can_link", [True, False], ids=["directly", "through the manager"])
async def test_a_volume_is_moved_completely(
    lab: Lab, monkeypatch: pytest.MonkeyPatch, can_link: bool
) -> None:
    relayed = AsyncMock(wraps=pipes._relayed)
    monkeypatch.setattr(pipes, "_relayed", relayed)
    with nullcontext() if can_link else socket.create_server((lab.b.address, LINK_PORT)):
        job = await lab.finished(lab.control.move("data", lab.node("b")))
    assert (job.error, job.steps[-1]) == ("", "moved to b")
    assert relayed.called != can_link
    assert lab.home == VolumeHome(node_id=NodeId("b"), node_name="b", former_nodes=(NodeId("a"),))
    assert digest(lab.a.data()) == digest(lab.b.data())
    await is_left(lab.a, "_data/file")


@needs_root
@pytest.mark.slow
async def test_a_volume_can_move_back_over_its_old_copy_and_leftovers(lab: Lab) -> None:
    assert not (await lab.finished(lab.control.move("data", lab.node("b")))).error
    lab.store.put(replace(lab.node("b"), volumes=(NodeVolume(name="data"),)))
    (lab.b.data() / "file").rename(lab.b.data() / "renamed")
    (lab.a.data().parent / f"{STAGED_PREFIX}of-a-lost-leader").mkdir()
    assert not (await lab.finished(lab.control.move("data", lab.node("a")))).error
    assert lab.a.files() == {"_data", "_data/renamed"}
    assert digest(lab.a.data()) == digest(lab.b.data())


async def test_data_written_at_the_target_during_a_move_is_not_overwritten(lab: Lab) -> None:
    await lab.b.engine.create_volume("data", {})
    (lab.b.data().parent / f"{STAGED_PREFIX}c").mkdir()
    (lab.b.data() / "new").touch()
    step = PutInPlace(volume="data", transfer_id="c", is_move=True)
    with pytest.raises(FailedPrecondition, match="was replaced here meanwhile"):
        await lab.requests.carry_out(lab.node("b"), step, timeout_s=10)
    assert (lab.b.data() / "new").exists()


@needs_root
@pytest.mark.parametrize("action", slow_after(1, ["create", "patch", "stage", "digest", "place"]))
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


@needs_root
async def test_a_volume_in_use_by_a_plain_container_is_not_moved(lab: Lab) -> None:
    lab.a.engine.users = [{"Id": "1", "Names": ["/psql"], "Mounts": [{"Name": "data"}]}]
    job = await lab.finished(lab.control.move("data", lab.node("b")))
    assert job.error == "node a: container psql uses volume data: stop it first"
    assert lab.home.node_id == "a"


@needs_root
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


@needs_root
async def test_a_filesystem_mounted_at_the_target_is_reported_before_the_transfer(lab: Lab) -> None:
    await lab.b.engine.create_volume("data", {})
    subprocess.run(("mount", "-t", "tmpfs", "disk", lab.b.data()), check=True)
    try:
        job = await lab.finished(lab.control.move("data", lab.node("b")))
    finally:
        subprocess.run(("umount", lab.b.data()), check=True)
    assert f"mount it at {lab.b.data().parent}" in job.error
    assert "stopping the service" not in job.steps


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


async def test_absurd_sizes_of_a_node_end_only_the_move(lab: Lab) -> None:
    async def measure(*_: object) -> object:
        return msgspec.Raw(b'{"sizes": {"data": 1%b}}' % (b"0" * 400))

    lab.a.steps.handle(streaming(Measure, measure))
    assert "node a sent an invalid response" in (await lab.move()).error


@needs_root
@pytest.mark.slow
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


@needs_root
@pytest.mark.slow
async def test_a_transfer_that_differs_is_made_again(lab: Lab) -> None:
    def spoil(step: NodeStep) -> None:
        if step.action == "digest" and "clean" not in lab.b.actions:
            next(lab.b.data().parent.glob(f"{STAGED_PREFIX}*/file")).write_text("spoiled")

    lab.b.before = spoil
    assert not (await lab.move()).error
    assert digest(lab.a.data()) == digest(lab.b.data())


@needs_root
@pytest.mark.slow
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


@needs_root
@pytest.mark.slow
async def test_volumes_of_a_service_stay_together_when_a_move_fails_at_its_end(lab: Lab) -> None:
    lab.add_volume("state", lab.a)
    lab.add_service("app", "data", "state")

    def fail(step: NodeStep) -> None:
        if isinstance(step, PutInPlace) and step.volume == "state":
            raise Unavailable("no")

    lab.b.before = fail
    assert (await lab.move()).error == "node b: no"
    assert {(h.node_id, h.hold) for h in homes_of(lab.store.view()).values()} == {("a", None)}


@needs_root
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


@needs_root
async def test_a_move_waits_for_nodes_to_find_a_new_leader(lab: Lab) -> None:
    lab.a.mark("unknown")
    asyncio.get_running_loop().call_later(0.1, lab.a.mark, "ready")
    assert not (await lab.move()).error


async def test_a_shared_volume_is_not_moved(lab: Lab) -> None:
    shared = (NodeVolume(name="nas", options={"device": "/srv"}),)
    lab.store.put(*(replace(lab.node(name), volumes=shared) for name in "ab"))
    assert "has a driver or device of its own" in (await lab.move("nas")).error


async def test_other_data_under_the_same_name_is_not_overwritten(lab: Lab) -> None:
    lab.store.put(replace(lab.node("b"), volumes=(NodeVolume(name="data"),)))
    job = await lab.finished(lab.control.move("data", lab.node("b")))
    assert "it has a volume data with data of its own" in job.error
    described = replace(lab.node("b"), description=NodeDescription(hostname="b;reboot"))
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
    assert "it has not reported its volumes yet" in job.error
    with pytest.raises(FailedPrecondition, match="there is no other node"):
        await lab.control.transfers.move("data", None, lambda _: None, is_mirrored=True)
