"""Nodes keep recent and hourly backups of whole runs, as long as nothing else needs the room."""

import asyncio
import os
import random
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.features.backups.leader.pinned_runs import PinnedRuns
from cluster.features.backups.rules import extra_room, own_backups, pins
from cluster.features.backups.rules.groups import BackupSet, groups_of
from cluster.features.backups.rules.retention import expendable
from cluster.features.backups.rules.thinning import DAY_NS, HOUR_NS
from cluster.features.volumes.node.files import room_at
from cluster.model.volumes.volume import RestoreTest, VolumeBackup
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.support.root_mark import needs_root
from tests.support.volume_trees import MIB
from tests.unit.cluster.features.backups.backup_days import Days, days, size_bytes
from tests.unit.cluster.features.backups.backup_history import MINUTE_NS, History
from tests.unit.cluster.features.backups.backup_lab import NAMES, Lab
from tests.unit.cluster.features.backups.stack_lab import deploy_stack, texts, write_texts

__all__ = ["days", "size_bytes"]


def test_the_last_hour_is_dense_and_the_last_day_hourly() -> None:
    history = History()
    for _ in range(2):
        history.run(DAY_NS)
    for _ in range(2 * 48):
        history.run(30 * MINUTE_NS)
    for _ in range(23):
        history.run(5 * MINUTE_NS)
    minutes = [(history.now - one.taken_at) // MINUTE_NS for one in reversed(history.backups())]
    assert minutes[:8] == [0, 5, 10, 20, 30, 40, 50, 60]
    assert [age // 60 for age in minutes[8:]] == [*range(2, 25), 26, 73]
    assert sum(not one.is_extra for one in history.backups()) == 4


@pytest.mark.parametrize(
    ("settings", "every_ns", "count"),
    [({"keep_days": 0}, MINUTE_NS, 1), ({"keep_days": 2}, DAY_NS, 3)],
    ids=["no history", "rare runs"],
)
def test_where_no_extra_backup_is_kept(settings: dict, every_ns: int, count: int) -> None:
    history = History(**settings)
    for _ in range(10):
        history.run(every_ns)
    assert len(history.backups()) == count


@pytest.mark.parametrize("seed", range(2))
def test_each_hour_keeps_a_whole_run_and_the_regular_backups_do_not_change(seed: int) -> None:
    rng = random.Random(seed)
    history = History()
    plain = History(has_room=False)
    whole = {}
    for _ in range(110):
        changed = [name for name in NAMES if rng.random() < 0.3]
        failed = ["logs"] if rng.random() < 0.2 else []
        for one in (history, plain):
            one.run(17 * MINUTE_NS, changed, failed)
        if not failed:
            whole[history.now // HOUR_NS] = history.now
        for name in NAMES:
            assert [one for one in history.backups(name) if not one.is_extra] == plain.backups(name)
    for hour, at in whole.items():
        if at > history.now - DAY_NS:
            later = range(at, (hour + 1) * HOUR_NS, 17 * MINUTE_NS)
            assert any(is_whole(history, moment) for moment in later)
    for backup in history.backups():
        if any(at > history.now - DAY_NS and backup.shows(at) for at in whole.values()):
            named = own_backups._moment_of(
                history.state, "shop", groups_of(history.state), backup.id
            )
            assert backup.shows(named)
            assert is_whole(history, named)


def is_whole(history: History, at: int) -> bool:
    return all(any(one.shows(at) for one in history.backups(name)) for name in NAMES)


def test_the_rest_of_a_stack_keeps_the_run_that_one_volume_has_verified() -> None:
    history = History()
    at = history.run(MINUTE_NS).taken_at
    history.set_home(restore_test=RestoreTest(worked_at=at, taken_at=at))
    for _ in range(10):
        history.run(5 * HOUR_NS)
    assert is_whole(history, at)


def records(stack: str, count: int) -> list[VolumeBackup]:
    extra = VolumeBackup(volume=stack, id="", labels={NAMESPACE_LABEL: stack}, is_extra=True)
    return [replace(extra, id=f"{stack}{at}", taken_at=at) for at in range(count)]


def test_the_longest_history_gives_way_first_and_no_last_backup_does(monkeypatch) -> None:
    backups = [*records("a", 2), *records("b", 4)]
    assert [one.id for [one] in extra_room.giving_way(backups)] == ["b0", "b1", "a0", "b2"]
    assert len(extra_room.too_many(records("a", extra_room.MAX_OF_VOLUME + 2))) == 2
    monkeypatch.setattr(extra_room, "MAX_EXTRAS_ON_NODE", 3)
    assert [one.id for one in extra_room.too_many(backups)] == ["b0"]


def test_the_extra_backups_of_other_stacks_go_before_a_daily_one() -> None:
    history = History()
    daily = history.run(DAY_NS)
    history.run(DAY_NS)
    history.report(records("other", 2))
    first, second = expendable(history.state, groups_of(history.state)[0], history.state.node("b"))
    assert first == records("other", 1)
    assert daily in second


@pytest.fixture
def disk(lab: Lab) -> Iterator[Path]:
    """A small disk for the backups on b."""
    top = lab.b.engine.root.parent / "stackyard-copies"
    top.mkdir()
    options = "size=272m,nr_inodes=400"
    subprocess.run(["mount", "-t", "tmpfs", "-o", options, "tmpfs", top], check=True)
    yield top
    subprocess.run(["umount", "--lazy", top], check=True)


@needs_root
@pytest.mark.slow
@pytest.mark.parametrize("names", [NAMES[:1]])
async def test_extra_backups_give_way_to_a_restore_and_to_growing_data(
    lab: Lab, days: Days, disk: Path, tmp_path: Path
) -> None:
    async def hours() -> list[int]:
        await lab.report()
        return [hour for _, _, hour in days.kept()]

    async def after_watching() -> list[int]:
        watch = asyncio.ensure_future(space.run(tmp_path / "images"))
        async with asyncio.timeout(60):
            while space._spare.pressure(disk) or space._giving_way._turn.locked():
                await asyncio.sleep(0.05)
        watch.cancel()
        return await hours()

    for hour in range(6):
        (lab.a.data() / "file").write_bytes(os.urandom(MIB))
        await days.run(0, hour)
    assert list(days.kept().values()) == [*["recent"] * 5, "newest"]
    space = lab.b.backups.free_space
    removals = lab.runs.removals
    node = lab.store.view().node("b")
    assert await removals.extra_bytes(node, but=node.backups[:1]) // MIB == 4
    await removals.make_room(node, room_at(disk) + 6 * MIB)
    assert len(await hours()) == 6, "what cannot fit costs nothing"

    source = BackupSet(node, node.backups[0].taken_at, node.backups[:1])
    removals.being_read.append(source)
    await removals.protect(source)
    await removals.make_room(node, room_at(disk) + 1)
    assert await hours() == [0, 2, 3, 4, 5]

    (disk / "grown").write_bytes(bytes(11 * MIB))
    assert await after_watching() == [0, 3, 4, 5]
    for number in range(os.statvfs(disk).f_favail - 99):
        (disk / f"small{number}").touch()
    assert await after_watching() == [0, 4, 5]
    assert days.findings() == []


@needs_root
@pytest.mark.slow
async def test_a_manual_backup_keeps_its_whole_run(lab: Lab, days: Days, monkeypatch) -> None:
    async def run_manual() -> None:
        pinned = PinnedRuns(lab.store, lab.runs, days, lab.new_id)
        await lab.reporting(pinned.run_manual(["data"], None, lab.said.append))

    deploy_stack(lab, keep_days=0)
    write_texts(lab, "asked for")
    await run_manual()
    wanted = own_backups.WantedBackup(lab.backups()[0][1].id)
    write_texts(lab, "later")
    await days.run(1)
    async with lab.runs.suspended(["logs"], lab.said.append):
        await run_manual()
    assert "lacks logs: `stack backup run data logs`" in lab.said[-2]
    await lab.restore(own_backups.plan_stack(lab.store.view(), "shop", wanted, days.now()))
    assert texts(lab) == ["asked for"] * 2
    monkeypatch.setattr(pins, "MOST_MANUAL_BACKUPS", 1)
    pins.check_manual_pin(lab.store.view(), "logs")
