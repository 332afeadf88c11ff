"""In a project, a short name means a service of that project and of no other."""

from pathlib import Path

import pytest

from tests.unit.stack.cli.command_line import Cli

UP = ("up", "-d", "--stable", "0")
FILE = """
services:
  web: {image: i}
  db: {image: i, profiles: [data]}
"""
COMMANDS = [
    "exec db true",
    "exec db.1 true",
    "attach db",
    "cp docker-compose.yml db:/tmp/x",
    "cp db:/tmp/x x",
    "logs db",
    "port-forward db 0:80",
    "stop db",
    "start db",
    "restart db",
    "service ps db",
    "service logs db",
    "service inspect db",
    "service scale db=2",
    "service update --force db",
    "service rollback db",
    "service rm db",
    "service run db",
    "service runs db",
]


@pytest.fixture(autouse=True)
def production(cli: Cli) -> None:
    Path("docker-compose.yml").write_text(FILE)
    cli("-p", "prod", "--profile", "data", *UP)


def assert_nothing_was_done(cli: Cli) -> None:
    assert cli.engine.requests == []
    assert cli.out == ""


@pytest.mark.parametrize("command", COMMANDS)
def test_a_service_that_is_not_deployed_is_not_found_in_another_stack(
    cli: Cli, command: str
) -> None:
    for deploys_the_rest in (False, True):
        if deploys_the_rest:
            cli(*UP)
        cli(*command.split(), code=1)
        assert "service shop_db not found" in cli.err
        assert "did you mean prod_db?" in cli.err
        assert_nothing_was_done(cli)


@pytest.mark.parametrize("command", [*COMMANDS, "run db"])
def test_a_broken_file_does_not_hand_the_name_to_another_stack(cli: Cli, command: str) -> None:
    Path("docker-compose.yml").write_text("services: [")
    cli(*command.split(), code=2)
    assert "invalid YAML" in cli.err
    assert "unknown what db means here" in cli.err
    assert_nothing_was_done(cli)


def test_a_full_name_needs_no_readable_file(cli: Cli) -> None:
    Path("docker-compose.yml").write_text("services: [")
    assert "prod_db" in cli("service", "ps", "prod_db")


def test_the_project_is_found_from_a_subdirectory(
    cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    Path("src").mkdir()
    monkeypatch.chdir("src")
    cli("service", "ps", "db", code=1)
    assert "service shop_db not found" in cli.err


def test_options_and_the_variable_choose_a_project_in_any_directory(
    cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir("..")
    assert "prod_db" in cli("service", "ps", "db")
    cli("-f", "shop/docker-compose.yml", "service", "ps", "db", code=1)
    cli("-p", "staging", "service", "ps", "db", code=1)
    monkeypatch.setenv("COMPOSE_PROJECT_NAME", "staging")
    cli("service", "ps", "db", code=1)
    assert "service staging_db not found" in cli.err


def test_the_advice_deploys_the_service_of_the_chosen_project(cli: Cli) -> None:
    Path("other.yml").write_text("services: {cache: {image: i}}")
    chosen = ("-p", "test", "-f", "other.yml")
    cli(*chosen, "service", "ps", "cache", code=1)
    assert "'stack -p test -f other.yml up -d cache' deploys it" in cli.err
    cli(*chosen, *UP, "cache")
    assert "test_cache" in cli(*chosen, "service", "ps", "cache")


def test_a_declared_name_is_not_the_beginning_of_an_id(cli: Cli) -> None:
    start = cli("service", "ls", "-q").split()[0][:-1]
    Path("docker-compose.yml").write_text(f"services: {{'{start}': {{image: i}}}}")
    for command in (f"service rm {start}", f"exec {start} true", f"logs {start}"):
        cli(*command.split(), code=1)
        assert f"service shop_{start} not found" in cli.err
        assert_nothing_was_done(cli)


def test_a_name_that_a_service_outside_all_stacks_has_too_is_refused(cli: Cli) -> None:
    cli("service", "create", "--detach", "--name", "web", "i")
    assert "shop_web" not in cli("service", "inspect", "web")
    cli(*UP)
    cli("service", "rm", "web", code=2)
    assert "write shop_web for the first" in cli.err
    assert_nothing_was_done(cli)
