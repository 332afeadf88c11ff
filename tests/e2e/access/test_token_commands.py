"""The everyday commands with a remote token: each works, or is refused before it changes anything."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tools.lab.cluster import Cluster, idle, wait_for
from tools.lab.host import ROOT

RUNNER = 2
STACK = str(ROOT / ".venv/bin/stack")
UP = "up -d --resolve-image never --stable 0"


class Pipeline:
    """Commands in the project's directory, on a host that has only a remote token."""

    def __init__(self, cluster: Cluster, directory: Path) -> None:
        self._cluster = cluster
        self._directory = directory
        self._token = ""

    def use_token(self, *options: str) -> None:
        name = f"ci{len(options)}"
        created = self._cluster.stack("token", "create", name, "--stack=shop", "--remote", *options)
        self._token = created.stdout.strip()
        wait_for("the port for tokens", lambda: self._run("ls").returncode == 0)

    def works(self, command: str) -> str:
        done = self._run(command)
        assert done.returncode == 0, f"{command}: {done.stderr}"
        return done.stdout

    def is_refused(self, command: str, advice: str) -> None:
        with self._cluster.unchanged("shop_web", "shop_db"):
            done = self._run(command)
        assert done.returncode == 1, f"{command}: {done.stderr}"
        assert advice in done.stderr, command

    def _run(self, command: str) -> subprocess.CompletedProcess[str]:
        prefix = ("env", "-C", str(self._directory), f"STACK_TOKEN={self._token}", STACK)
        return self._cluster.lab.enter(RUNNER, *prefix, *command.split(), check=False)


@pytest.fixture
def pipeline(cluster: Cluster, tmp_path: Path) -> Iterator[Pipeline]:
    on_workers = idle(
        placement={"constraints": ["node.role==worker"]}, update_config={"monitor": "1s"}
    )
    service = {**on_workers, "stop_grace_period": "0s"}
    services = {
        "web": {**service, "volumes": ["/cache"]},
        "db": {**service, "volumes": ["data:/data"]},
    }
    project = {"name": "shop", "services": services, "volumes": {"data": {}}}
    (tmp_path / "compose.yaml").write_text(json.dumps(project))
    yield Pipeline(cluster, tmp_path)
    for token in cluster.rows("token", "ls"):
        cluster.stack("token", "rm", token["Name"])


@pytest.mark.variant(of="test_a_party_can_do_what_its_row_says")
def test_everyday_commands_work_or_change_nothing(cluster: Cluster, pipeline: Pipeline) -> None:
    pipeline.use_token("--allow=workers-only", "--allow=exec")
    pipeline.works(UP)
    pipeline.works("run db touch /data/migrated")
    assert pipeline.works("exec db ls /data") == "migrated\n"
    pipeline.works("exec web touch /cache/page")

    pipeline.use_token()
    [task] = cluster.running_tasks("shop_web")
    for command in ("logs web", f"logs {task.id[:12]}", "ps web", "service ps web"):
        pipeline.works(command)
    pipeline.is_refused("run db true", "a token with --allow exec")
    pipeline.is_refused("down -v -y", "leave out -v")
    pipeline.is_refused("down --rmi all", "leave out --rmi")
    pipeline.is_refused("stop blog_web", "may not use service blog_web")

    pipeline.works("stop web")
    assert not cluster.running_tasks("shop_web")
    pipeline.works("start --stable 0 web")
    [container] = cluster.containers("shop_web")
    assert cluster.enter(container, "ls", "/cache").stdout == "page\n"
    pipeline.works("restart -V --stable 0 web")
    [container] = cluster.containers("shop_web")
    assert cluster.enter(container, "ls", "/cache").stdout == ""
    pipeline.works("down -v -y web")
    assert cluster.service_names() == {"shop_db"}
    pipeline.works("down")
    assert not cluster.service_names()
