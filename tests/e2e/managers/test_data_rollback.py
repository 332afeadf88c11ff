"""A pipeline with a remote token undoes a release of real databases, together with their data."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.e2e.databases.database_recipes import PASSWORD, recipe
from tools.lab.cluster import wait_for
from tools.lab.engine import image_archive
from tools.lab.host import ROOT
from tools.lab.manager_group import MANAGERS, WORKERS, ManagerGroup

RUNNER = WORKERS[0]
IMAGE = "stackyard/recipe-postgres"
DATABASES = ("files", "dumped")
VOLUMES = tuple(f"undo_{name}" for name in DATABASES)
PSQL = f"PGPASSWORD={PASSWORD} /usr/lib/postgresql/*/bin/psql -U app -qAt -v ON_ERROR_STOP=1"
CREATE = "create table if not exists items (id int, color text)"
DROP = "alter table items drop column if exists color"
DEPLOY = ("deploy", "--stable", "0", "--resolve-image", "never")
ROLLBACK = ("rollback", "--stable", "0", "--with-data", "undo")


class Pipeline:
    """Commands in a project's directory, on a host that has only a remote token."""

    def __init__(self, group: ManagerGroup, directory: Path) -> None:
        self._group = group
        self._directory = directory
        self._token = group.stack("token", "create", "undo", "--stack=undo", "--remote").stdout
        wait_for("the port for tokens", lambda: self.run("ls", code=None).returncode == 0)

    def describe(self, tag: str, migration: str, *, then: str = "true", **keys: Any) -> None:
        """Write the file: one database has backups of its files, and the other one dumps."""
        given = recipe("PostgreSQL")
        deploy = {
            "placement": {"constraints": ["node.role==worker"]},
            "restart_policy": {"condition": "any", "delay": "1s"},
            "update_config": {"monitor": "1s"},
        }
        database = {**given["services"]["db"], "image": f"{IMAGE}:1", "deploy": deploy}
        database["environment"]["POSTGRES_PASSWORD"] = PASSWORD
        database["healthcheck"]["interval"] = "5s"
        services = {
            name: {**database, "volumes": [f"{name}:/var/lib/postgresql/data"]}
            for name in DATABASES
        }
        statements = (f"{PSQL} -h {name} -c '{migration}'" for name in DATABASES)
        services["migrate"] = {
            "image": f"{IMAGE}:{tag}",
            "entrypoint": ["sh", "-c", " && ".join((*statements, then))],
            "depends_on": {name: {"condition": "service_healthy"} for name in DATABASES},
            "deploy": {"placement": deploy["placement"]},
            "x-stack": {"pre_deploy": True},
        }
        services["web"] = {
            "image": f"{IMAGE}:{tag}",
            "entrypoint": ["sleep", "99999"],
            "stop_grace_period": "0s",
            "deploy": deploy,
        }
        keys |= {"backups": 1, "verify": False}
        volumes = {
            "files": {"x-stack": keys},
            "dumped": {"x-stack": given["volumes"]["data"]["x-stack"] | keys},
        }
        project = {"name": "undo", "services": services, "volumes": volumes}
        (self._directory / "compose.yaml").write_text(json.dumps(project))

    def argv(self, *arguments: str) -> list[str]:
        variable = f"STACK_TOKEN={self._token.strip()}"
        command = ("env", "-C", str(self._directory), variable, str(ROOT / ".venv/bin/stack"))
        return self._group.lab.argv_in(RUNNER, *command, *arguments)

    def run(self, *arguments: str, code: int | None = 0) -> subprocess.CompletedProcess[str]:
        done = subprocess.run(
            self.argv(*arguments), input="", capture_output=True, text=True, check=False
        )
        assert code in (None, done.returncode), f"{arguments}\n{done.stdout}\n{done.stderr}"
        return done


@pytest.fixture
def pipeline(group: ManagerGroup, tmp_path: Path) -> Iterator[Pipeline]:
    archive = image_archive("databases")
    for host in WORKERS:
        group.lab.load_images(host, archive)
        group.lab.engine(host, "POST", f"/images/{IMAGE}:1/tag?repo={IMAGE}&tag=2")
    yield Pipeline(group, tmp_path)
    group.restore()
    group.stack("token", "rm", "undo")
    group.stack("backup", "rm", "--yes", *VOLUMES, code=None)
    group.stack("volume", "prune", "--all", "--yes", code=None)


def sql(group: ManagerGroup, statement: str) -> list[str]:
    """Run a statement in both databases, and return what each prints."""
    printed = []
    for name in DATABASES:
        [container] = group.containers(f"undo_{name}")
        done = group.enter(container, "sh", "-c", f'{PSQL} -h 127.0.0.1 -c "{statement}"')
        printed.append(done.stdout.strip())
    return printed


