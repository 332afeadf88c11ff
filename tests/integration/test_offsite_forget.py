"""Snapshots are deleted for a user and by their schedule, with the real restic."""

import asyncio
import json
import os
import random
from collections.abc import AsyncIterator
from pathlib import Path
from unittest.mock import Mock

import pytest

from cluster.features.backups.leader.control import BackupControl
from cluster.features.backups.leader.offsite import OffsiteBackups
from cluster.features.backups.leader.repositories import Repositories
from cluster.features.backups.node.restic import Restic
from cluster.features.backups.rules.offsite import the_offsite, write_offsite
from cluster.features.backups.rules.thinning import thin_out
from cluster.features.volumes.leader.control import VolumeControl
from cluster.model.volumes.offsite import Destination, Offsite, Saved
from cluster.runtime.clock import SystemClock
from stack.cli.main import run
from tests.compat.memory_node import MemoryNode, counting_ids
from tests.integration.restic_places import PASSWORD, restic_on_path, snapshot
from tests.support.manual_clock import ManualClock
from tests.support.restic_keys import create_repository
from tests.unit.cluster.api.api_client import HeaderClient, cluster_client

__all__ = ["restic_on_path"]

SIZE_BYTES = 100_000


@pytest.fixture
async def leader(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[MemoryNode]:
    """A manager in memory that runs jobs, and makes no backups by itself."""
    node = MemoryNode()
    async with cluster_client(HeaderClient, node, ManualClock(), tmp_path):
        clock = SystemClock()
        volumes = VolumeControl(node.store(), Mock(), clock, counting_ids())
        directories = Mock(tasks=tmp_path / "state")
        control = Mock(repositories=Repositories(node.store(), Mock(), directories))
        saver = OffsiteBackups(node.store(), Mock(), volumes, control, Mock(), directories, clock)
        parts = {VolumeControl: volumes, OffsiteBackups: saver, BackupControl: control}
        monkeypatch.setattr(node, "leading_part", parts.get)
        monkeypatch.setattr(node, "part", parts.get)
        term = asyncio.ensure_future(volumes.run())
        yield node
        term.cancel()


async def test_snapshots_are_deleted_with_their_data(
    leader: MemoryNode, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async def stack(line: str, code: int = 0) -> str:
        words = ["-H", f"unix://{tmp_path}/stackd.sock", "backup", "offsite", *line.split()]
        found = await asyncio.to_thread(run, words)
        said = "".join(capsys.readouterr())
        assert found == code, said
        return said

    there = Destination(url=str(tmp_path / "there"), password=PASSWORD)
    for below in ("cluster", "volumes/gone"):
        create_repository(tmp_path / "there" / below, PASSWORD)
    restic = Restic(there.repository("gone"), tmp_path / "state")
    (data := tmp_path / "data").mkdir()
    for second in range(2):
        (data / "file").write_bytes(os.urandom(SIZE_BYTES))
        await restic.save(data, snapshot(second))
    older, newer = await restic.snapshots()
    saved = {"gone": Saved(at=newer.at)}
    setting = Offsite(destination=there, key="key", line=newer.line, keep={}, saved=saved)
    await leader.store().update(lambda tx: write_offsite(tx, setting))

    for wrong in ("gone", "--all", "gone --all --snapshot 1f", "gone --snapshot ,"):
        await stack(f"delete -y {wrong}", code=2)
    await stack("pause")
    assert "paused" in await stack("delete -y gone --all", code=1)
    await stack("resume")
    assert "has 0 snapshots" in await stack(
        f"delete -y gone --snapshot {older.id} --snapshot x", code=1
    )

    assert "deleted 1 of 2" in await stack(f"delete -y gone --snapshot {newer.id[:8]}")
    assert the_offsite(leader.store().view()).saved["gone"].at == older.at
    assert "deleted 1 of 1" in await stack("delete -y gone --all")
    assert the_offsite(leader.store().view()).saved["gone"].at == 0
    files = (one for one in (tmp_path / "there").rglob("*") if one.is_file())
    assert sum(one.stat().st_size for one in files) < SIZE_BYTES


async def test_the_schedule_keeps_what_the_rules_of_restic_keep(tmp_path: Path) -> None:
    create_repository(tmp_path / "there", PASSWORD)
    restic = Restic(Destination(url=str(tmp_path / "there"), password=PASSWORD), tmp_path / "state")
    (data := tmp_path / "data").mkdir()
    rng = random.Random(1)
    for power in range(14):  # from ten minutes to years
        await restic.save(data, snapshot(-int(600 * 2.5**power * rng.uniform(1, 1.5))))
    times = {one.id: one.at for one in await restic.snapshots()}
    for rule in ("last", "hourly", "daily", "weekly", "monthly", "yearly"):
        said = await restic._run("forget", "--dry-run", "--json", f"--keep-{rule}=3")
        theirs = [times[one["id"]] for one in json.loads(said)[0]["keep"]]
        assert thin_out(dict.fromkeys(times.values(), 1), {rule: 3}) == {rule: theirs}
