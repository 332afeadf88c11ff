"""A pipeline with a remote token undoes a release of real databases, together with their data."""

import json
import os
import signal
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

    def signal_while_copying(self, number: signal.Signals, *arguments: str) -> str:
        """Send a signal to a rollback that has stopped nothing yet, and return its last words."""
        with subprocess.Popen(
            ["env", "--default-signal=INT", *self.argv(*ROLLBACK, *arguments)],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            process_group=0,
        ) as run:
            assert run.stdout is not None
            assert any(line.startswith("copying and checking ") for line in run.stdout)
            os.killpg(run.pid, number)
            return run.stdout.read()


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
    group.stack("volume", "prune", "--yes", code=None)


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
    pipeline.describe("1", CREATE)
    pipeline.run(*DEPLOY)
    sql(group, "insert into items values (1, 'red')")
    containers = group.container_ids()
    pipeline.describe("1", CREATE, before_deploy=True)
    assert "Backing up" not in pipeline.run(*DEPLOY).stdout
    assert group.container_ids() == containers, "the key restarts nothing"
    good = group.rows("history", "undo")[0]["Number"]

    pipeline.describe("2", DROP, then="false", before_deploy=True)
    way_back = f"`stack rollback undo {good} --with-data` brings back"
    assert way_back in pipeline.run(*DEPLOY, code=3).stderr
    assert sql(group, "select * from items") == ["1", "1"]
    pipeline.describe("2", DROP, before_deploy=True)
    pipeline.run(*DEPLOY)
    history = pipeline.run("history", "undo").stdout.splitlines()
    assert "(before retry)" in history[2]
    assert "(before deploy)" in history[4]
    released = group.rows("history", "undo")[0]["Number"]

    sql(group, "insert into items values (2)")
    assert "cancelled: no data was replaced" in pipeline.signal_while_copying(signal.SIGINT)
    leader = group.leader()
    group.hurt(leader, "kill")
    group.asked = group.leader([host for host in MANAGERS if host != leader])
    group.heal()
    for host in (*MANAGERS, *WORKERS):
        group.wait_for_node(host, "ready")

    done = pipeline.run(*ROLLBACK)
    assert "What was written to undo_dumped, undo_files between" in done.stderr
    assert sql(group, "select * from items") == ["1|red", "1|red"]
    assert image_of_web(group) == f"{IMAGE}:1"
    assert f"`stack rollback undo {released} --with-data` undoes this rollback" in done.stdout
    assert "restore --undo" not in done.stdout
    assert "already rolled back" in pipeline.run(*ROLLBACK, code=1).stderr

    assert not count_asides(group), "the former data has become a backup"

    # Without its database, a dump fails.
    pipeline.run("stop", "dumped")
    with group.unchanged("undo_web", "undo_files"):
        assert "--no-backup deploys without one" in pipeline.run(*DEPLOY, code=1).stderr

    # The cluster finishes an undo whose command is killed.
    pipeline.signal_while_copying(signal.SIGKILL, str(released), "--no-backup")

    def newest_message() -> str:
        return str(group.api("GET", "/stacks/undo/revisions")[0]["Message"])

    wait_for("the undo", lambda: newest_message() == f"rollback to {released}", pause_s=0.5)
    group.stack("unlock", "undo")
    group.stack("wait", "undo", "--stable", "0")
    assert sql(group, "select count(*) from items") == ["2", "2"]
    assert image_of_web(group) == f"{IMAGE}:2"
