"""A lasting mirror outlasts its process, is never trusted wrongly, and serves saves and moves."""

import asyncio
import io
import os
import shutil
import tarfile
from unittest.mock import AsyncMock

import pytest

from cluster.errors import DiskFull
from cluster.features.volumes.node import lasting_mirrors, mirror_entries, mirror_memory
from cluster.features.volumes.node import mirror as volume_mirror
from cluster.features.volumes.node import steps as node_steps
from cluster.features.volumes.node.files import in_thread
from cluster.features.volumes.node.steps import VolumeSteps
from stack.engine_api.volume_markers import LASTING_MIRROR, MIRROR_PREFIX
from tests.support.root_mark import needs_root
from tests.support.volume_trees import digest
from tests.unit.cluster.features.volumes.transfer_lab import lab

__all__ = ["lab"]


@pytest.fixture
def copied(monkeypatch):
    """The files that updates have read; they take even the latest times for final."""
    names = []
    copy = mirror_entries.Entries.copy

    def noted_copy(self, original, *, is_mapped):
        names.append(original.name)
        copy(self, original, is_mapped=is_mapped)

    monkeypatch.setattr(volume_mirror, "RECENT_NS", -(10**9))
    monkeypatch.setattr(mirror_entries.Entries, "copy", noted_copy)
    return names


async def back_up(steps, keep_s=600):
    async with steps.lasting.lent("data", keep_s, AsyncMock()) as mirror:
        await in_thread(mirror.update, is_quiet=False)
    return mirror


async def restarted(node):
    steps = VolumeSteps(node.engine)
    await steps.recover()
    return steps


def mirrors_of(node):
    return sorted(path.name for path in node.data().parent.glob(f"{MIRROR_PREFIX}*"))


@needs_root
async def test_after_a_restart_only_what_has_changed_is_read(lab, copied):
    await back_up(lab.a.steps)
    (lab.a.data() / "new").write_text("new")
    lab.a.data().with_name(f"{MIRROR_PREFIX}of-a-save").mkdir()
    copied.clear()
    mirror = await back_up(await restarted(lab.a))
    assert copied == [b"./new"]
    assert digest(mirror.files) == digest(lab.a.data())
    assert mirrors_of(lab.a) == [LASTING_MIRROR]


@needs_root
@pytest.mark.usefixtures("copied")
@pytest.mark.parametrize("fate", ["power cut", "death in an update", "half of the keys"])
async def test_after_a_crash_a_file_with_the_right_times_is_compared(lab, fate, monkeypatch):
    (lab.a.data() / "sound").write_text("sound")
    mirror = await back_up(lab.a.steps)
    if fate == "power cut":
        boot_id = lab.a.engine.root.with_name("boot_id")
        boot_id.write_text("another")
        monkeypatch.setattr(mirror_memory, "_BOOT_ID", boot_id)
    elif fate == "death in an update":
        await in_thread(mirror.update, is_quiet=False)
    else:
        os.truncate(mirror.directory / "keys", 50)
    lost = mirror.files / "file"
    before = lost.stat()
    lost.write_bytes(bytes(before.st_size))
    os.utime(lost, ns=(before.st_atime_ns, before.st_mtime_ns))
    sound = (mirror.files / "sound").stat()
    mirror = await back_up(await restarted(lab.a))
    assert digest(mirror.files) == digest(lab.a.data())
    assert (mirror.files / "sound").stat().st_ctime_ns == sound.st_ctime_ns


@needs_root
async def test_the_mirror_of_data_that_was_replaced_meanwhile_is_removed(lab):
    await back_up(lab.a.steps)
    former = lab.a.data().rename(lab.a.data().with_name("former"))
    shutil.copytree(former, lab.a.data())
    assert (await restarted(lab.a)).lasting.get("data") is None
    assert mirrors_of(lab.a) == []


@needs_root
@pytest.mark.parametrize("keep_s", [0, 600])
async def test_a_mirror_that_no_leader_asks_for_goes_in_its_time(lab, keep_s, monkeypatch):
    monkeypatch.setattr(lasting_mirrors, "AFTER_START_S", 0)
    monkeypatch.setattr(lasting_mirrors, "_EXPIRE_EVERY_S", 0.01)
    await back_up(lab.a.steps, keep_s)
    steps = await restarted(lab.a)
    assert steps.lasting.idle() == ["data"]
    async with asyncio.timeout(60), asyncio.TaskGroup() as tasks:
        expiring = tasks.create_task(steps.lasting.run())
        await asyncio.sleep(0.1)
        while not keep_s and mirrors_of(lab.a):
            await asyncio.sleep(0.01)
        expiring.cancel()
    assert bool(steps.lasting.get("data")) == bool(keep_s)


@needs_root
async def test_a_save_and_a_move_need_no_second_mirror(lab, copied, monkeypatch):
    await back_up(lab.a.steps)
    copied.clear()
    with monkeypatch.context() as crowded:
        crowded.setattr(node_steps, "room_at", lambda _: 1)
        with tarfile.open(fileobj=io.BytesIO(await lab.save())) as archive:
            assert archive.extractfile("./file").read() == (lab.a.data() / "file").read_bytes()
    assert copied == []

    (lab.a.data() / "file").write_text("the target lacks this file, so no patch may name it")
    (lab.a.data() / "old").write_text("old")
    wanted = digest(lab.a.data())
    seen = set()
    lab.a.before = lambda _: seen.update(mirrors_of(lab.a))
    assert not (await lab.move()).error
    assert digest(lab.b.data()) == wanted
    assert seen == {LASTING_MIRROR}
    assert "clean" not in lab.b.actions


@needs_root
async def test_a_slow_save_holds_up_no_backup(lab, monkeypatch):
    monkeypatch.setattr(lasting_mirrors, "PATIENCE_S", 0.01)
    lasting = lab.a.steps.lasting
    first = await back_up(lab.a.steps)
    saved = digest(first.files)
    async with lasting.borrowed("data", lab.a.data()) as borrowed:
        assert borrowed is first
        assert lasting.idle() == []
        (lab.a.data() / "file").write_text("later")
        second = await back_up(lab.a.steps)
        assert digest(first.files) == saved
    assert digest(second.files) == digest(lab.a.data())
    assert mirrors_of(lab.a) == [second.directory.name]
    assert (await restarted(lab.a)).lasting.get("data").files == second.files


@needs_root
async def test_without_room_for_a_second_mirror_a_backup_waits_for_a_save(lab, monkeypatch):
    monkeypatch.setattr(lasting_mirrors, "PATIENCE_S", 0.01)
    lasting = lab.a.steps.lasting
    first = await back_up(lab.a.steps)
    make_room = AsyncMock(side_effect=DiskFull("no room"))

    async def lend():
        async with lasting.lent("data", 600, make_room) as mirror:
            return mirror

    async with asyncio.TaskGroup() as tasks, lasting.borrowed("data", lab.a.data()):
        lending = tasks.create_task(lend())
        while make_room.await_count < 2 and not lending.done():
            await asyncio.sleep(0.01)
    assert await lending is first
