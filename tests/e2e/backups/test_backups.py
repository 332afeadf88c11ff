"""Volumes get backups on other nodes; `scripts/soak backups` has more faults."""

import random
import shutil
from collections.abc import Iterator

import msgspec
import pytest

from cluster.features.backups.rules.retention import DAY_NS
from cluster.runtime.clock import SystemClock
from tools.lab.cluster import MANAGER, WORKERS, Cluster, wait_for
from tools.soak.backups import VOLUMES, BackupSoak

pytestmark = pytest.mark.timeout(900)  # many backup runs


@pytest.fixture
def soak(cluster: Cluster) -> Iterator[BackupSoak]:
    soak = BackupSoak(cluster)
    yield soak
    cluster.restore()
    for host in WORKERS:
        shutil.rmtree(soak.docker_dir(host) / "stackyard-copies", ignore_errors=True)


def test_backups_begin_with_a_deployment_survive_kills_and_stay_until_they_are_removed(
    cluster: Cluster, soak: BackupSoak
) -> None:
    soak.deploy()
    containers, began_s = cluster.container_ids("kept_app"), SystemClock().now() / 1e9 - 1
    soak.deploy(backups=2, every="10s")  # only one other node is active
    soak.wait_for_a_backup()
    soak.check()
    assert cluster.metric("stackyard_volume_copies_missing", VOLUMES[0]) == [1]
    [taken_s] = cluster.metric("stackyard_volume_copy_timestamp_seconds", VOLUMES[0])
    assert began_s < taken_s <= SystemClock().now() / 1e9
    soak.deploy(backups=1, every="1h")
    before = soak.check()
    asked_at = SystemClock().now()
    said = cluster.stack("backup", "run", "--keep", "0", VOLUMES[0])
    assert f"on h{soak.target}" in said.stdout + said.stderr
    assert {one.volume for one, _ in soak.records() if one.taken_at > asked_at} == set(VOLUMES)
    assert soak.check() > before
    assert {one.volume for one, _ in soak.records() if one.is_extra} == set(VOLUMES)
    soak.deploy(backups=1, every="10s")
    assert cluster.metric("stackyard_volume_copies_missing", VOLUMES[0]) == [0]
    assert cluster.container_ids("kept_app") == containers, "neither the key nor a pause ends it"
    assert not any(backup.is_relayed for backup, _ in soak.records())
    [row] = [one for one in cluster.rows("volume", "ls") if one["Name"] == VOLUMES[0]]
    assert row["Copies"].startswith(f"h{soak.target}: ")
    assert " ago, " in row["Copies"]
    assert cluster.stack("backup", "rate", "100").stdout == "100 MB/s\n"
    assert soak.lab.engine(soak.target, "GET", "/volumes")["Volumes"] in (None, [])

    for fault in ("stackd of target", "stackd of leader"):
        soak.suffer(fault, random.Random(1))

    cluster.stack("volume", "move", VOLUMES[0], f"h{soak.target}")
    soak.source, soak.target = soak.target, soak.source
    soak.wait_for_a_backup()
    soak.check()
    lines = (soak.lab.host(MANAGER).directory / "stackd.log").read_text().splitlines()
    # a health check that starts with the pause would keep Docker 20.10 from ending it
    assert not [one for one in lines if "kept_" in one and "has reached its limit" in one]

    soak.deploy(backups=0)
    volumes = soak.docker_dir(soak.source) / "volumes"
    wait_for("the mirrors to go", lambda: not list(volumes.glob("kept_*/.stackyard-mirror-*")))
    cluster.stack("volume", "prune", "--yes")
    soak.check()
    assert all(not c["IsRenewed"] for one in soak.listed().values() for c in one["Kept"])
    cluster.stack("backup", "rm", "--stale", "--yes", *VOLUMES)
    wait_for("the backups to go", lambda: not soak.listed())
    assert not soak.records()


def test_a_ruined_volume_goes_back_to_yesterday(cluster: Cluster, soak: BackupSoak) -> None:
    def ids(reason: str) -> list[str]:
        rows = cluster.rows("backup", "ls", VOLUMES[0])
        return [one["ID"] for one in rows if reason in one["KeptAs"]]

    soak.program = "trap exit TERM; while :; do sleep 1 & wait; done"
    soak.deploy()
    data = soak.docker_dir(soak.source) / "volumes" / VOLUMES[0] / "_data"
    rows = random.Random(1).randbytes(9_000_000)
    (data / "rows").write_bytes(rows)
    soak.deploy(backups=1, every="744h", keep_days=2, verify=False)
    cluster.stack("backup", "run", VOLUMES[0])
    for backup, directory in soak.records():  # a day passes
        times = {name: getattr(backup, name) - DAY_NS for name in ("taken_at", "same_since")}
        aged = msgspec.structs.replace(backup, **times)
        (directory / "copy.json").write_bytes(msgspec.json.encode(aged))
    soak.lab.engine(soak.target, "POST", "/volumes/create", {"Name": "reported"})
    wait_for("the report", lambda: "1 day ago" in cluster.stack("backup", "ls").stdout)
    soak.lab.engine(soak.target, "DELETE", "/volumes/reported")

    (data / "rows").write_text("bad")
    said = cluster.stack("backup", "run", VOLUMES[0])
    assert "shrunk from 9 MB" in said.stdout + said.stderr
    [yesterday] = ids("daily, fallback")
    assert f"--id {yesterday} " in cluster.stack("backup", "ls").stderr
    [ruined], containers = ids("newest"), cluster.container_ids("kept_app")

    (data / "rows").write_text("in no backup")
    said = cluster.stack("backup", "restore", "--yes", VOLUMES[0], "--id", yesterday)
    undo = said.stdout.partition(" --undo ")[2].partition("`")[0]
    assert (data / "rows").read_bytes() == rows
    assert [task.host for task in cluster.wait_running("kept_app", 1)] == [soak.source]
    assert cluster.container_ids("kept_app") != containers
    cluster.stack("backup", "run", VOLUMES[0])
    assert yesterday in ids("fallback")
    cluster.stack("backup", "rm", "--yes", VOLUMES[0], "--id", ruined)
    wait_for("the backup to go", lambda: ruined not in ids(""))
    assert yesterday in ids("")
    cluster.stack("backup", "restore", "--yes", "--undo", undo, "--no-backup")
    assert (data / "rows").read_text() == "in no backup"
