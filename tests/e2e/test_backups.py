"""Volumes get backups on other nodes; `scripts/soak backups` has more faults."""

from __future__ import annotations

import random
import shutil
from collections.abc import Iterator

import pytest

from cluster.clock import SystemClock
from tools.lab.cluster import MANAGER, WORKERS, Cluster, wait_for
from tools.soak.backups import VOLUMES, CopyTrial

pytestmark = pytest.mark.timeout(900)  # many backup runs


@pytest.fixture
def trial(cluster: Cluster) -> Iterator[CopyTrial]:
    trial = CopyTrial(cluster)
    yield trial
    cluster.restore()
    for host in WORKERS:
        shutil.rmtree(trial.docker_dir(host) / "stackyard-copies", ignore_errors=True)


def test_backups_begin_with_a_deployment_survive_kills_and_stay_until_they_are_removed(
    cluster: Cluster, trial: CopyTrial
) -> None:
    trial.deploy()
    containers, began_s = cluster.container_ids("kept_app"), SystemClock().now() / 1e9 - 1
    trial.deploy(backups=2, every="10s")  # only one other node is active
    trial.wait_for_a_copy()
    trial.check()
    assert cluster.metric("stackyard_volume_copies_missing", VOLUMES[0]) == [1]
    [taken_s] = cluster.metric("stackyard_volume_copy_timestamp_seconds", VOLUMES[0])
    assert began_s < taken_s <= SystemClock().now() / 1e9
    trial.deploy(copies=1, every="1h")  # the older spelling
    before = trial.check()
    asked_at = SystemClock().now()
    said = cluster.stack("backup", "run", VOLUMES[0])
    assert f"backed up {', '.join(VOLUMES)} on h{trial.target}" in said.stdout + said.stderr
    assert {one.volume for one, _ in trial.records() if one.taken_at > asked_at} == set(VOLUMES)
    assert trial.check() > before
    trial.deploy(backups=1, every="10s")
    assert cluster.metric("stackyard_volume_copies_missing", VOLUMES[0]) == [0]
    assert cluster.container_ids("kept_app") == containers, "neither the key nor a pause ends it"
    assert not any(backup.is_relayed for backup, _ in trial.records())
    [row] = [one for one in cluster.rows("volume", "ls") if one["Name"] == VOLUMES[0]]
    assert row["Copies"].startswith(f"h{trial.target}: ")
    assert " ago, " in row["Copies"]
    assert cluster.stack("backup", "rate", "100").stdout == "100 MB/s\n"
    assert trial.lab.engine(trial.target, "GET", "/volumes")["Volumes"] in (None, [])

    for fault in ("stackd of target", "stackd of leader"):
        trial.suffer(fault, random.Random(1))

    cluster.stack("volume", "move", VOLUMES[0], f"h{trial.target}")
    trial.source, trial.target = trial.target, trial.source
    trial.wait_for_a_copy()
    trial.check()
    lines = (trial.lab.host(MANAGER).directory / "stackd.log").read_text().splitlines()
    # a health check that starts with the pause would keep Docker 20.10 from ending it
    assert not [one for one in lines if "kept_" in one and "has reached its limit" in one]

    trial.deploy()
    volumes = trial.docker_dir(trial.source) / "volumes"
    wait_for("the mirrors to go", lambda: not list(volumes.glob("kept_*/.stackyard-mirror-*")))
    cluster.stack("volume", "prune", "--yes")
    trial.check()
    assert all(not c["IsRenewed"] for one in trial.listed().values() for c in one["Kept"])
    cluster.stack("backup", "rm", "--stale", "--yes", *VOLUMES)
    wait_for("the backups to go", lambda: not trial.listed())
    assert not trial.records()