def image_of_web(group: ManagerGroup) -> str:
    [container] = group.containers("undo_web")
    return str(group.inspect(container)["Config"]["Image"])


def count_asides(group: ManagerGroup) -> int:
    volumes = group.api("GET", "/stackyard/volumes")["Volumes"]
    return sum("-aside-" in volume["Name"] for volume in volumes)


def test_one_command_brings_back_the_column_and_the_image(
    group: ManagerGroup, pipeline: Pipeline
) -> None:
    pipeline.describe("1", CREATE, before_deploy=True)
    assert "Backing up" not in pipeline.run(*DEPLOY).stdout, "the volumes have no data yet"
    sql(group, "insert into items values (1, 'red')")
    containers = group.container_ids()
    for keys in ({}, {"before_deploy": True}):
        pipeline.describe("1", CREATE, **keys)
        assert "Backing up" not in pipeline.run(*DEPLOY).stdout
    assert group.container_ids() == containers, "the key restarts nothing"
    good = group.rows("history", "undo")[0]["Number"]

    pipeline.describe("2", DROP, then="false", before_deploy=True)
    way_back = f"`stack rollback undo {good} --with-data` brings back"
    assert way_back in pipeline.run(*DEPLOY, code=1).stderr
    assert sql(group, "select * from items") == ["1", "1"]
    pipeline.describe("2", DROP, before_deploy=True)
    pipeline.run(*DEPLOY)
    history = pipeline.run("history", "undo").stdout.splitlines()
    assert "(before retry)" in history[2]
    assert "(before deploy)" in history[3]
    released = group.rows("history", "undo")[0]["Number"]

    for number in range(4):
        sql(group, f"insert into items values ({number})")
        group.stack("backup", "run", "--keep", "0", *VOLUMES)
    for volume in VOLUMES:
        assert len(group.rows("backup", "ls", volume)) <= 4, "the other backups were replaced"
    leader = group.leader()
    group.hurt(leader, "kill")
    group.asked = group.leader([host for host in MANAGERS if host != leader])
    group.heal()
    for host in (*MANAGERS, *WORKERS):
        group.wait_for_node(host, "ready")

    done = pipeline.run(*ROLLBACK)
    assert "What was written to undo_files between" in done.stderr
    assert sql(group, "select * from items") == ["1|red", "1|red"]
    assert image_of_web(group) == f"{IMAGE}:1"
    assert f"`stack rollback undo {released} --with-data` undoes this rollback" in done.stdout
    assert "restore --undo" not in done.stdout
    assert "already rolled back" in pipeline.run(*ROLLBACK, code=1).stderr

    # The undo follows a move, and is killed while the leader restores the volumes.
    sql(group, "insert into items values (2, 'blue')")
    [moving] = group.containers("undo_files")
    [other] = set(WORKERS) - {moving.host}
    group.stack("volume", "move", "undo_files", f"h{other}")
    group.wait_running("undo_files", 1)
    earlier_asides = count_asides(group)
    undo = pipeline.argv(*ROLLBACK, str(released))
    with subprocess.Popen(undo, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True) as run:
        assert run.stdout is not None
        assert any(line.startswith("copying and checking ") for line in run.stdout)
        run.kill()
    wait_for("the restore", lambda: count_asides(group) >= earlier_asides + len(VOLUMES))
    group.stack("unlock", "undo")
    assert "was interrupted" in group.stack("cluster", "doctor", code=None).stdout
    assert not group.containers()
    assert "Backing up" not in pipeline.run(*ROLLBACK).stdout, "that would be of mixed data"
    assert sql(group, "select count(*) from items") == ["5", "5"]
    assert image_of_web(group) == f"{IMAGE}:2"
    newest, left, *_ = group.rows("history", "undo")
    assert newest["Message"] == f"rollback to {released}"
    assert [backup["Occasion"] for backup in left["Backups"]] == ["rollback"]

    # Without its database, a dump fails. Then only --no-backup deploys.
    pipeline.run("stop", "dumped")
    pipeline.describe("1", CREATE, before_deploy=True)
    with group.unchanged("undo_web", "undo_files"):
        assert "--no-backup deploys without one" in pipeline.run(*DEPLOY, code=1).stderr
        assert "add --no-backup" in pipeline.run(*ROLLBACK, str(good), code=1).stderr
    pipeline.run(*DEPLOY, "--no-backup")
    assert image_of_web(group) == f"{IMAGE}:1"
