"""Restore tests read all files of a backup, and start its service on a clone."""

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest

from tools.lab.cluster import HOSTS, MANAGER, WORKERS, Cluster, lean, wait_for
from tools.support.stored_backups import stored_backups, stored_file, stored_names

HOME, KEEPER = WORKERS
BACKED_UP = {"backups": 1, "every": "1h"}

START = """cd /var/lib/postgresql; PATH=$PATH:$(echo /usr/lib/postgresql/*/bin)
if test -d /live; then
  set -e; initdb -N --wal-segsize=1 --locale=C -U postgres data
  echo "create table a as select 'the-row'::text as b" | postgres --single -D data postgres
fi
exec start-postgres
""".replace("$", "$$")

# only the live service has /live; all else is what a restore test must have, and must not
CHECK = """cd /var/lib/postgresql; grep -q ready data/postmaster.pid || exit 1
grep -rq the-row data/base/5 && grep -q :1538 /proc/net/tcp || exit 1
test -d /live && exit
test "$(ls /sys/class/net | grep -v tunl0 | grep -v bonding)" = lo || exit 1
test -s /run/secrets/own && test ! -e /run/secrets/other && test ! -e /cache/live || exit 1
touch /var/lib/postgresql/from-the-test
""".replace("$", "$$")


@pytest.fixture
def cluster(cluster: Cluster) -> Iterator[Cluster]:
    """Leaves no backups."""
    yield cluster
    cluster.restore()
    for host in HOSTS:
        for name in cluster.lab.enter(
            host, "ls", backups_dir(cluster, host), check=False
        ).stdout.split():
            cluster.stack("backup", "rm", name, code=None)


def backups_dir(cluster: Cluster, host: int) -> str:
    return f"{cluster.lab.engine(host, 'GET', '/info')['DockerRootDir']}/stackyard-copies"


def deploy(cluster: Cluster, file: Mapping[str, Any]) -> None:
    """Run the services on `HOME`, with their backups on `KEEPER`."""
    for host in (MANAGER, KEEPER):
        cluster.stack("node", "update", "--availability", "pause", f"h{host}")
    path = cluster.compose_file(file)
    cluster.stack("deploy", "-c", path, "--resolve-image", "never", "--stable", "0", "tested")
    cluster.stack("node", "update", "--availability", "active", f"h{KEEPER}")


def listed(cluster: Cluster) -> Any:
    return cluster.api("GET", "/stackyard/volumes")


def verified(cluster: Cluster, name: str) -> str:
    return "".join(r.get("Proven", "") for r in cluster.rows("volume", "ls") if r["Name"] == name)


def verify(cluster: Cluster, name: str) -> str:
    done = cluster.stack("backup", "verify", name, code=None)
    assert ("verified: " in done.stdout + done.stderr) == (done.returncode == 0)
    return done.stdout + done.stderr


def test_a_database_is_verified_on_a_clone_and_a_damaged_file_turns_it_red(
    cluster: Cluster, tmp_path: Path
) -> None:
    cluster.load_images("guestbook")
    (tmp_path / "secret").write_text("only-for-the-test")
    check = {"test": ["CMD", "sh", "-c", CHECK], "interval": "3s", "retries": 20}
    db = {
        **lean(),
        "image": "stackyard/postgres:1",
        "environment": {"POSTGRES_PASSWORD": "test"},
        "command": ["sh", "-c", START],
        "secrets": ["own"],
        "volumes": ["data:/var/lib/postgresql", "cache:/cache", "/tmp:/live:ro"],
        "healthcheck": check,
    }
    file = {
        "services": {"db": db, "other": {**lean(), "secrets": ["other"]}},
        "volumes": {"data": {"x-stack": BACKED_UP}, "cache": {"x-stack": {"backups": 0}}},
        "secrets": {name: {"file": str(tmp_path / "secret")} for name in ("own", "other")},
    }
    deploy(cluster, file)
    [live] = cluster.wait_running("tested_db", 1)
    cluster.enter(live, "touch", "/cache/live")
    backups = cluster.lab.path_in(KEEPER, backups_dir(cluster, KEEPER)) / "tested_data"
    wait_for(
        "a backup",
        lambda: any(
            one["Kept"] for one in listed(cluster)["Copies"] if one["Name"] == "tested_data"
        ),
    )
    status = stored_file(stored_backups(backups)[0], "data/postmaster.pid").read_text()
    assert "ready" in status, "it has waited for the database"

    said = verify(cluster, "tested_data")
    assert "healthy on a clone" in said
    assert verified(cluster, "tested_data").endswith(" ago")
    names = (name for backup in stored_backups(backups) for name in stored_names(backup))
    assert not any(name.endswith("from-the-test") for name in names)
    assert cluster.container_ids("tested_db") == {live.id}
    assert not cluster.lab.engine(KEEPER, "GET", "/volumes")["Volumes"]

    for backup in stored_backups(backups):  # as a failing disk does it: the size stays
        with stored_file(backup, "data/postgresql.conf").open("r+b") as damaged:
            damaged.write(b"X")
    assert "is damaged: data/postgresql.conf" in verify(cluster, "tested_data")
    assert verified(cluster, "tested_data").startswith("FAILED ")
    doctor = cluster.stack("cluster", "doctor", code=1).stdout
    assert "tested_data: its restore test" in doctor
    assert cluster.metric("stackyard_volume_proof_failed", "tested_data") == [1]
    assert cluster.metric("stackyard_volume_last_proof_timestamp_seconds", "tested_data")[0] > 0
    assert cluster.metric("stackyard_volume_copy_max_age_seconds", "tested_data")[0] > 0
    wait_for(
        "a whole backup again", lambda: "verified: " in verify(cluster, "tested_data"), pause_s=3
    )
    assert "its restore test of" not in cluster.stack("cluster", "doctor", code=None).stdout
