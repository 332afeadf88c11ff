"""Short commands spend most of their time importing, so they import only what they use."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.unit.stack.cli.command_line import Cli

PLAIN = "services: {web: {image: 'web:1', ports: ['80:80'], deploy: {replicas: 2}}}"
DEPLOY = "deploy -d --resolve-image never shop"

NEVER = {"tabulate", "email", "ssl", "tarfile", "subprocess"}
NOT_IN_LISTINGS = {"msgspec", "yaml", "hashlib", "stack.compose.types"}


def imported_by(cli: Cli, line: str) -> set[str]:
    code = (
        "import sys; before = set(sys.modules); from stack.cli.main import run;"
        "assert run(sys.argv[1:]) == 0;"
        "print(*set(sys.modules) - before)"
    )
    command = [sys.executable, "-c", code, "-H", cli.host, *line.split()]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return set(done.stdout.splitlines()[-1].split())


@pytest.mark.parametrize(
    ("line", "unneeded", "most_of_ours"),
    [
        ("--help", {*NOT_IN_LISTINGS, "socket", "pathlib"}, 25),
        ("ls", NOT_IN_LISTINGS, 58),
        ("ps shop", NOT_IN_LISTINGS, 58),
        ("services shop", NOT_IN_LISTINGS, 58),
        ("node ls", {*NOT_IN_LISTINGS, "stack.hosts"}, 59),
        ("status shop", {"yaml", "hashlib", "stack.project_files"}, 79),
        ("config", {"stack.project_files", "stack.engine_api.go_template"}, 160),
        (DEPLOY, {"stack.project_files", "cluster.rules"}, 201),
    ],
)
def test_a_short_command_imports_little(
    cli: Cli, line: str, unneeded: set[str], most_of_ours: int
) -> None:
    Path("docker-compose.yml").write_text(PLAIN)
    cli(*DEPLOY.split())
    modules = imported_by(cli, line)
    assert sorted(modules & (NEVER | unneeded)) == []
    ours = sorted(name for name in modules if name.startswith(("stack.", "cluster.")))
    assert len(ours) <= most_of_ours, "import the new modules with `lazy import`"


def test_a_first_deployment_of_one_image_imports_no_threads_and_no_state_of_the_cluster(
    cli: Cli,
) -> None:
    Path("docker-compose.yml").write_text(PLAIN)
    unneeded = {"concurrent.futures", "cluster.model.tasks.task", "cluster.model.nodes.node"}
    assert sorted(imported_by(cli, "deploy -d shop") & unneeded) == []
