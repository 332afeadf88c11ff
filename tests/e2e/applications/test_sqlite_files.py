"""Mounted SQLite files that get no link at first, or cannot get one."""

from collections.abc import Iterator

import pytest

from tools.lab.cluster import Cluster, wait_for
from tools.workloads.checkouts import Checkout, bind, on
from tools.workloads.deploying_machines import laptop
from tools.workloads.sqlite_notes import add_note, notes, notes_service


@pytest.fixture
def project(cluster: Cluster) -> Iterator[Checkout]:
    with laptop(cluster) as machine:
        made = Checkout(machine, "notes")
        made.write({"db.sqlite3": "", "store": ""})
        yield made


def finding(project: Checkout, text: str) -> str:
    def is_reported() -> bool:
        return text in str(project.cluster.api("GET", "/tasks"))

    wait_for("the node's warning", is_reported)
    return next(one for one in project.findings() if text in one)


def test_the_log_of_a_file_that_has_become_a_database_is_rescued_at_a_crash(
    project: Checkout,
) -> None:
    host = 3
    cluster = project.cluster
    service = notes_service("./store:/srv/store", database="/srv/store", placement=on(host))
    project.describe({"app": service})
    project.deploy()
    add_note(project, "first")
    assert "stack restart notes_app" in finding(project, "has a part of the SQLite database")
    container = project.container("app")
    cluster.lab.engine(host, "POST", f"/containers/{container.id}/kill")
    cluster.wait_running("notes_app", 1, without=[container.id])
    assert notes(project) == {"first"}
    assert not [one for one in project.findings() if "SQLite" in one]


@pytest.mark.variant(of="test_the_log_of_a_file_that_has_become_a_database_is_rescued_at_a_crash")
def test_a_database_whose_log_cannot_be_kept_is_named_and_its_backup_is_incomplete(
    project: Checkout,
) -> None:
    volume = "notes_file-db.sqlite3"
    service = notes_service(bind("./db.sqlite3", "/srv/db.sqlite3", backups=1))
    service["healthcheck"] = {"test": "wget -qO- 127.0.0.1:8000 | grep .", "interval": "3s"}
    service["healthcheck"] |= {"retries": 100}
    project.describe({"app": {**service, "healthcheck": {"disable": True}}})
    project.deploy()
    add_note(project, "first")
    project.describe({"app": service})
    project.deploy()
    assert "incomplete" not in project.type(f"stack backup run {volume}")
    assert "healthy on a clone" in project.type(f"stack backup verify {volume}")

    project.describe({"app": {**service, "tmpfs": ["/srv"]}})
    assert "its log" in project.deploy("--atomic", code=3)
    pragma = "sqlite3.connect('/srv/db.sqlite3').execute('PRAGMA wal_checkpoint(TRUNCATE)')"
    project.inside("app", f'python3 -c "import sqlite3; {pragma}"')
    line = "replace the line `./db.sqlite3:/srv/db.sqlite3`"
    assert line in project.deploy()
    assert notes(project) == {"first"}
    assert line in finding(project, "without its log")
    assert "has incomplete backups" in project.type(f"stack backup run {volume}")
    assert "has incomplete backups" in project.type("stack backup ls", code=None)
    assert line in project.type(f"stack backup verify {volume}", code=1)
