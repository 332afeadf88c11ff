"""The recipes of docs/reference/databases.md bring back all rows of real databases, or fail."""

import re
import subprocess
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from tests.e2e.databases.database_recipes import PASSWORD, recipe
from tools.lab.cluster import MANAGER, WORKERS, Cluster, lean, wait_for
from tools.lab.engine import image_archive

pytestmark = pytest.mark.timeout(900)

HOME, KEEPER = WORKERS
TABLE = "create table items (id int primary key); insert into items values (1);"
ROWS = f"insert into items values {', '.join(f'({n})' for n in range(2, 1001))};"
COUNT = "select count(*) from items;"


class Database(NamedTuple):
    """How the test uses a database; `damage` is a script that ruins it."""

    image: str
    client: str
    damage: str
    init: str = ""
    rows: str = ROWS
    count: str = COUNT


# The temporary servers stay for some seconds, in which a restore must not begin.
DATABASES = {
    "PostgreSQL": Database(
        "postgres",
        "/usr/lib/postgresql/*/bin/psql -v ON_ERROR_STOP=1 -qAt -U app",
        "file=$(echo \"checkpoint; select pg_relation_filepath('items')\" | client);"
        " rm /var/lib/postgresql/data/$file",
        init=f"create role reader; {TABLE} grant select on items to reader; select pg_sleep(4);",
    ),
    "MariaDB": Database(
        "mariadb",
        f"mariadb -N -u root -p{PASSWORD} app",
        "echo damaged > /var/lib/mysql/app/items.frm; echo flush tables | client",
        init=f"create user reader; {TABLE} grant select on items to reader; do sleep(4);",
    ),
    "Redis": Database(
        "redis",
        "redis-cli",
        "printf damaged | dd of=$(echo /data/appendonlydir/*incr.aof) bs=1 seek=23 conv=notrunc",
        rows="".join(f"set {n} {n}\n" for n in range(1000)),
        count="dbsize",
    ),
    "SQLite": Database(
        "sqlite",
        "sqlite3 /data/app.db",
        "echo 'pragma wal_checkpoint(truncate);' | client;"
        " printf damaged | dd of=/data/app.db bs=4096 seek=1 conv=notrunc",
    ),
}
DUMPED = ("PostgreSQL", "MariaDB", "SQLite")

# An application that creates its table when it starts, and keeps the database open.
APPLICATION = f"""
import signal, sqlite3, sys, time
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
time.sleep(4)
db = sqlite3.connect("/data/app.db")
if not db.execute("select * from sqlite_master").fetchall():
    db.executescript("begin; {TABLE} commit; pragma journal_mode = wal")
signal.pause()
"""


@pytest.fixture
def cluster(cluster: Cluster) -> Iterator[Cluster]:
    """Leaves no backups."""
    yield cluster
    cluster.restore()
    for title in DATABASES:
        cluster.stack("backup", "rm", volume_of(title), code=None)


def volume_of(title: str) -> str:
    return f"recipes_{title.lower()}"


def deploy(cluster: Cluster, directory: Path, *, has_checks: bool) -> None:
    """Deploy all recipes as one stack, with the images of the lab and with init scripts."""
    file: dict[str, dict[str, Any]] = {"services": {}, "volumes": {}, "configs": {}}
    for title, database in DATABASES.items():
        name, given = title.lower(), recipe(title)
        service = {**given["services"]["db"], "image": f"stackyard/recipe-{database.image}:1"}
        service |= {"deploy": lean()["deploy"], "network_mode": "none"}
        service["volumes"] = [one.replace("data:", f"{name}:") for one in service["volumes"]]
        if not has_checks:
            del service["healthcheck"]
        if title == "SQLite":
            service["command"] = ["python3", "-c", APPLICATION]
        if database.init:
            (directory / name).write_text(database.init)
            file["configs"][name] = {"file": str(directory / name)}
            service["configs"] = [{"source": name, "target": "/docker-entrypoint-initdb.d/a.sql"}]
        # Only with a policy does a restore test start the database.
        volume = given["volumes"]["data"] or {"x-stack": {"backups": 1}}
        file["services"][name], file["volumes"][name] = service, volume
        if "restore" in (keys := volume["x-stack"]) and has_checks:
            # a restore test shows only whether the command has succeeded
            count = f"echo '{database.count}' | {database.client} | grep -x 1000"
            keys["restore"] = ["sh", "-c", f'"$$@" && {count}', "-", *keys["restore"]]
    options = ("--stable", "0", "--resolve-image", "never", "recipes")
    cluster.stack(
        "deploy", "-c", cluster.compose_file(file), *options, env={"DB_PASSWORD": PASSWORD}
    )


