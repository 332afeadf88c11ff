"""Compose projects run unchanged on three hosts, and keep their data.

These tests try some projects of compose_projects.txt, each from one machine. `scripts/soak projects`
tries all of them from all machines, on both engines.
"""

import json
import shutil
from pathlib import Path

import pytest

from tools.lab.cluster import MANAGER, Cluster, wait_for
from tools.lab.host import ROOT
from tools.workloads.compose_projects import failures, projects
from tools.workloads.deploying_machines import Machine, laptop

PORT = 8086
OFFICIAL = {"nginx": "nginx:1.27-alpine", "postgres": "postgres:15", "python": "python:3.11"}


def check(machine: Machine, names: str) -> None:
    known = projects()
    failed = failures(machine, [known[name] for name in names.split()])
    assert not failed, "\n".join(f"---- {name}\n{text}" for name, text in failed.items())


def test_projects_run_from_a_machine_that_is_no_node(cluster: Cluster) -> None:
    with laptop(cluster) as machine:
        check(machine, "media bookmarks wiki")


def clone(machine: Machine, place: str) -> Path:
    """A fresh checkout of the example."""
    return shutil.copytree(ROOT / "compose_examples/notes", machine.directory / place / "notes")


def provide_official_images(machine: Machine) -> None:
    machine.cluster.load_images("guestbook")
    for program, name in OFFICIAL.items():
        machine.tag(f"stackyard/notes-{program}:1", name)


def edit(file: Path, old: str, new: str) -> None:
    assert old in file.read_text()
    file.write_text(file.read_text().replace(old, new))


class Visitor:
    """Writes through nginx, and expects to find all that it has written."""

    def __init__(self, cluster: Cluster, *written: str) -> None:
        self._cluster = cluster
        self._written = [*written]

    def get(self, path: str) -> str:
        return wait_for(path, lambda: self._cluster.http(MANAGER, PORT, path), limit_s=60)

    def visit(self, word: str, title: str = "Notes") -> None:
        shown = json.loads(self.get("/api/notes"))
        assert shown == {"title": title, "notes": ["Welcome", *self._written]}
        self._cluster.http(MANAGER, PORT, "/api/notes", word)
        self._cluster.http(MANAGER, PORT, f"/api/uploads/{word}", word)
        self._written.append(word)
        for one in (self._written[0], word):
            assert self.get(f"/uploads/{one}") == one


@pytest.mark.variant(of="test_the_site_returns_with_its_data_when_the_old_server_dies")
def test_the_example_keeps_its_data_whatever_is_deployed_from_a_laptop(cluster: Cluster) -> None:
    visitor = Visitor(cluster)
    with laptop(cluster) as machine:
        provide_official_images(machine)
        first = clone(machine, "first")
        machine.deploy(first)
        assert "<title>Notes</title>" in visitor.get("/")
        visitor.visit("deployed")

        others = cluster.container_ids("notes_db") | cluster.container_ids("notes_app")
        edit(first / "nginx/default.conf", "root /usr/share/nginx/html;", "return 200 closed;")
        assert "nginx/default.conf" in machine.run(first, "stack", "diff").stdout
        machine.deploy(first)
        assert visitor.get("/") == "closed"
        assert others < cluster.container_ids()

        edit(first / ".env", "TITLE=Notes", "TITLE=Diary")
        edit(first / "initdb/02-first-note.sql", "Welcome", "The database began anew")
        machine.deploy(first)
        assert not others & cluster.container_ids()
        visitor.visit("updated", title="Diary")

        cluster.stack("rollback", "--stable", "0", "notes", "1")
        assert "<title>Notes</title>" in visitor.get("/")
        visitor.visit("rolled-back")

        shutil.rmtree(first)
        second = clone(machine, "second")
        with cluster.unchanged("notes_proxy", "notes_app", "notes_db"):
            machine.deploy(second)

        [db] = cluster.containers("notes_db")
        cluster.stack("node", "drain", "--move-volumes", "--wait", f"h{db.host}")
        assert cluster.wait_running("notes_db", 1)[0].host != db.host
        visitor.visit("drained")
        cluster.stack("node", "update", "--availability", "active", f"h{db.host}")

        cluster.stack("rm", "notes")
        machine.deploy(second)
        visitor.visit("removed")
        assert not (second / "data").exists()
        cluster.stack("rm", "notes")
