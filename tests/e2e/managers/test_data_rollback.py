"""A pipeline with a remote token undoes a release of real databases, together with their data.

Interrupts, retries and lost leaders are in `tests/unit/cluster/features/backups/test_rollback_jobs.py`
and `test_data_rollbacks.py`.
"""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.databases.database_recipes import PASSWORD, recipe
from tools.lab.cluster import wait_for
from tools.lab.engine import image_archive
from tools.lab.host import ROOT
from tools.lab.manager_group import WORKERS, ManagerGroup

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

    def describe(self, tag: str, migration: str) -> None:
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
            "entrypoint": ["sh", "-c", " && ".join(statements)],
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
        keys = {"backups": 1, "before_deploy": True, "verify": False}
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
    pipeline.describe("2", DROP)
    pipeline.run(*DEPLOY)
    sql(group, "insert into items values (2)")
    assert sql(group, "select * from items") == ["1\n2", "1\n2"]
    released = group.rows("history", "undo")[0]["Number"]

    done = pipeline.run(*ROLLBACK)
    assert sql(group, "select * from items") == ["1|red", "1|red"]
    assert image_of_web(group) == f"{IMAGE}:1"
    assert f"`stack rollback undo {released} --with-data`" in done.stdout
    assert not count_asides(group), "the former data has become a backup"
