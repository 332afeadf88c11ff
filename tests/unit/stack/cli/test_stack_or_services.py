"""A service in place of a stack does what Compose does, unless a stack has that name."""

import io
import json
from pathlib import Path

import pytest

from tests.unit.stack.cli.command_line import DEPLOY, Cli

FILE = """
services:
  web: {image: i, depends_on: [db]}
  db: {image: j}
  cache: {image: k, volumes: ["kept:/data"]}
  tool: {image: l, profiles: [tools]}
volumes: {kept: }
"""


@pytest.fixture(autouse=True)
def project(cli: Cli) -> None:
    Path("docker-compose.yml").write_text(FILE)


def listed(cli: Cli, *words: str) -> list[str]:
    return sorted(cli(*words, "--format", "{{.Name}}").split())


def test_ps_lists_the_tasks_of_services(cli: Cli) -> None:
    cli(*DEPLOY)
    assert listed(cli, "ps", "web") == ["shop_web.1"]
    assert listed(cli, "ps", "web", "shop_db") == ["shop_db.1", "shop_web.1"]
    cli("ps", "tool", code=1)
    assert "'stack up -d tool' deploys it" in cli.err


def test_a_stack_wins_over_a_service_unless_the_project_is_named(cli: Cli) -> None:
    cli(*DEPLOY)
    cli("-p", "web", *DEPLOY)
    assert listed(cli, "ps", "web") == ["web_cache.1", "web_db.1", "web_web.1"]
    assert listed(cli, "-p", "shop", "ps", "web") == ["shop_web.1"]
    assert cli("config", "web").startswith("name: web\n")
    cli.engine.log_queries.clear()
    cli("-p", "shop", "logs", "web")
    assert len(cli.engine.log_queries) == 1
    cli("status", "web")
    cli(*DEPLOY, "web")
    assert "new stack" not in cli.err


@pytest.mark.parametrize("names", ["web shop", "web wbe", "shop other"])
def test_services_and_stacks_are_not_mixed(cli: Cli, names: str) -> None:
    cli(*DEPLOY)
    assert cli("ps", *names.split(), code=2) == ""


@pytest.mark.parametrize(
    ("command", "advice"),
    [
        ("services web", "stack ps web"),
        ("status web", "stack ps web"),
        ("status tool", "stack ps tool"),
        ("history web", "stack history shop"),
        ("rollback web", "stack service rollback web"),
        ("unlock web", "stack unlock shop"),
        ("import web -o out", "stack import -o out shop"),
        ("deploy web", "stack up -d web"),
        ("deploy --dry-run web", "stack up -d web"),
        ("diff web", "stack up -d web"),
    ],
)
def test_a_command_that_compose_lacks_refuses_a_service(
    cli: Cli, command: str, advice: str
) -> None:
    cli(*DEPLOY)
    cli(*command.split(), code=2)
    assert "is a service of shop, not a stack" in cli.err
    assert f"'{advice}'" in cli.err
    assert cli.engine.requests == []


def test_a_first_stack_may_have_the_name_of_a_service(cli: Cli) -> None:
    cli(*DEPLOY, "web")
    assert "the whole project becomes a new stack named web" in cli.err
    assert "web_db" in listed(cli, "services", "web")


def test_the_form_of_docker_always_names_a_stack(cli: Cli) -> None:
    cli(*DEPLOY)
    assert cli("config", "-c", "docker-compose.yml", "web").startswith("name: web\n")
    cli(*DEPLOY, "-c", "docker-compose.yml", "web")
    assert "web_db" in listed(cli, "services", "web")


def test_the_name_of_the_project_is_always_the_stack(cli: Cli) -> None:
    Path("docker-compose.yml").write_text(f"name: web\n{FILE}")
    cli(*DEPLOY, "web")
    assert "new stack" not in cli.err
    assert "web_cache" in listed(cli, "services", "web")


def test_config_prints_services_with_their_dependencies(cli: Cli) -> None:
    shown = json.loads(cli("config", "--format", "json", "web"))
    assert (shown["name"], sorted(shown["services"])) == ("shop", ["db", "web"])
    assert "volumes" not in shown
    assert cli("config", "--images", "tool", "db").split() == ["j", "l"]


def test_config_of_a_service_needs_no_cluster(cli: Cli) -> None:
    cli.host += ".missing"
    assert cli("config", "--images", "db") == "j\n"


def test_standard_input_is_read_once(cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(FILE.encode())))
    assert cli("-f", "-", "config", "--images", "db") == "j\n"


def test_wait_ends_with_the_exit_code_of_a_service(cli: Cli) -> None:
    cli(*DEPLOY)
    cli("wait", "--timeout", "0", "db", code=5)
    assert "shop_db.1" in cli.err
    for task in cli.engine.tasks:
        task["Status"] = {"State": "failed", "ContainerStatus": {"ExitCode": 7}}
    assert cli("wait", "db", code=7) == "shop_db.1 exited with code 7\n"
    for task in cli.engine.tasks:
        task["Status"] = {"State": "rejected", "Err": "no such image"}
    cli("wait", "db", code=1)
    assert "no such image" in cli.err
