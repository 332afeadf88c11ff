"""Volumes get backups on other nodes; `scripts/soak backups` has more faults."""

import hashlib
import random
import shutil
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import msgspec
import pytest

from cluster.features.backups.rules.retention import DAY_NS
from cluster.runtime.clock import SystemClock
from tools.lab.cluster import MANAGER, WORKERS, Cluster, lean, wait_for
from tools.soak.backups import VOLUMES, BackupSoak
from tools.support.stored_backups import stored_backups, stored_names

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
    assert f"backed up {', '.join(VOLUMES)} on h{soak.target}" in said.stdout + said.stderr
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
    assert f"volume {VOLUMES[0]} has shrunk from 9 MB to " in said.stdout + said.stderr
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


@pytest.mark.variant(of="test_a_restore_has_each_write_up_to_one_moment")
def test_a_large_file_is_stored_by_its_changes_and_every_reader_gets_it_whole(
    cluster: Cluster, soak: BackupSoak
) -> None:
    def rewrite(offset: int) -> None:
        rows[offset : offset + 7] = b"changed"
        with (data / "rows").open("r+b") as file:
            file.seek(offset)
            file.write(b"changed")
        (data / "sum").write_text(f"{hashlib.sha256(rows).hexdigest()}  /rows/rows\n")

    db = {**lean(), "volumes": ["rows:/rows"]}
    check = "[ ! -e /rows/sum ] || sha256sum -c /rows/sum"
    db["healthcheck"] = {"test": ["CMD-SHELL", check], "interval": "2s", "retries": 30}
    cluster.stack("node", "update", "--availability", "pause", f"h{MANAGER}")
    deploy(cluster, {"db": db}, {"rows": {"x-stack": {"backups": 1, "every": "744h"}}})
    [task] = cluster.wait_running("kept_db", 1)
    [soak.target] = set(WORKERS) - {task.host}
    data = soak.docker_dir(task.host) / "volumes/kept_rows/_data"
    rows = bytearray(random.Random(1).randbytes(20_000_000))
    (data / "rows").write_bytes(rows)
    wait_for("the volume to be reported", lambda: cluster.rows("volume", "ls"))
    for offset in (0, 10_000_000, 19_000_000):
        rewrite(offset)
        cluster.stack("backup", "run", "kept_rows")
    kept = [directory for backup, directory in soak.records() if backup.is_blockwise]
    assert len(kept) == 3
    sizes = {one.stat().st_ino: one.stat().st_blocks * 512 for one in kept[0].parent.rglob("*")}
    assert sum(sizes.values()) < 21_000_000

    verified = cluster.stack("backup", "verify", "kept_rows")
    assert "healthy on a clone" in verified.stdout + verified.stderr
    cluster.stack(
        "backup", "restore", "kept_rows", "--to-volume", "other", "--node", f"h{task.host}"
    )
    assert (soak.docker_dir(task.host) / "volumes/other/_data/rows").read_bytes() == rows
    cluster.stack("volume", "rm", "--yes", "other")
    cluster.remove_services()
    cluster.stack("backup", "rm", "--yes", "kept_rows")


def deploy(cluster: Cluster, services: dict[str, Any], volumes: dict[str, Any]) -> None:
    file = cluster.compose_file({"services": services, "volumes": volumes})
    cluster.stack("deploy", "-c", file, "--stable", "0", "--resolve-image", "never", "kept")


def backed_up(soak: BackupSoak, host: int, volume: str) -> set[str]:
    """The names of the files in all backups of a volume on a host's disk."""
    backups = stored_backups(soak.docker_dir(host) / "stackyard-copies" / volume)
    return {name for backup in backups for name in stored_names(backup)}


def test_the_highest_slots_are_scaled_away_and_keep_their_volumes_and_backups(
    cluster: Cluster, soak: BackupSoak
) -> None:
    def services_of() -> dict[str, list[str]]:
        listed = cluster.api("GET", "/stackyard/volumes")["Volumes"]
        return {one["Name"]: one["Services"] for one in listed}

    def scale(replicas: int) -> list[tuple[int, str]]:
        cluster.stack("service", "scale", f"kept_db={replicas}")
        for container in cluster.wait_running("kept_db", replicas):
            cluster.enter(container, "touch", f"/shard/one-of-{replicas}")
        return sorted((one.slot, one.node) for one in cluster.running_tasks("kept_db"))

    keys = {"backups": 1, "every": "744h", "verify": False}
    volumes = {
        "shard": {"name": "shard-{{.Task.Slot}}", "x-stack": keys},
        "cache": {"name": "cache-{{.Task.Slot}}", "x-stack": {"scratch": True}},
    }
    db = {**lean(replicas=2), "volumes": ["shard:/shard", "cache:/cache"]}
    for node in ("h1", "h3"):
        cluster.stack("node", "update", "--availability", "pause", node)
    deploy(cluster, {"db": db}, volumes)
    cluster.stack("node", "update", "--availability", "active", "h3")
    assert scale(3) == [(1, "h2"), (2, "h2"), (3, "h3")]
    wait_for("the volumes to be reported", lambda: len(services_of()) == 6)
    cluster.stack("backup", "run", "--keep", "0", "shard-3")

    assert scale(2) == [(1, "h2"), (2, "h2")], "spreading would keep the slots 1 and 3"
    cluster.stack("backup", "run", "shard-2")
    assert "one-of-2" in backed_up(soak, 3, "shard-2")
    doctor = cluster.stack("cluster", "doctor", code=None).stdout
    assert "a stale backup of volume shard-3 is kept" in doctor
    assert "backup rm" not in doctor

    scale(1)
    wait_for("the containers to go", lambda: len(cluster.containers(all_states=True)) == 1)
    cluster.stack("volume", "rm", "--yes", "shard-2", "cache-2")
    left = {f"{name}-{slot}": ["kept_db"] for name in volumes for slot in (1, 3)}
    wait_for("the slot after the gap to keep its service", lambda: services_of() == left)
    assert "nothing to remove" in cluster.stack("volume", "prune", "--yes").stdout
    assert "one-of-3" in backed_up(soak, 2, "shard-3")
    cluster.remove_services()
    cluster.stack("backup", "rm", "--yes", "shard-1", "shard-2", "shard-3")


