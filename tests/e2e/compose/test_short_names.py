"""Two projects with the same services on one cluster: each directory reaches only its own."""

import json
import subprocess
from pathlib import Path
from typing import Any

import pytest

from tests.support.terminal_session import TerminalSession
from tools.lab.cluster import COMMAND_LIMIT_S, MANAGER, Cluster, lean, wait_for
from tools.lab.host import ROOT, environment

STACK = str(ROOT / ".venv/bin/stack")
UP = ("up", "-d", "--stable", "0")


class Project:
    """Types commands in the directory of a project."""

    def __init__(self, cluster: Cluster, directory: Path, services: dict[str, Any]) -> None:
        self.directory = directory
        self.stack = [STACK, "-H", f"unix://{cluster.lab.host(MANAGER).stackd_socket}"]
        directory.mkdir()
        self.declare(services)

    def declare(self, services: dict[str, Any]) -> None:
        (self.directory / "compose.yaml").write_text(json.dumps({"services": services}))

    def __call__(self, *words: str, code: int = 0) -> str:
        done = subprocess.run(
            [*self.stack, *words],
            cwd=self.directory,
            env=environment(),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=COMMAND_LIMIT_S,
            check=False,
        )
        assert done.returncode == code, (words, done.stdout, done.stderr)
        return done.stdout + done.stderr


@pytest.mark.variant(of="test_a_service_that_is_not_deployed_is_not_found_in_another_stack")
def test_a_short_name_in_staging_never_reaches_production(cluster: Cluster, tmp_path: Path) -> None:
    prod = Project(cluster, tmp_path / "prod", {"ledger": lean()})
    staging = Project(cluster, tmp_path / "staging", {"ledger": lean()})
    prod(*UP)
    (container,) = cluster.container_ids("prod_ledger")
    # Services may have names, such as "db", with which the ID of a container or a service begins.
    names = ("ledger", container[:3], cluster.service("prod_ledger")["ID"][:3])
    staging.declare({name: lean() for name in names})
    for name in names:
        assert f"staging_{name} not found" in staging("exec", name, "touch", "/tmp/x", code=1)
        staging("cp", "compose.yaml", f"{name}:/tmp/x", code=1)
        staging("service", "rm", name, code=1)
    staging(*UP, "ledger")
    staging("exec", "ledger", "touch", "/tmp/x")
    prod("exec", "ledger", "test", "!", "-e", "/tmp/x")
    staging("exec", container[:12], "true")

    command = [*staging.stack, "--project-directory", str(staging.directory)]
    with TerminalSession([*command, "service", "rm", "ledger"], env=environment()) as session:
        asked = session.wait_for("Remove staging_ledger", limit_s=COMMAND_LIMIT_S)
        assert f"Cluster: h{MANAGER} (unix://" in asked
        session.type("n\n")
        assert session.exit_code(limit_s=COMMAND_LIMIT_S) == 1


@pytest.mark.variant(of="test_the_commands_of_a_readme_have_the_results_of_docker_compose")
def test_the_advice_in_place_of_compose_commands_works(cluster: Cluster, tmp_path: Path) -> None:
    script = "trap 'echo reloaded' HUP; trap 'exit 0' TERM; while true; do sleep 1 & wait; done"
    shop = Project(cluster, tmp_path / "shop", {"web": {**lean(), "command": ["sh", "-c", script]}})
    shop(*UP, "--scale", "web=0")
    assert not cluster.containers("shop_web")
    shop(*UP)
    shop("exec", "web", "kill", "-HUP", "1")
    wait_for("the signal", lambda: "reloaded" in shop("logs", "web"))
    shop("cp", "web:/etc/hostname", ".")
    assert (shop.directory / "hostname").read_text()
    shop("service", "rollback", "web")


@pytest.mark.variant(of="test_the_commands_of_a_readme_have_the_results_of_docker_compose")
def test_commands_for_stacks_take_services(cluster: Cluster, tmp_path: Path) -> None:
    script = "until [ -e /tmp/go ]; do sleep 0.2; done; sleep 1; exit 7"
    check = {**lean(restart_policy={"condition": "none"}), "command": ["sh", "-c", script]}
    shop = Project(cluster, tmp_path / "shop", {"web": lean(replicas=2), "check": check})
    shop(*UP)
    names = ("--format", "{{.Name}}")
    assert shop("ps", "web", *names).split() == ["shop_web.1", "shop_web.2"]
    wait_for("the usage", lambda: shop("top", "check", *names).split() == ["shop_check.1"])
    assert "'stack up -d web'" in shop("deploy", "web", code=2)
    shop("wait", "--timeout", "1", "check", code=5)
    shop("exec", "check", "touch", "/tmp/go")
    assert shop("wait", "check", code=7) == "shop_check.1 exited with code 7\n"

    shop("down")
    shop("-p", "web", *UP, "web")
    shop("rm", "web")
    shop("history", "web")  # a stack that can still be restored counts as a stack
    shop("rollback", "--stable", "0", "web")
    assert cluster.service_names() == {"web_web"}
