"""Third-party tools against a manager's socket, as `scripts/fetch-test-tools` installs them."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tools.lab.cluster import MANAGER, Cluster
from tools.lab.host import environment
from tools.lab.programs import missing_tool, tool

SCRIPTS = Path(__file__).parent / "client_scripts"
IMAGE = "stackyard/test:1"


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
