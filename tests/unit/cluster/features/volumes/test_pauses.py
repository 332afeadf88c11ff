"""Containers that are paused while their volumes are saved always resume."""

import asyncio
import copy
import io
import mmap
import os
import signal
import subprocess
import sys
import tarfile
import time
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from cluster.engine.freezes import freezes
from cluster.errors import ClusterError, FailedPrecondition
from cluster.features.volumes.node import mirror
from cluster.features.volumes.node.container_pauses import _run_frozen
from cluster.model.messages.node_step import NodeStep
from cluster.model.volumes.volume import (
    SaveOptions,
)
from cluster.runtime.task_group import results_of
from stack.engine_api.volume_archive import split_archives
from tests.support.root_mark import needs_root
from tests.support.volume_trees import MIB
from tests.unit.cluster.features.volumes.transfer_lab import Lab, is_left, lab

__all__ = ["lab"]


@pytest.fixture(autouse=True)
def fresh_files(monkeypatch: pytest.MonkeyPatch) -> None:
    """Files count as just written, and so need a pause, however slowly a test runs."""
    monkeypatch.setattr(mirror, "RECENT_NS", 10**12)


@needs_root
async def test_a_slow_reader_does_not_prolong_the_pause(lab: Lab) -> None:
    engine, paused = lab.a.engine, []
    engine.run("1", "2")
    engine.process("2").freeze()  # by a user

    async def write(data: bytes) -> None:
        paused.append(engine.paused)
        if data:
            (lab.a.data() / "file").write_text("later")

    await lab.control.save(("data",), SaveOptions(), write, "mine")
    assert len(paused) > 2
    assert all(one == {"2"} for one in paused)
    assert engine.pauses.count("1") == 1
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
    assert (lab.a.engine.pauses, lab.a.engine.paused) == (["1"], set())


@needs_root
@pytest.mark.slow
@pytest.mark.parametrize("fate", [signal.SIGKILL, signal.SIGSTOP])
async def test_a_pause_ends_whatever_becomes_of_stackd(lab: Lab, fate: int, tmp_path: Path) -> None:
    container = lab.a.engine.process("1")
    records = tmp_path / "records"
    code = f"""
import asyncio, os, pathlib
from cluster.features.volumes.node.container_pauses import _run_frozen, freezes
async def work():
    print("frozen", flush=True)
    os.kill(os.getpid(), {int(fate)})
freezes.recover(pathlib.Path({str(records)!r}))
writers = {{"1": dict(State=dict(Pid={container.process.pid}), Config=dict())}}
asyncio.run(_run_frozen(writers, {600 if fate == signal.SIGKILL else 3}, work))
"""
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    process = await asyncio.create_subprocess_exec(sys.executable, "-c", code, **pipes)
    try:
        async with asyncio.timeout(120):
            assert await process.stdout.readline() == b"frozen\n"
            while container.is_frozen:
                await asyncio.sleep(0.01)
    finally:
        if process.returncode is None:
            process.kill()
        _, errors = await process.communicate()  # the guard has the pipe too, until it ends
    assert not errors
    container.freeze()
    freezes.recover(records)
    assert container.is_frozen, "a user has paused it since"


@needs_root
@pytest.mark.slow
async def test_backups_of_the_same_containers_pause_them_in_turn(lab: Lab) -> None:
    lab.a.engine.run("1")

    async def work() -> None:
        await asyncio.sleep(0.1)
        assert lab.a.engine.paused

    await results_of(lab.a.steps.pauses.run_paused(["data"], 60, work) for _ in range(3))
    first, second, third = freezes.spans("1")[-3:]
    assert first.ended_s <= second.began_s < second.ended_s <= third.began_s


@needs_root
@pytest.mark.parametrize("event", ["start", "restart", "thaw"])
async def test_a_backup_fails_if_a_container_could_write_during_the_pause(
    lab: Lab, event: str
) -> None:
    engine = lab.a.engine
    engine.run("1", "2")
    engine.users[1]["State"] = "restarting"

    async def work() -> None:
        if event == "start":
            engine.run("3")
        elif event == "restart":
            engine.users[1]["StartedAt"] = "again"
        else:
            engine.process("1").thaw()

    with pytest.raises(FailedPrecondition, match="was not paused all the time"):
        await lab.a.steps.pauses.run_paused(["data"], 30, work)
    assert not engine.paused


