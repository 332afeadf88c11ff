"""Backups on nodes go on when one volume runs empty, fails, or goes back in time."""

import os
import shutil

import pytest
from msgspec.structs import replace

from cluster.errors import DiskFull, FailedPrecondition, PauseTimeout
from cluster.features.backups.rules import plans
from cluster.features.backups.rules.groups import backup_sets, current_backups, last_backup_at
from cluster.features.backups.rules.restore_tests import due_restore_tests
from cluster.features.backups.rules.stack_runs import sets_at
from cluster.features.backups.steps import NoteRun, ReceivePages
from cluster.features.volumes.node.handlers import plain
from cluster.features.volumes.steps import Freeze
from cluster.locality.homes import forget_home, homes_of, set_home
from cluster.model.tasks.task_state import TaskState
from cluster.model.volumes.volume import NodeVolume, VolumeHome
from stack.engine_api.backup_policy import BackupPolicy
from tests.support.root_mark import needs_root
from tests.unit.cluster.features.backups.backup_days import HOUR_NS, days, size_bytes
from tools.support.builders import make_task
from tools.support.stored_backups import stored_names

__all__ = ["days", "size_bytes"]

pytestmark = [needs_root, pytest.mark.slow]
one_volume = pytest.mark.parametrize("names", [("data",)])


def empty(lab, name):
    for file in lab.a.data(name).iterdir():
        file.unlink()


def lasting(lab, name):
    return [one for one in current_backups(lab.store.view(), name) if not one.is_extra]


def write(lab, text):
    (lab.a.data() / text).write_text(text)


async def test_an_inbox_neither_piles_up_backups_nor_warns_again(lab, days):
    empty(lab, "logs")
    for hour in (0, 2, 4):
        (lab.a.data("logs") / "letter").write_text(str(hour))
        await days.run(0, hour, changes=False)
        assert not days.findings()
        empty(lab, "logs")
        write(lab, f"row{hour}")
        await days.run(0, hour + 1, changes=False)
        assert lab.newest() == lab.present()
        assert [one.is_empty for one in lasting(lab, "logs")] == [False, True]
        if hour == 0:
            [finding] = days.findings()
            assert (
                "--to-volume logs-old` (without --to-volume, that takes data back too)" in finding
            )
        else:
            assert not days.findings()


@one_volume
async def test_a_wiped_database_keeps_its_full_backup_whatever_follows(lab, days):
    full = await days.run(0, 0)
    for hour in range(1, 6):  # a program that starts again and again leaves a file, and removes it
        empty(lab, "data")
        await days.run(0, hour, changes=hour % 2 == 0)
        [finding] = days.findings()
        assert f"`stack backup restore data --id {full[:8]}" in finding
    await days.run(10, changes=False)
    assert not days.findings()
    assert lasting(lab, "data")[0].id == full


def fail_on(node, kind, error):
    def before(step):
        is_of_logs = "logs" in getattr(step, "volumes", [getattr(step, "volume", "")])
        if isinstance(step, kind) and is_of_logs:
            raise error

    node.before = before


def missing(lab):
    lab.store.put(replace(lab.store.view().node("a"), volumes=(NodeVolume(name="data"),)))


def without_directory(lab):
    shutil.rmtree(lab.a.data("logs"))


def unreadable(lab):
    fail_on(lab.a, Freeze, FailedPrecondition("Input/output error"))


def too_large(lab):
    for node in (lab.b, lab.c):
        fail_on(node, ReceivePages, DiskFull("the disk has no room"))


def too_slow(lab):
    (lab.a.data("logs") / "more").write_bytes(os.urandom(100_000))
    fail_on(lab.a, Freeze, PauseTimeout("the pause has reached its limit"))


def failing_dump(lab):
    [service] = lab.store.view().services
    template = service.spec.task_template
    data, logs = template.container.mounts
    labels = BackupPolicy(backups=1, dump=("dump",), restore=("restore",)).labels()
    logs = replace(logs, volume_options=replace(logs.volume_options, labels=labels))
    template = replace(template, container_spec=replace(template.container, mounts=(data, logs)))
    lab.store.put(replace(service, spec=replace(service.spec, task_template=template)))


@pytest.mark.parametrize(
    "fault", [missing, without_directory, unreadable, too_large, too_slow, failing_dump]
)
async def test_a_volume_that_fails_is_left_out_and_the_whole_run_stays(lab, days, fault):
    await days.run(0)
    whole = lab.present()
    (lab.a.data("logs") / "line").touch()
    fault(lab)
    write(lab, "newer")
    days.at += HOUR_NS
    assert (await lab.back_up()).startswith("logs was left out: ")
    older, newer = lasting(lab, "data")
    assert "newer" in stored_names(lab.stored("b", newer).directory)
    assert lab.newest() == whole

    lab.a.mark("down")
    plan = lab.plan()
    assert {part.taken_at for part in plan.parts} == {older.taken_at}
    assert f"`stack backup restore data --id {newer.id[:8]}" in " ".join(plan.notes)


