"""The recipe in docs/reference/databases.md takes a real PostgreSQL from 15 to 17, and back."""

import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from tests.support.newer_postgres import NEW_POSTGRES, OLD_POSTGRES, add_newer_postgres
from tools.lab.cluster import WORKERS, Cluster, lean, wait_for
from tools.lab.engine import image_archive
from tools.lab.host import ROOT

HOME = WORKERS[0]
PAGE = (ROOT / "docs/reference/databases.md").read_text()
ROWS = "create table items as select generate_series(1, 1000) as id"


class Project:
    """The page's compose file with an application; no other node may keep its backups."""

    def __init__(self, cluster: Cluster, directory: Path) -> None:
        self._cluster = cluster
        self._file = directory / "compose.yaml"

    def use(self, image: str) -> None:
        project = yaml.safe_load(re.findall(r"```yaml\n(.*?)```", PAGE, re.DOTALL)[0])
        deploy = lean(placement={"constraints": ["node.labels.data==yes"]})["deploy"]
        db = project["services"]["db"]
        db |= {"image": image, "deploy": deploy, "network_mode": "none"}
        db["environment"]["POSTGRES_PASSWORD"] = "for-the-test"
        db["healthcheck"]["interval"] = "1s"
        project["volumes"]["data"]["x-stack"]["before_deploy"] = True
        project["services"]["web"] = {**lean(), "stop_grace_period": "0s"}
        self._file.write_text(json.dumps({"name": "shop", **project}))

    def type(self, line: str, *, code: int = 0) -> str:
        _, *words = line.split()
        if words[0] == "up":
            words += ("--resolve-image", "never", "--stable", "0")  # the lab has no registry
        done = self._cluster.stack("-f", str(self._file), *words, code=code)
        return done.stdout + done.stderr

    def query(self, statement: str) -> str:
        psql = ("psql", "-U", "app", "-qAtc", statement)
        return self._cluster.stack("exec", "shop_db", *psql).stdout.strip()


@pytest.fixture
def project(cluster: Cluster, tmp_path: Path) -> Iterator[Project]:
    cluster.lab.load_images(HOME, image_archive("databases"))
    add_newer_postgres(cluster.lab, HOME, tmp_path)
    cluster.stack("node", "update", "--label-add", "data=yes", f"h{HOME}")
    yield Project(cluster, tmp_path)
    cluster.stack("rm", "shop", code=None)
    cluster.stack("backup", "rm", "shop_data", code=None)


def assert_serves_all_rows(cluster: Cluster, project: Project, version: str) -> None:
    assert cluster.rows("status", "shop")[0]["phase"] == "running"
    doctor = cluster.stack("cluster", "doctor", code=None).stdout
    shown = project.type("stack status shop") + project.type("stack wait shop --stable 0")
    assert not re.search("paused|roll ?back", shown + doctor)
    assert project.query("show server_version").startswith(version)
    assert project.query("select count(*) from items") == "1000"


@pytest.mark.variant(of="test_all_rows_come_back_and_nothing_damaged_counts_as_a_backup")
def test_all_rows_reach_the_new_version_and_no_command_advises_a_rollback(
    cluster: Cluster, project: Project
) -> None:
    recipe = PAGE.partition("### Upgrade")[2].partition("\n## ")[0]
    blocks = re.findall(r"```sh\n(.*?)```", recipe, re.DOTALL)
    backing_up, [deploying], [restoring, reading, starting] = map(str.splitlines, blocks)
    project.use(OLD_POSTGRES)
    project.type(starting)
    project.query(ROWS)
    wait_for("the volume to be reported", lambda: cluster.rows("volume", "ls"))
    said = "".join(map(project.type, backing_up))
    assert f"loss of h{HOME}" in said
    restoring = restoring.replace("ID", cluster.rows("backup", "ls", "shop_data")[0]["ID"])

    for image, version in ((NEW_POSTGRES, "17."), (OLD_POSTGRES, "15.")):
        project.use(image)
        for line in (deploying, restoring, reading):
            project.type(line)
        assert_serves_all_rows(cluster, project, version)

    # The new version refuses the old files, so the old one can return.
    project.use(NEW_POSTGRES)
    assert "database files are incompatible" in project.type(reading, code=3)
    assert project.query("select count(*) from items") == "1000"

    # A restore repairs such a deployment if it was not rolled back.
    project.type(f"{reading} --no-atomic", code=1)
    wait_for("the pause", lambda: "paused" in str(cluster.service("shop_db")["UpdateStatus"]))
    project.type(restoring)
    assert_serves_all_rows(cluster, project, "17.")

    project.type(starting)
    cluster.wait_running("shop_web", 1)