@needs_root
async def test_only_writers_are_frozen_even_if_the_engine_calls_them_paused(lab: Lab) -> None:
    engine = lab.a.engine
    engine.run("writer", "reader")
    engine.users[0]["State"] = "paused"
    engine.users[1]["Mounts"][0]["RW"] = False

    async def work() -> None:
        assert engine.paused == {"writer"}

    assert await lab.a.steps.pauses.run_paused(["data"], 30, work)
    assert not engine.paused


@needs_root
@pytest.mark.parametrize(
    ("name", "number"), [("", 15), ("usr1", 10), ("12", 12), ("SIGRTMIN+3", 37)]
)
async def test_a_container_is_thawed_for_its_stop_signal(lab: Lab, name: str, number: int) -> None:
    process = lab.a.engine.process("1").process
    writers = {"1": {"State": {"Pid": process.pid}, "Config": {"StopSignal": name}}}

    async def work() -> None:
        process.send_signal(number)
        await asyncio.Event().wait()

    with pytest.raises(FailedPrecondition, match="container 1 was stopped"):
        await _run_frozen(writers, 30, work)
    assert not lab.a.engine.paused


@needs_root
@pytest.mark.parametrize(("retries", "waits"), [(1, True), (3, False)])
async def test_a_due_check_that_must_not_fail_goes_first(
    lab: Lab, retries: int, waits: bool
) -> None:
    engine = lab.a.engine
    engine.run("1")
    due = await engine.inspect("1")
    due["Config"]["Healthcheck"] = {"Retries": retries}
    due["State"]["StartedAt"] = "2020-01-01T00:00:00Z"
    due["State"]["Health"] = {"Status": "healthy", "FailingStreak": 0, "Log": []}
    passed = copy.deepcopy(due)
    passed["State"]["Health"]["Log"].append({"ExitCode": 0})
    engine.inspect = AsyncMock(side_effect=[due, due, passed, passed])
    engine.running = AsyncMock()

    async def work() -> None:
        assert engine.inspect.await_count == (3 if waits else 1)

    await lab.a.steps.pauses.run_paused(["data"], 30, work)


@needs_root
async def test_containers_resume_when_a_backup_is_cancelled(lab: Lab) -> None:
    engine = lab.a.engine
    engine.run("1", "2", "3")
    async with asyncio.timeout(60), asyncio.TaskGroup() as group:
        pause = group.create_task(
            lab.a.steps.pauses.run_paused(["data"], 600, asyncio.Event().wait)
        )
        while not engine.paused:
            await asyncio.sleep(0.001)
        pause.cancel()
    assert not engine.paused


@needs_root
@pytest.mark.parametrize("change", ["none", "content", "removal", "mode", "mapping"])
async def test_all_writers_pause_unless_no_volume_has_changed(
    lab: Lab, change: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The second volume changes before each look at it, and after the look at the first one."""
    lab.add_volume("other", lab.a)
    lab.a.engine.run("1")
    lab.a.engine.run("2", volume="other")
    other = lab.a.data("other")
    for name in "abcde":
        (other / "empty" / name).mkdir(parents=True)
    update = mirror.Mirror.update

    def change_and_update(self: mirror.Mirror, *, is_quiet: bool) -> None:
        if other.parent in self.files.parents:
            empty = min((other / "empty").iterdir())
            if change == "content":
                (other / "file").write_text((other / "file").read_text() + "more")
            elif change == "removal":
                empty.rmdir()
            elif change == "mode":
                time.sleep(0.02)  # times of files are coarse
                empty.chmod(empty.stat().st_mode ^ 1)
        update(self, is_quiet=is_quiet)

    monkeypatch.setattr(mirror, "RECENT_NS", -(10**12))
    monkeypatch.setattr(mirror.Mirror, "update", change_and_update)
    with (other / "file").open("r+b") as file, mmap.mmap(file.fileno(), 0) as memory:
        if change != "mapping":
            memory.close()
        await lab.save("data", "other")
    assert lab.a.engine.pauses == ([] if change == "none" else ["1", "2"])
