"""A push of web code from a fresh engine restarts no database, or says how to avoid that."""

import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.built_project import BuiltProject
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
DOWNLOADS = f"{ONLY_COPIES}RUN cat /proc/sys/kernel/random/uuid >/installed\n"
KEPT = "pushed-db: pushed, 0 B sent; the running image has the same files and settings, and stays"
OPTIONS = ("--strict", "--protect-data", "--stable=0")

# In scripts/test the engines of these hosts have different image stores.
OLDER, NEWER = 2, 3
VARIANT = pytest.mark.variant(
    of="test_pushes_of_web_code_keep_a_database_that_only_copies_a_script"
)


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

    def push(self, host: int, *options: str, code: int = 0, **inputs: str) -> Job:
        """Deploy new web code from a host, and check that it arrives."""
        self._pushes += 1
        edition = f"edition {self._pushes}"
        self._check_out(edition)
        self._empty_engine(host)
        inputs |= {"token": self._token, "options": "\n".join((*OPTIONS, *options))}
        variables = {"PATH": environment()["PATH"], "DOCKER_CONFIG": str(self._settings)}
        on_runner = self._cluster.lab.argv_in(host, "env")
        job = run_action(self._action, self._checkout, inputs, on_runner, variables=variables)
        assert job.code == code, job.log
        if code == 0:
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


@pytest.mark.parametrize("builder", ["BuildKit", pytest.param("classic", marks=VARIANT)])
def test_pushes_of_web_code_keep_a_database_that_only_copies_a_script(
    pipeline: Pipeline, builder: str
) -> None:
    if builder == "BuildKit":
        pipeline.use_buildkit()
    pipeline.push(MANAGER)
    database = pipeline.database()
    for host in (OLDER, NEWER):
        job = pipeline.push(host)
        assert pipeline.database() == database, job.log
        assert KEPT in job.log
        assert "Warnings" not in job.summary


@VARIANT
def test_a_changed_script_reaches_the_database_and_a_dry_run_foresees_both(
    pipeline: Pipeline,
) -> None:
    pipeline.push(OLDER)
    pipeline.use_buildkit()
    foreseen = pipeline.push(NEWER, "--dry-run", code=10).log
    assert "pushed_web" in foreseen
    assert "pushed_db" not in foreseen
    pipeline.files["init.sql"] = "create table ORDERS;"
    assert "pushed_db" in pipeline.push(NEWER, "--dry-run", code=10).log
    assert "Warnings" not in pipeline.push(NEWER).summary
    assert pipeline.file_of("db", "/docker-entrypoint-initdb.d/init.sql") == "create table ORDERS;"


@VARIANT
def test_a_rebuild_that_differs_is_named_and_the_advice_keeps_the_database(
    pipeline: Pipeline,
) -> None:
    pipeline.use_buildkit()
    pipeline.files["db.Dockerfile"] = DOWNLOADS
    pipeline.push(NEWER, build="web")  # the cluster lacks the other image
    first = pipeline.database()
    summary = pipeline.push(NEWER).summary
    assert "restarts pushed_db on the same data" in summary
    assert "a rebuild of unchanged inputs differs in /installed" in summary
    database = pipeline.database()
    assert database != first
    (services,) = re.findall(r"GitHub Action `build: (.*?)`", summary)
    assert "Warnings" not in pipeline.push(OLDER, build=services).summary
    assert pipeline.database() == database
    refusal = pipeline.push(OLDER, build="wbe", code=2).summary
    assert "'wbe' is no enabled service with `build:`: choose among web, db" in refusal


@VARIANT
def test_stack_build_and_a_plan_keep_a_service_with_data_in_its_images_volume(
    cluster: Cluster, tmp_path: Path
) -> None:
    """The node has the base's layer in another compression, so its engine hides the VOLUME."""
    import_small(cluster.lab, OLDER, NEWER)
    on_newer = f"deploy: {{placement: {{constraints: [node.hostname==h{NEWER}]}}}}"
    project = BuiltProject(cluster, tmp_path, "unnamed", OLDER, on_newer)
    steps = "RUN echo steady >/setting\nVOLUME /data\n"
    (tmp_path / "Dockerfile").write_text(f"{(tmp_path / 'Dockerfile').read_text()}{steps}")
    project.edit("same")
    project.stack("up -d --stable 0")
    project.stack("exec -T web sh -c echo>/data/rows")

    def has_data() -> bool:
        volumes = cluster.api("GET", "/stackyard/volumes")["Volumes"]
        return any(one.get("Content") == "written" for one in volumes)

    wait_for("the data to be noticed", has_data)
    with cluster.unchanged("unnamed_web"):
        assert "and stays" in project.stack("build --no-cache").stderr
        project.stack("up -d --stable 0")
        project.stack("diff --build -o ../plan.json")
        assert "and stays" in project.stack("deploy --build --plan ../plan.json").stderr
    project.stack("down --volumes --yes --rmi local")
