"""Real databases keep their data in a project's paths and in the volumes of their images."""

import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tools.lab.cluster import MANAGER, WORKERS, Cluster, lean, wait_for
from tools.lab.host import in_parallel
from tools.workloads.checkouts import AT_ONCE, Checkout, on, printed_commands
from tools.workloads.deploying_machines import Machine, laptop, manager
from tools.workloads.real_databases import (
    ACCOUNT,
    PGDATA,
    POSTGRES_IMAGE,
    PSQL,
    REDIS_IMAGE,
    TABLE,
    add_keys,
    add_rows,
    keys,
    postgres,
    redis,
    rows,
    sql,
)

TWO_PLACES = "two places have data"

# The application keeps its database open, and closes it when it is stopped.
APPLICATION = """
import signal, sqlite3, sys
signal.signal(signal.SIGTERM, lambda *_: sys.exit(db.close()))
db = sqlite3.connect("/data/app.db")
db.execute("select count(*) from items").fetchall()
signal.pause()
"""
NEW_DATABASE = """
import sqlite3
db = sqlite3.connect("data/app.db")
db.executescript("pragma journal_mode = wal; create table items (text)")
db.close()
"""
# It ends without closing the database, which leaves its log beside it.
LOCAL_RUN = """
import os, sqlite3
db = sqlite3.connect("data/app.db")
db.executescript("insert into items values ('local'); create table trial (text)")
os._exit(0)
"""
THOUSAND_ROWS = """
import sqlite3
with sqlite3.connect("/data/app.db") as db:
    db.executemany("insert into items values (?)", [("production",)] * 1000)
"""
INSPECTION = """
import sqlite3
db = sqlite3.connect("/data/app.db")
for statement in ("pragma integrity_check", "select count(*) from items"):
    print(*db.execute(statement).fetchone())
"""


@pytest.fixture
def cluster(cluster: Cluster) -> Iterator[Cluster]:
    """Has the databases' images, and leaves no backups."""
    cluster.load_images("guestbook")
    yield cluster
    cluster.restore()
    for one in cluster.api("GET", "/stackyard/volumes").get("Copies") or ():
        cluster.stack("backup", "rm", one["Name"], code=None)


def run_alone(cluster: Cluster, image: str, mount: str, command: str, script: str) -> None:
    """Run a server without the cluster, on the manager's engine, until a script has used it."""
    variables = " ".join(f"-e {name}={value}" for name, value in ACCOUNT.items())
    start = f"docker run -d --rm --name alone --network none {variables} -v {mount} {image}"
    cluster.lab.enter(MANAGER, "sh", "-c", f"{start} {command}")
    cluster.lab.enter(MANAGER, "docker", "exec", "alone", "sh", "-ec", script, timeout_s=120)
    cluster.lab.enter(MANAGER, "docker", "stop", "alone")


def run_redis_locally(project: Checkout, directory: Path, command: str) -> None:
    """Leave in ./cache what Redis leaves after a command; engines do not see the laptop."""
    script = f"""
        until redis-cli -e dbsize; do sleep 0.1; done
        redis-cli -e {command}
        while redis-cli info | grep -q aof_rewrite_in_progress:1; do sleep 0.1; done"""
    server = "redis-server --appendonly yes"
    run_alone(project.cluster, REDIS_IMAGE, f"{directory}:/data", server, script)
    shutil.rmtree(project.directory / "cache", ignore_errors=True)
    project.type(f"cp -a {directory} cache")


def python(program: str, interpreter: str = "python3") -> str:
    return f"{interpreter} - <<'END'\n{program}\nEND"


@pytest.mark.variant(
    of="test_what_postgres_writes_to_the_volume_of_its_image_stays_until_it_is_discarded"
)
def test_the_logs_of_a_laptops_databases_do_not_reach_production_and_are_named(
    cluster: Cluster, tmp_path: Path
) -> None:
    def describe(edition: str) -> None:
        app = {**lean(), "command": ["python3", "-c", APPLICATION], "volumes": ["./data:/data"]}
        services = {"app": app, "cache": redis("./cache:/data")}
        variables = {"environment": {"EDITION": edition}}
        project.describe({name: one | variables for name, one in services.items()})
        project.commit()

    with laptop(cluster) as machine:
        project = Checkout(machine, "tracked")
        project.type("mkdir data")
        project.type(python(NEW_DATABASE, sys.executable))
        run_redis_locally(project, tmp_path / "cache", "set local 1")
        describe("first")
        project.deploy()
        project.inside("app", python(THOUSAND_ROWS))
        add_keys(project, 1000)

        project.type(python(LOCAL_RUN, sys.executable))
        run_redis_locally(project, tmp_path / "cache", "bgrewriteaof")
        describe("second")
        before = cluster.container_ids()
        project.deploy(code=1)
        assert cluster.container_ids() == before
        said = project.deploy("--accept ./data --accept ./cache")
        assert not cluster.container_ids() & before
        assert project.inside("app", python(INSPECTION)).split() == ["ok", "1000"]
        assert keys(project) == 1001
        assert "app.db-wal" in said
        assert "appendonly.aof.manifest" in said


