"""A push of web code from a fresh engine restarts no database."""

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.github_action import Job, run_action
from tools.lab.cluster import MANAGER, Cluster, wait_for
from tools.lab.host import ROOT, environment
from tools.lab.programs import tool
from tools.support.small_image import SMALL, import_small

COMPOSE = """
name: pushed
x-lean: &lean {network_mode: host, stop_grace_period: 1s}
services:
  web: {<<: *lean, build: {context: ., dockerfile: web.Dockerfile}}
  db: {<<: *lean, build: {context: ., dockerfile: db.Dockerfile}, volumes: [data:/data]}
volumes: {data: }
"""
IMAGES = ("pushed-db", "pushed-web")
ONLY_COPIES = f"FROM {SMALL}\nCOPY init.sql /docker-entrypoint-initdb.d/\n"
OPTIONS = ("--strict", "--protect-data", "--stable=0")

# In scripts/test the engine of this host has another image store than the manager's.
OLDER = 2


class Pipeline:
    """Runs the Action with a deploy token, each time in a new checkout and without a cache."""

    def __init__(self, cluster: Cluster, directory: Path, token: str) -> None:
        self.files = {"db.Dockerfile": ONLY_COPIES, "init.sql": "create table orders;"}
        self._cluster = cluster
        self._token = token
        self._checkout = directory / "checkout"
        self._action = directory / "action"
        self._pushes = 0
        shutil.copytree(ROOT / "packaging/ci", self._action / "packaging/ci")
        (self._action / ".client").mkdir()
        (self._action / ".client/stackyard").symlink_to(ROOT / ".venv/bin/stack")
        self._settings = directory / "docker"
        self._settings.mkdir()

    def use_buildkit(self) -> None:
        (self._settings / "cli-plugins").symlink_to(tool("buildx") / "cli-plugins")

    def push(self, host: int) -> Job:
        """Deploy new web code from a host, and check that it arrives."""
        self._pushes += 1
        edition = f"edition {self._pushes}"
        self._check_out(edition)
        self._empty_engine(host)
        inputs = {"token": self._token, "options": "\n".join(OPTIONS)}
        variables = {"PATH": environment()["PATH"], "DOCKER_CONFIG": str(self._settings)}
        on_runner = self._cluster.lab.argv_in(host, "env")
        job = run_action(self._action, self._checkout, inputs, on_runner, variables=variables)
        assert job.code == 0, job.log
        assert self.file_of("web", "/code") == edition
        return job

    def file_of(self, service: str, path: str) -> str:
        (container,) = self._cluster.wait_running(f"pushed_{service}", 1)
        return self._cluster.enter(container, "cat", path).stdout

    def database(self) -> set[str]:
        self._cluster.wait_running("pushed_db", 1)
        return self._cluster.container_ids("pushed_db")

    def _check_out(self, edition: str) -> None:
        shutil.rmtree(self._checkout, ignore_errors=True)
        self._checkout.mkdir()
        web = {"web.Dockerfile": f"FROM {SMALL}\nCOPY code /code\n", "code": edition}
        for name, text in {"compose.yaml": COMPOSE, **web, **self.files}.items():
            (self._checkout / name).write_text(text)

    def _empty_engine(self, host: int) -> None:
        """Remove what earlier builds have left, and load the base image with a new date."""
        lab = self._cluster.lab
        lab.enter(host, "docker", "rmi", *IMAGES, check=False)
        lab.engine(host, "POST", "/build/prune?all=true")
        import_small(lab, host)


@pytest.fixture
def pipeline(cluster: Cluster, tmp_path: Path) -> Iterator[Pipeline]:
    grants = ("--stack", "pushed", "--remote", "--allow", "host-namespaces")
    made = cluster.stack("token", "create", "pushing", *grants).stdout
    yield Pipeline(cluster, tmp_path, next(one for one in made.split() if one.startswith("stk_")))
    cluster.stack("token", "rm", "pushing")
    cluster.remove_services()
    wait_for("the containers to go", lambda: not cluster.containers(all_states=True))
    cluster.remove_data()
    images = {"Stack": "pushed", "Images": IMAGES, "Built": IMAGES}
    cluster.api("POST", "/stackyard/images/remove", images)


def test_pushes_of_web_code_keep_a_database_that_only_copies_a_script(
    pipeline: Pipeline,
) -> None:
    pipeline.use_buildkit()
    pipeline.push(MANAGER)
    database = pipeline.database()
    job = pipeline.push(OLDER)
    assert pipeline.database() == database, job.log
    assert "Warnings" not in job.summary