def run(cluster: Cluster, title: str, script: str, given: str = "") -> str:
    """Run a script in the container of a database, where `client` takes its statements."""
    [container] = cluster.containers(volume_of(title))
    script = f"client() {{ {DATABASES[title].client}; }}; {script}"
    command = cluster.argv_in(container, "sh", "-ec", script)
    done = subprocess.run(command, input=given, capture_output=True, text=True, check=False)
    assert not done.returncode, done.stderr
    return done.stdout.strip()


def run_key(cluster: Cluster, title: str, key: str, given: bytes = b"") -> Any:
    """Run the `dump` or `restore` of a recipe, with the variables of its container."""
    [container] = cluster.containers(volume_of(title))
    words = (word.replace("$$", "$") for word in recipe(title)["volumes"]["data"]["x-stack"][key])
    command = cluster.argv_in(
        container, "env", *cluster.inspect(container)["Config"]["Env"], *words
    )
    return subprocess.run(command, input=given, capture_output=True, check=False)


def restore(cluster: Cluster, title: str) -> bool:
    done = cluster.stack(
        "backup", "restore", "--yes", volume_of(title), "--from-node", f"h{KEEPER}", code=None
    )
    assert not done.returncode or "is not lost" in done.stderr, done.stderr
    return not done.returncode


def damaged(title: str, dump: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yield damaged forms of a dump, each with what the restore says about it."""
    if title == "SQLite":
        yield dump[:-4096], b"the dump is damaged"
        yield dump[:4096] + b"damaged" + dump[4103:], b"the dump is damaged"
        return
    rows = re.search(rb'^(COPY "public"."items"|LOCK TABLES `items`)', dump, re.MULTILINE)
    assert rows
    yield dump[: rows.start()], b"the dump is cut off"  # every statement in it is right
    yield re.sub(rb"(?<=[\n(])500(?=[\n)])", b"499", dump, count=1), b"ERROR"


def test_all_rows_come_back_and_nothing_damaged_counts_as_a_backup(
    cluster: Cluster, tmp_path: Path
) -> None:
    archive = image_archive("databases")
    for host in WORKERS:
        cluster.lab.load_images(host, archive)
    for host in (MANAGER, KEEPER):
        cluster.stack("node", "update", "--availability", "pause", f"h{host}")
    deploy(cluster, tmp_path, has_checks=True)
    for title, database in DATABASES.items():
        run(cluster, title, "client", database.rows)
    cluster.stack("node", "update", "--availability", "active", f"h{KEEPER}")
    for title in DATABASES:
        cluster.stack("backup", "run", volume_of(title))
        said = cluster.stack("backup", "verify", volume_of(title))
        assert "healthy on a clone" in said.stdout + said.stderr

    for title in DUMPED:
        run(cluster, title, DATABASES[title].damage)
        said = cluster.stack("backup", "run", volume_of(title), code=1)
        assert "dump command" in said.stderr

    cluster.remove_services()
    wait_for("the containers to be gone", lambda: not cluster.containers(all_states=True))
    for title in DATABASES:
        cluster.lab.engine(HOME, "DELETE", f"/volumes/{volume_of(title)}")
    for title in DATABASES:
        wait_for("the loss to be noticed", partial(restore, cluster, title), pause_s=1)
    deploy(cluster, tmp_path, has_checks=False)
    for title, database in DATABASES.items():
        assert [one.error for one in cluster.tasks(volume_of(title))] == [""], "at the first try"
        assert run(cluster, title, "client", database.count) == "1000"

    for title in DUMPED:
        whole = run_key(cluster, title, "dump").stdout
        for dump, reason in damaged(title, whole):
            done = run_key(cluster, title, "restore", dump)
            assert done.returncode, (title, reason)
            assert reason in done.stdout + done.stderr
    run(cluster, "Redis", DATABASES["Redis"].damage)
    cluster.stack("backup", "run", volume_of("Redis"))
    said = cluster.stack("backup", "verify", volume_of("Redis"), code=1)
    assert "Bad file format reading the append only file" in said.stdout + said.stderr
