"""Off-site backups go on when one volume runs empty, fails or goes back; with the real restic."""

import asyncio
import shutil
from unittest.mock import Mock

import pytest

from cluster.features.backups.leader.offsite import OffsiteBackups
from cluster.features.backups.leader.offsite_fetches import OffsiteFetches
from cluster.features.backups.rules import offsite_jobs
from cluster.features.backups.rules.offsite import (
    after_restore,
    saved_of,
    the_offsite,
    write_offsite,
)
from cluster.locality.homes import forget_home
from cluster.model.volumes.offsite import Destination, Offsite
from tests.integration.restic_places import PASSWORD, restic_on_path
from tests.support.restic_keys import create_repository
from tests.support.root_mark import needs_root
from tests.unit.cluster.features.backups.backup_days import HOUR_NS, days, size_bytes
from tests.unit.cluster.features.backups.conftest import lab, names, no_wait_for_reports

__all__ = ["days", "lab", "names", "no_wait_for_reports", "restic_on_path", "size_bytes"]

pytestmark = needs_root


@pytest.fixture
async def save(lab, days, tmp_path):
    """Return a function that does what is due an hour later; only the last snapshot is kept."""
    there = Destination(url=str(tmp_path / "there"), password=PASSWORD)
    setting = Offsite(destination=there, key="key", line=1, keep={"last": 1})
    create_repository(tmp_path / "there/cluster", PASSWORD)
    for name in lab.names:
        repository = tmp_path / "there/volumes" / name
        create_repository(repository, PASSWORD, setting.for_node(name).password)
    await lab.store.update(lambda tx: write_offsite(tx, setting))
    lab.ask(offsite=True)
    saver = OffsiteBackups(lab.store, lab.requests, Mock(), lab.control, Mock(), Mock(), days)

    async def save():
        days.at += HOUR_NS
        [group] = offsite_jobs.due_groups(lab.store.view(), days.at)
        return await saver._attempt(offsite_jobs.Save((group,)))

    return save


async def hours_of(days, name):
    snapshots = await days.lab.repositories.snapshots(name)
    return [(snapshot.at - days.first) // HOUR_NS for snapshot in snapshots]


async def test_an_emptied_volume_keeps_its_last_full_snapshot(lab, days, save):
    assert not await save()
    (lab.a.data("logs") / "file").unlink()
    for _ in range(2):
        assert not await save()
    assert await hours_of(days, "data") == await hours_of(days, "logs") == [1, 3]
    assert "volume logs has shrunk from 131 kB to nothing" in " ".join(days.findings())


async def test_a_volume_that_fails_is_left_out_and_the_whole_run_stays(lab, days, save):
    assert not await save()
    shutil.rmtree(lab.a.data("data"))
    for _ in range(2):
        assert "data was left out" in await save()
    assert await hours_of(days, "logs") == [1, 3]
    assert "logs last went off-site without other volumes" in " ".join(days.findings())


async def test_a_volume_goes_on_beside_an_unmade_one_and_after_its_disk_went_back(lab, days, save):
    await lab.store.update(lambda tx: forget_home(tx, "logs", "a"))
    assert not await save()
    lab.a.data().with_name(".last-backup-run").unlink()  # as in a snapshot from before any run
    assert not await save()
    assert await hours_of(days, "data") == [1, 2]
    [finding] = [one for one in days.findings() if one.startswith("volume")]
    assert "volume data has gone back in time" in finding


@pytest.mark.parametrize("has_whole_run", [False, True])
async def test_a_restored_cluster_fetches_what_a_failing_volume_has_left(
    lab, days, save, has_whole_run
):
    if has_whole_run:
        assert not await save()
    shutil.rmtree(lab.a.data("logs"))
    assert await save()
    await lab.store.update(lambda tx: after_restore(tx, the_offsite(tx.state).destination))
    for node in (lab.a, lab.c):
        node.mark("down")
    term = asyncio.ensure_future(lab.volumes.run())
    await OffsiteFetches(lab.store, lab.volumes, lab.control).bring_back(lab.names)
    term.cancel()
    assert (lab.b.data() / "file").read_bytes() == (lab.a.data() / "file").read_bytes()
    saved = saved_of(lab.store.view(), "data")
    assert (saved.at, saved.newer_at) == (days.first + HOUR_NS, days.at)
    assert offsite_jobs.awaited(lab.store.view()) == ([] if has_whole_run else [("logs",)])
