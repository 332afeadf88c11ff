"""An interrupted first start fails deployments."""

from collections.abc import Iterator

import pytest

from tools.lab.cluster import Cluster, lean, wait_for
from tools.workloads.checkouts import Checkout, Json, printed_commands
from tools.workloads.deploying_machines import Machine, manager
from tools.workloads.real_databases import PGDATA, postgres, sql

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


def wait_for_import(project: Checkout) -> None:
    wait_for("the first table", lambda: "CREATE TABLE" in project.type("stack logs db"), pause_s=2)


def start_afresh(project: Checkout, said: str) -> None:
    for command in (*printed_commands(said, " down "), *printed_commands(said, "volume rm")):
        project.type(f"cd /; {command}")


@pytest.mark.variant(
    of="test_what_postgres_writes_to_the_volume_of_its_image_stays_until_it_is_discarded"
)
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