def test_backups_go_only_where_every_service_of_the_volume_may_run(
    cluster: Cluster, soak: BackupSoak
) -> None:
    trusted = {"constraints": ["node.labels.trusted==yes"]}
    services = {
        "app": {**lean(), "volumes": ["rows:/rows:ro"]},  # the first by name
        "db": {**lean(placement=trusted), "volumes": ["rows:/rows"]},
    }
    cluster.stack("node", "update", "--label-add", "trusted=yes", "h2")
    deploy(cluster, services, {"rows": {"x-stack": {"backups": 1, "verify": False}}})
    [database] = cluster.wait_running("kept_db", 1)
    cluster.enter(database, "touch", "/rows/confidential")
    wait_for("the volume to be reported", lambda: cluster.rows("volume", "ls"))
    assert "does not survive the loss of h2" in cluster.stack("backup", "run", "kept_rows").stdout
    cluster.stack("node", "update", "--label-add", "trusted=yes", "h3")
    cluster.stack("backup", "run", "kept_rows")
    assert [backed_up(soak, host, "kept_rows") for host in (MANAGER, 3)] == [
        set(),
        {"confidential"},
    ]
    cluster.remove_services()
    cluster.stack("backup", "rm", "--yes", "kept_rows")


@pytest.mark.variant(of="test_hanging_dumps_of_a_token_stop_no_other_backup")
def test_hanging_commands_delay_no_other_stack_and_end_with_a_deployment(
    cluster: Cluster, soak: BackupSoak
) -> None:
    def deploy_with(stack: str, dump: str = "date", restore: str = "cat") -> None:
        keys = {"backups": 1, "dump": dump.split(), "restore": restore.split()}
        db = {**lean(), "volumes": ["rows:/rows"]}
        db["healthcheck"] = {"test": ["CMD", "true"], "interval": "2s"}
        file = cluster.compose_file(
            {"services": {"db": db}, "volumes": {"rows": {"x-stack": keys}}}
        )
        cluster.stack("deploy", "-c", file, "--stable", "0", "--resolve-image", "never", stack)

    def begin(action: str) -> Callable[[], str]:
        job = cluster.api("POST", f"/stackyard/volumes/slow_rows/{action}")["ID"]
        return lambda: str(cluster.api("GET", f"/stackyard/volume-jobs/{job}"))

    def processes() -> str:
        return cluster.stack("exec", "-T", "slow_db", "ps", "-o", "args").stdout

    deploy_with("slow", restore="sleep 99999")
    deploy_with("kept")
    wait_for("the volumes to be reported", lambda: len(cluster.rows("volume", "ls")) == 2)
    cluster.stack("backup", "run", "slow_rows")
    hanging, waiting = begin("prove"), begin("prove")
    deploy_with("slow", dump="sleep 99999", restore="sleep 99999")
    dumping = begin("backup")
    cluster.stack("backup", "run", "kept_rows")
    cluster.stack("backup", "verify", "kept_rows")
    assert "waits for slow_rows, as stack slow is limited to 1 restore test" in waiting()

    wait_for("the dump to begin", lambda: "sleep 99999" in processes())
    containers = cluster.container_ids("slow_db")
    deploy_with("slow", dump="sleep 88888")
    wait_for("both to end", lambda: all("have changed" in job() for job in (hanging, dumping)))
    wait_for("the dump to be killed", lambda: "sleep 99999" not in processes())
    assert cluster.container_ids("slow_db") <= containers, "only the restore test has ended"
    begin("backup")
    wait_for("the next test", lambda: "verified" in waiting())
    doctor = partial(cluster.stack, "cluster", "doctor", "--json", code=None)
    wait_for("the advice", lambda: "the dump of slow_rows still runs" in doctor().stdout)
    wait_for("the test containers to go", lambda: len(cluster.containers()) == 2)
    cluster.remove_services()
    cluster.stack("backup", "rm", "--yes", "slow_rows", "kept_rows")
