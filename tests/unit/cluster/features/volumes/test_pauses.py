"""Containers that are paused while their volumes are saved always resume."""

from __future__ import annotations

import asyncio
import io
import os
import signal
import subprocess
import sys
import tarfile

import pytest

from cluster.errors import ClusterError, FailedPrecondition
from cluster.features.volumes.node.container_pauses import ContainerPauses
from cluster.model.node_step import NodeStep
from cluster.model.volume import (
    SaveOptions,
)
from stack.engine_api.volume_archive import split_archives
from tests.support.root_mark import needs_root
from tests.support.volume_trees import MIB
from tests.unit.cluster.features.volumes.transfer_lab import Lab, is_left, lab

__all__ = ["lab"]


@needs_root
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


@needs_root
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


@needs_root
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


@pytest.mark.slow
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
    async def volume(self, _):
        return dict(Mountpoint={str(lab.a.data())!r})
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


@needs_root
async def test_a_pause_that_the_engine_carries_out_late_ends_too(lab: Lab) -> None:
    lab.a.engine.run("1")
    lab.a.engine.pause_takes_s = 1.0
    with pytest.raises(FailedPrecondition, match="reached its limit"):
        await lab.save(max_pause_s=0.1)
    assert lab.a.engine.calls[-2:] == ["pause 1", "unpause 1"]


@needs_root
@pytest.mark.slow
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


@needs_root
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
