"""An interrupted first start fails deployments, and slow starts cost no backup or restore."""

import json
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from tools.lab.cluster import MANAGER, WORKERS, Cluster, idle, lean, wait_for
from tools.workloads.checkouts import Checkout, Json, on, printed_commands
from tools.workloads.deploying_machines import Machine, manager
from tools.workloads.real_databases import PGDATA, postgres, sql

HOME, OTHER = WORKERS
WARNING = "may be incomplete"
INIT = "./init.sql:/docker-entrypoint-initdb.d/init.sql:ro"
IMPORT = "create table customers (); select pg_sleep({}); create table orders ();"
TABLES = "select tablename from pg_tables where schemaname = 'public' order by 1"


@pytest.fixture
def machine(cluster: Cluster) -> Iterator[Machine]:
    cluster.load_images("guestbook")
    with manager(cluster) as made:
        yield made


def check(test: str) -> Json:
    return {"test": test, "interval": "2s", "retries": 1, "start_period": "1s"}


def running(script: str) -> list[str]:
    return ["sh", "-c", f"trap exit TERM; {script}; sleep 100000 & wait"]


def wait_for_import(project: Checkout) -> None:
    wait_for("the first table", lambda: "CREATE TABLE" in project.type("stack logs db"), pause_s=2)


def begin_first_start(project: Checkout) -> None:
    project.deploy("--detach")
    wait_for("a failed check", lambda: "not healthy yet" in project.type("stack ps --no-trunc"))


def start_afresh(project: Checkout, said: str) -> None:
    for command in (*printed_commands(said, " down "), *printed_commands(said, "volume rm")):
        project.type(f"cd /; {command}")


def test_an_import_that_a_rollback_interrupts_fails_deployments_until_it_starts_afresh(
    machine: Machine,
) -> None:
    project = Checkout(machine, "halved")
    test = "pg_isready -h 127.0.0.1"
    db = postgres(f"data:{PGDATA}", INIT) | {"healthcheck": check(test), "stop_grace_period": "1s"}
    crash = ["sh", "-c", "until test -e /crash; do sleep 1; done; exit 1"]
    web = lean(restart_policy={"condition": "none"}) | {"command": crash}
    project.describe({"db": db, "web": web}, volumes={"data": {}})
    project.write({"init.sql": IMPORT.format(9999)})
    project.commit()
    project.deploy("--atomic --detach")
    wait_for_import(project)
    project.inside("web", "touch /crash")
    wait_for("the rollback", lambda: not machine.cluster.containers("halved_db"))

    project.describe({"db": db}, volumes={"data": {}})
    said = project.deploy("--atomic", code=1)
    assert sql(project, TABLES) == "customers"
    assert f"volume halved_data {WARNING}" in said
    said = project.deploy(code=1)

    start_afresh(project, said)
    project.write({"init.sql": IMPORT.format(0)})
    assert WARNING not in project.deploy()
    assert sql(project, TABLES).split() == ["customers", "orders"]
    assert WARNING not in project.type("stack restart --stable 0 db")
    project.type("stack down -v -y")


@pytest.mark.variant(
    of="test_an_import_that_a_rollback_interrupts_fails_deployments_until_it_starts_afresh"
)
def test_a_site_is_not_green_during_the_import_of_a_database_without_a_check(
    machine: Machine,
) -> None:
    project = Checkout(machine, "early")
    site = {"depends_on": ["db"], "x-stack": {"http": "early.test:80"}}
    web = idle() | site | {"command": "python3 -m http.server 80", "stop_signal": "SIGKILL"}
    project.describe({"db": postgres(INIT), "web": web})
    project.write({"init.sql": "\\! until test -e /tmp/go; do sleep 1; done\n"})
    project.commit()
    need = "needs early_db, which is still running its init scripts"
    assert need in project.deploy("--stable 5")
    assert need in project.type("stack status")
    assert any(need in finding for finding in project.findings())
    project.inside("db", "touch /tmp/go")
    wait_for("the end of the import", lambda: need not in project.type("stack status"))
    project.type("stack down -v -y")


@pytest.mark.variant(
    of="test_an_import_that_a_rollback_interrupts_fails_deployments_until_it_starts_afresh"
)
def test_the_warning_outlasts_a_power_cut_and_a_restart_of_stackd_until_the_data_is_kept(
    cluster: Cluster, machine: Machine
) -> None:
    """The database has no check, an anonymous volume, and an init process."""
    project = Checkout(machine, "cut")
    project.describe({"db": postgres(INIT, placement=on(HOME)) | {"init": True}})
    project.write({"init.sql": IMPORT.format(9999)})
    project.commit()
    project.deploy()
    wait_for_import(project)
    cluster.lab.poweroff(HOME)
    cluster.lab.poweron(HOME)
    assert sql(project, TABLES) == "customers"
    cluster.lab.kill_stackd(HOME, signal.SIGKILL)
    cluster.lab.start_stackd(HOME)
    cluster.wait_for_node(HOME, "ready")

    volume = project.deploy(code=1).split()[-1]
    project.type("stack restart db", code=1)
    assert "this warning ends" in project.deploy(f"--accept {volume}")
    wait_for("the warning to end", lambda: WARNING not in project.deploy(), pause_s=3)
    assert WARNING not in project.type("stack stop db; stack start db")
    assert sql(project, TABLES) == "customers"
    project.type("stack down -v -y")