def test_what_postgres_writes_to_the_volume_of_its_image_stays_until_it_is_discarded(
    cluster: Cluster,
) -> None:
    def describe(edition: str) -> None:
        key_pair = ("./server.key:/certs/server.key:ro", "./server.crt:/certs/server.crt:ro")
        workers = {"constraints": ["node.role==worker"]}
        db = postgres("data:/var/lib/postgresql", *key_pair, placement=workers)
        db["command"] = (
            "postgres -l --ssl_key_file=/certs/server.key --ssl_cert_file=/certs/server.crt"
        )
        mongo = {**lean(placement=on(MANAGER)), "image": "stackyard/mongo-layout:1"}
        services = {
            "db": db,
            "cache": redis(placement=on(WORKERS[0])),
            "mongo": {**mongo, "volumes": ["documents:/data/db"]},
        }
        for service in services.values():
            service.setdefault("environment", {})["EDITION"] = edition
        backed_up = {"x-stack": {"backups": 1}}
        project.describe(services, volumes={"data": backed_up, "documents": {}})

    def check_and_write(step: str) -> None:
        nonlocal written
        assert (rows(project), keys(project)) == (written, written), f"after {step}"
        add_rows(project, 100)
        add_keys(project, 100)
        written += 100

    written = 0
    with laptop(cluster) as machine:
        project = Checkout(machine, "high")
        project.type(
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=db"
            " -keyout server.key -out server.crt; chown 70:70 server.key; chmod 600 server.key"
        )
        describe("first")
        project.deploy()
        check_and_write("the first deployment")
        assert sql(project, "select ssl from pg_stat_ssl where pid = pg_backend_pid()") == "t"
        project.inside("mongo", "echo document >/data/db/one")

        describe("second")
        project.type(f"stack up -d {AT_ONCE}")
        check_and_write("an update")

        project.type("stack stop; stack start")
        check_and_write("a stop")
        assert project.inside("mongo", "cat /data/db/one") == "document"

        [other] = {*WORKERS} - {project.container("db").host}
        project.type(f"stack volume move high_data h{other}")
        assert project.container("db").host == other
        check_and_write("a move")

        assert "empty" not in project.type(
            "stack backup run high_data; stack backup verify high_data"
        )
        [backup] = {
            one["ID"] for one in cluster.rows("backup", "ls", "high_data") if "newest" in str(one)
        }
        sql(project, "drop table items")
        project.type(f"stack backup restore high_data --id {backup} --no-backup --yes")
        check_and_write("a restore")

        before = cluster.container_ids("high_db") | cluster.container_ids("high_cache")
        workers = [cluster.lab.host(one) for one in WORKERS]
        in_parallel(lambda host: cluster.lab.poweroff(host.index), workers)
        in_parallel(lambda host: cluster.lab.poweron(host.index), workers)
        for service in ("high_db", "high_cache"):
            cluster.wait_running(service, 1, without=before)
        check_and_write("a power cut")

        project.type("stack down; stack rollback --stable 0 high")
        check_and_write("a removal and a rollback")

        project.type(f"stack up -d -V {AT_ONCE}")
        assert (rows(project), keys(project)) == (0, 0)
        assert project.inside("mongo", "cat /data/db/one") == "document"


def with_data_of_before(machine: Machine, name: str, count: int) -> Checkout:
    """A project on the manager, in whose ./data PostgreSQL has left so many rows."""
    project = Checkout(machine, name)
    script = f"""
        until {PSQL} -c 'select 1'; do sleep 0.2; done
        {PSQL} -c '{TABLE} insert into items select from generate_series(1, {count})'"""
    run_alone(project.cluster, POSTGRES_IMAGE, f"{project.directory}/data:{PGDATA}", "", script)
    return project


@pytest.mark.variant(
    of="test_what_postgres_writes_to_the_volume_of_its_image_stays_until_it_is_discarded"
)
def test_after_a_trial_from_a_laptop_the_server_is_asked_which_data_counts(
    cluster: Cluster,
) -> None:
    services = {"db": postgres(f"./data:{PGDATA}")}
    with laptop(cluster) as own_machine, manager(cluster) as server:
        trial = Checkout(own_machine, "trial")
        trial.describe(services)
        trial.deploy()
        add_rows(trial, 1)

        real = with_data_of_before(server, "trial", 1000)
        real.describe(services)
        with cluster.unchanged("trial_db"):
            for command in ("check", "diff"):
                assert TWO_PLACES in real.type(f"stack {command}", code=None)
            refusal = real.deploy(code=2)
        assert TWO_PLACES in refusal
        assert printed_commands(refusal, "--use-volume")
        [command] = printed_commands(refusal, "--use-directory")
        real.type(command)
        assert rows(real) == 1000
        add_rows(real, 100)
        assert any("set aside" in one for one in real.findings()), "the trial's data is named"
        with cluster.unchanged("trial_db"):
            real.deploy()
            trial.deploy()

        assert "stack stop" in real.type("stack run -d db", code=1)
        run_beside_a_deployment(real)
        assert rows(real) == 1200


def run_beside_a_deployment(project: Checkout) -> None:
    """Add 100 rows in a run of the database, for which the service must wait."""
    cluster = project.cluster
    project.type("stack stop db; stack run -d db")
    [run] = cluster.containers()
    project.deploy("--detach")
    [error] = wait_for(
        "the service to wait",
        lambda: [task.error for task in cluster.tasks("trial_db") if "run" in task.error],
    )
    assert error in project.type("stack status", code=None)
    insert = f"{PSQL} -c 'insert into items select from generate_series(1, 100)'"
    wait_for("the run to serve", lambda: cluster.enter(run, "sh", "-c", insert))
    assert cluster.containers() == [run]
    cluster.lab.engine(run.host, "POST", f"/containers/{run.id}/stop")
    cluster.wait_running("trial_db", 1, without=[run.id])
