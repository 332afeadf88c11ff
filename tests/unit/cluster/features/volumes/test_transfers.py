"""Transfers of volumes end cleanly when a leader, a client or a disk fails."""

import asyncio
import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace

from cluster.errors import FailedPrecondition, Unavailable
from cluster.features.volumes.leader import transfers
from cluster.features.volumes.steps import Digest, Freeze
from cluster.model.ids import NodeId
from cluster.model.messages.node_step import NodeStep
from cluster.model.volumes.volume import (
    SaveOptions,
    VolumeHold,
)
from stack.engine_api.volume_markers import STAGED_PREFIX
from tests.support.root_mark import needs_root
from tests.support.volume_trees import MIB, digest
from tests.unit.cluster.features.volumes.transfer_lab import Lab, is_left, lab, running
from tests.unit.cluster.features.volumes.volume_nodes import FakeNode

__all__ = ["lab"]


@needs_root
async def test_a_volume_has_only_one_transfer_in_progress(lab: Lab) -> None:
    job_id = lab.control.move("data", lab.node("b"))
    assert lab.control.move("data", lab.node("b")) == job_id, "who lost the first joins it"
    with pytest.raises(FailedPrecondition, match="volume data is being copied"):
        lab.control.load("data", lab.node("a"))
    with pytest.raises(FailedPrecondition, match="volume data is being copied"):
        lab.control.move("data", None)
    assert not (await lab.finished(job_id)).error
    assert lab.control.move("data", lab.node("b")) != job_id


@needs_root
@pytest.mark.slow
async def test_a_container_that_ended_on_a_full_disk_prevents_no_transfer(lab: Lab) -> None:
    lab.a.engine.run("1")
    lab.a.engine.users[0]["TrueState"] = "exited"  # the engine could not update its list
    assert await lab.save()
    assert not (await lab.move()).error
    lab.a.engine.run("2")
    lab.a.engine.remove = lab.a.engine.remove_volume = removed = AsyncMock()
    await lab.control.remove("data", lab.node("a"))
    assert [call.args for call in removed.mock_calls] == [("1",), ("data",)]


@needs_root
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


@needs_root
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


@needs_root
@pytest.mark.slow
@pytest.mark.parametrize("action", ["stage", "digest"])
async def test_a_transfer_is_cleaned_up_when_its_leader_stops(tmp_path: Path, action: str) -> None:
    lab = Lab(tmp_path)
    async with running(lab):
        lab.control.move("data", lab.node("b"))
        async with asyncio.timeout(10):
            while action not in lab.b.actions:
                await asyncio.sleep(0.001)
            while not any(lab.b.data().parent.glob(f"{STAGED_PREFIX}*")):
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


@needs_root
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


@needs_root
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


@needs_root
async def test_a_volume_goes_only_where_it_fits(lab: Lab) -> None:
    with small_disk(lab.b, 2):
        job = await lab.move()
        assert re.search(
            r"to b: 3 MB are needed, and its disk has room for 2[.0-9]* MB$", job.error
        )
        assert "b: 3 MB are needed" in (await lab.finished(lab.control.move("data", None))).error
        assert (job.steps, list(lab.b.engine.root.iterdir())) == ((), [])


@needs_root
@pytest.mark.slow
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


@needs_root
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