@pytest.mark.variant(
    of="test_an_import_that_a_rollback_interrupts_fails_deployments_until_it_starts_afresh"
)
def test_each_kind_of_storage_is_warned_of_if_it_was_written(
    machine: Machine, tmp_path: Path
) -> None:
    project = Checkout(machine, "kinds")
    mounts = ["named:/a", "/b", "./files:/c", f"{tmp_path}:/d", "uploads:/uploads"]
    script = "mkdir -p /uploads/new; touch /a/1 /b/1 /c/1 /d/1"
    app = lean(placement=on(MANAGER)) | {"volumes": mounts, "command": running(script)}
    volumes: Json = {"named": {}, "uploads": {}}
    project.describe({"app": app | {"healthcheck": check("false")}}, volumes=volumes)
    begin_first_start(project)
    project.describe({"app": app | {"healthcheck": check("true")}}, volumes=volumes)
    said = project.deploy()
    assert said.count(WARNING) == 4
    assert f"kinds_uploads {WARNING}" not in said
    assert f"directory {tmp_path} on h{MANAGER} {WARNING}" in said
    assert [path.name for path in tmp_path.iterdir()] == ["1"]

    start_afresh(project, said)
    (tmp_path / "1").unlink()
    assert WARNING not in project.deploy()
    project.type("stack down -v -y")


@pytest.mark.variant(
    of="test_an_import_that_a_rollback_interrupts_fails_deployments_until_it_starts_afresh"
)
def test_the_warning_moves_with_the_data_and_ends_when_other_data_replaces_it(
    cluster: Cluster, machine: Machine
) -> None:
    project = Checkout(machine, "moved")
    script = "test -e /data/1 && touch /ready; touch /data/1"
    app = lean() | {"volumes": ["data:/data"], "command": running(script)}
    project.describe({"app": app | {"healthcheck": check("test -e /ready")}}, volumes={"data": {}})
    begin_first_start(project)
    assert WARNING in project.type("stack stop app; stack start app")
    host = OTHER if project.container("app").host == HOME else HOME
    project.type(f"stack volume move moved_data h{host}")
    assert WARNING in project.deploy()
    project.type("touch 1; tar -c 1 | stack volume load --plain -y moved_data")
    assert WARNING not in project.deploy()

    # A first start that ends under another agent is complete.
    project.type("stack down -v -y")
    begin_first_start(project)
    [container] = cluster.containers("moved_app")
    cluster.lab.kill_stackd(container.host, signal.SIGTERM)
    cluster.lab.start_stackd(container.host)
    cluster.enter(container, "touch", "/ready")
    project.deploy()
    assert WARNING not in project.type("stack restart --stable 0 app")
    project.type("stack down -v -y")


@pytest.mark.variant(of="test_a_database_is_verified_on_a_clone_and_a_damaged_file_turns_it_red")
def test_a_start_that_outlasts_its_check_passes_a_restore_test_and_gets_its_dump(
    machine: Machine,
) -> None:
    project = Checkout(machine, "slow")
    db = lean() | {"volumes": ["data:/data"], "command": running("sleep 8; touch /ready")}
    restore = ["sh", "-c", "test -e /ready && cat > /data/rows"]
    data = {"x-stack": {"backups": 1, "dump": "echo rows", "restore": restore}}
    project.describe({"db": db | {"healthcheck": check("test -e /ready")}}, volumes={"data": data})
    project.deploy()
    project.type("stack backup run slow_data")
    assert "healthy on a clone" in project.type("stack backup verify slow_data")
    newest = json.loads(project.type("stack backup ls --json slow_data"))[0]["ID"]
    project.type(f"stack backup restore slow_data --id {newest} --no-backup --yes")
    assert project.inside("db", "cat /data/rows") == "rows"
    project.type("stack down -v -y; stack backup rm slow_data")


def test_a_restore_ends_when_the_domain_answers_and_a_closed_port_stops_no_backup(
    machine: Machine,
) -> None:
    project = Checkout(machine, "site")
    script = "touch /data/1; sleep 5; test -e /data/closed || httpd -p 80 -h /data"
    web = idle() | {"volumes": ["data:/data"], "command": running(script)}
    web["x-stack"] = {"http": "site.test:80"}
    project.describe({"web": web}, volumes={"data": {"x-stack": {"backups": 1}}})
    project.deploy()
    project.type("stack backup run site_data")
    good = json.loads(project.type("stack backup ls --json site_data"))[0]["ID"]
    project.inside("web", "touch /data/closed")
    project.type("stack restart --timeout 1 web", code=5)
    wait_for("the closed port", lambda: "no connections" in project.type("stack ps --no-trunc"))
    project.type("stack exec web touch /data/2; stack backup run site_data")

    project.type(f"stack backup restore site_data --id {good} --no-backup --yes")
    project.type("stack exec web wget -qO- 127.0.0.1/1")
    project.type("stack down -v -y; stack backup rm site_data")


@pytest.mark.variant(
    of="test_an_import_that_a_rollback_interrupts_fails_deployments_until_it_starts_afresh"
)
def test_a_check_of_the_own_domain_passes_with_the_advised_address(
    machine: Machine,
) -> None:
    project = Checkout(machine, "asked")
    web = idle() | {"command": running("httpd -p 0.0.0.0:80 -h /etc")}
    web["x-stack"] = {"http": "asked.test:80"}
    web["extra_hosts"] = ["asked.test:127.0.0.1"]
    project.describe({"web": web | {"healthcheck": check("wget -qO- http://asked.test:81/hosts")}})
    assert "asked.test leads to this container only after" in project.deploy(code=1)
    project.describe({"web": web | {"healthcheck": check("wget -qO- http://127.0.0.1/hosts")}})
    project.deploy()
    project.type("stack down")
