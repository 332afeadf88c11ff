"""Third-party tools against a manager's socket, as `scripts/fetch-test-tools` installs them."""

import contextlib
import json
import os
import shutil
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tools.lab.cluster import MANAGER, Cluster, wait_for
from tools.lab.host import environment
from tools.lab.programs import missing_tool, tool
from tools.support.free_port import free_port

SCRIPTS = Path(__file__).parent / "client_scripts"
IMAGE = "stackyard/test:1"
LOOPBACK = "127.0.0.1"


def endpoint(cluster: Cluster) -> str:
    return f"unix://{cluster.lab.host(MANAGER).stackd_socket}"


def run(command: list[str | Path], cluster: Cluster, directory: Path, **variables: str) -> str:
    env = {**environment(), "DOCKER_HOST": endpoint(cluster), "HOME": str(directory), **variables}
    done = subprocess.run(
        command,
        cwd=directory,
        env=env,
        capture_output=True,
        text=True,
        timeout=240,
        check=False,
    )
    assert done.returncode == 0, f"{done.stdout[-3000:]}\n{done.stderr[-3000:]}"
    return done.stdout


@contextlib.contextmanager
def running(command: list[str | Path], directory: Path) -> Iterator[Path]:
    """Run a server as long as the context is open; gives its log."""
    log = directory / "server.log"
    env = {k: v for k, v in os.environ.items() if not k.startswith("DOCKER_")}
    with log.open("wb") as output:
        process = subprocess.Popen(command, cwd=directory, stdout=output, stderr=output, env=env)
        try:
            yield log
        finally:
            process.terminate()
            process.wait(30)


def ask(port: int, path: str) -> Any:
    with urllib.request.urlopen(f"http://{LOOPBACK}:{port}{path}", timeout=5) as answer:
        return json.load(answer)


@pytest.mark.variant(of="test_docker_pys_own_tests_pass")
def test_an_ansible_playbook_is_idempotent(cluster: Cluster, tmp_path: Path) -> None:
    directory = tool("ansible")
    variables = {
        "PYTHONPATH": str(directory),
        "ANSIBLE_COLLECTIONS_PATH": str(directory),
        "ANSIBLE_HOME": str(tmp_path / "ansible"),
        "ANSIBLE_REMOTE_TEMP": str(tmp_path / "ansible/remote"),  # by default in root's real home
        "ANSIBLE_STDOUT_CALLBACK": "ansible.builtin.default",
        "ANSIBLE_NOCOLOR": "1",
        "LC_ALL": "C.UTF-8",
    }
    command: list[str | Path] = [sys.executable, "-m", "ansible", "playbook", "-i", "localhost,"]
    command.append(SCRIPTS / "playbook.yml")

    def recap(*options: str) -> dict[str, int]:
        line = run([*command, *options], cluster, tmp_path, **variables).strip().splitlines()[-1]
        return {k: int(v) for k, _, v in (word.partition("=") for word in line.split()) if v}

    first = recap()
    assert first["failed"] == 0
    assert first["changed"] >= 6
    cluster.wait_running("ansible_web", 2)
    again = recap("--skip-tags", "question")
    assert again["ok"] >= 6
    assert again["changed"] == 0


@pytest.mark.variant(of="test_the_docker_cli_deploys_scales_and_removes_a_stack")
def test_python_on_whales_works(cluster: Cluster, tmp_path: Path) -> None:
    variables = {"PYTHONPATH": str(tool("python-on-whales"))}
    said = run([sys.executable, SCRIPTS / "whales.py", IMAGE], cluster, tmp_path, **variables)
    assert said.splitlines()[-1] == "done"


@pytest.mark.variant(of="test_docker_pys_own_tests_pass")
def test_dockerode_works(cluster: Cluster, tmp_path: Path) -> None:
    if shutil.which("node") is None:
        missing_tool("needs node (Debian: nodejs)")
    modules = tool("dockerode") / "node_modules"
    command: list[str | Path] = ["node", SCRIPTS / "dockerode.js"]
    command += [str(cluster.lab.host(MANAGER).stackd_socket), IMAGE]
    said = run(command, cluster, tmp_path, NODE_PATH=str(modules))
    assert said.splitlines()[-1] == "done"


@pytest.mark.variant(of="test_docker_pys_own_tests_pass")
def test_prometheus_discovers_nodes_services_and_tasks(cluster: Cluster, tmp_path: Path) -> None:
    program = tool("prometheus") / "usr/bin/prometheus"
    host = endpoint(cluster)
    jobs = [
        {"job_name": role, "dockerswarm_sd_configs": [{"host": host, "role": role, **period}]}
        for role in ("nodes", "services", "tasks")
        for period in [{"refresh_interval": "1s"}]
    ]
    config = tmp_path / "prometheus.json"
    config.write_text(json.dumps({"scrape_configs": jobs}))
    port = ("--publish", "mode=host,target=8080")
    create = ("service", "create", "--detach", "--no-resolve-image", *port, "--label", "tier=front")
    cluster.docker(*create, "--replicas", "2", "--name", "shop", IMAGE)
    cluster.wait_running("shop", 2)
    api = free_port()

    def targets(job: str) -> list[dict[str, str]]:
        found = ask(api, "/api/v1/targets")["data"]
        every = [*found["activeTargets"], *found["droppedTargets"]]
        return [one["discoveredLabels"] for one in every if one["discoveredLabels"]["job"] == job]

    command = [program, f"--config.file={config}", f"--web.listen-address={LOOPBACK}:{api}"]
    with running([*command, f"--storage.tsdb.path={tmp_path / 'data'}"], tmp_path):
        wait_for("the nodes", lambda: len(targets("nodes")) == 3)
        meta = "__meta_dockerswarm"
        assert {one[f"{meta}_node_hostname"] for one in targets("nodes")} == {"h1", "h2", "h3"}
        wait_for("the tasks", lambda: len(targets("tasks")) == 2)
        (first, _) = targets("tasks")
        assert first[f"{meta}_service_name"] == "shop"
        assert first[f"{meta}_service_label_tier"] == "front"
        assert first[f"{meta}_task_desired_state"] == "running"