async def test_a_volume_that_never_had_a_backup_does_not_prevent_a_restore(lab, days):
    unreadable(lab)
    assert await lab.back_up()
    lab.a.mark("down")
    plan = lab.plan()
    assert list(plan.targets) == ["data"]
    assert "There is no backup of volume logs" in " ".join(plan.notes)


async def test_the_schedule_goes_on_without_a_volume_whose_pause_times_out(lab, days):
    async def run_if_due(after_s):
        days.at += after_s * 10**9
        for due in plans.due_runs(lab.store.view(), {}, set(), days.at, 0):
            await lab.runs._run_due(due)
            await lab.report()
        return last_backup_at(lab.store.view(), "data") == days.at

    lab.ask(backups=1, every_s=60)
    too_slow(lab)
    assert await run_if_due(0)
    assert not await run_if_due(59)
    assert await run_if_due(1)
    pause = homes_of(lab.store.view())["logs"].backup_pause
    assert (pause.volumes, pause.timeouts) == (("logs",), 1)
    assert "data was last backed up without other volumes" in days.findings()[0]
    lab.a.before = lambda _: None
    assert await run_if_due(240)
    assert not days.findings()


async def test_a_volume_that_no_task_has_made_prevents_no_restore_or_test(lab, days):
    await lab.store.update(lambda tx: forget_home(tx, "logs", "a"))
    await lab.run_now()
    state = lab.store.view()
    assert sets_at(state, lab.names, days.at) == backup_sets(state, ["data"]) != []
    assert due_restore_tests(state, {}, days.at + 48 * HOUR_NS, 0) == ["data"]


async def test_a_new_volume_on_a_lost_node_and_a_starting_task_stop_no_schedule(lab, days):
    await lab.store.update(lambda tx: forget_home(tx, "data", "a"))
    await lab.run_now("logs")
    await lab.store.update(lambda tx: set_home(tx, "data", VolumeHome(node_id="c", node_name="c")))
    lab.c.mark("down")
    [service] = lab.store.view().services
    lab.store.put(make_task("t", service, node="a", state=TaskState.STARTING))
    assert not plans.is_due(lab.store.view(), lab.group, days.at + HOUR_NS)
    days.at += 2 * HOUR_NS
    assert plans.is_due(lab.store.view(), lab.group, days.at)
    assert "data was left out" in await lab.back_up()
    assert last_backup_at(lab.store.view(), "logs") == days.at


def snapshot_of(lab):
    """Return a function that puts the volume's disk back, with its directory's inode."""
    top = lab.a.data()
    files = {
        path: path.read_bytes()
        for path in [*top.iterdir(), *top.parent.iterdir()]
        if path.is_file()
    }

    def put_back():
        empty(lab, "data")
        for path, content in files.items():
            path.write_bytes(content)

    return put_back


@one_volume
@pytest.mark.parametrize("with_state", [False, True])
async def test_a_disk_that_goes_back_does_not_replace_the_newer_backup(lab, days, with_state):
    await days.run(0, 1)
    put_back = snapshot_of(lab)
    cluster = lab.store.view().cluster
    newer = await days.run(0, 2)
    put_back()
    if with_state:  # as on a sole manager
        lab.store.put(cluster)
    await days.run(0, 3)
    await days.run(60)
    await lab.runs.removals.expire(days.now())
    await lab.report()
    [finding] = days.findings()
    assert "volume data has gone back in time" in finding
    assert f"`stack backup restore data --id {newer[:8]}" in finding
    assert "`stack backup rm --stale data`" in finding
    await lab.runs.removals.remove("data", only_left=True)
    await lab.report()
    assert not days.findings()


@one_volume
async def test_clocks_failed_runs_and_a_run_without_a_stamp_raise_no_alarm(lab, days):
    def refuse(_):
        raise DiskFull("no room")

    await days.run(5)
    await days.run(0)
    for node in (lab.b, lab.c):
        node.before = refuse
    assert await lab.back_up()
    for node in (lab.b, lab.c):
        node.before = lambda _: None
    lab.a.steps.handle(plain(NoteRun, refuse))
    await days.run(6)
    lab.a.steps.handle(plain(NoteRun, lab.a.backups._note_run))
    await days.run(7)
    await days.run(8)
    assert not days.findings()
