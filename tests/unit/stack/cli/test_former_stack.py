"""A stack that an earlier release deployed without the current directory's .env is not left."""

from pathlib import Path

import pytest

from tests.unit.stack.cli.command_line import DEPLOY, Cli

FILE = """
services: {db: {image: i, volumes: ["data:/data", "${FILES:-/srv/a}:/files"]}}
volumes: {data: }
"""
AS_BEFORE = (*DEPLOY, "-c", "docker/compose.yaml")  # takes no variables of the current directory


@pytest.fixture(autouse=True)
def project(cli: Cli) -> None:
    Path("docker").mkdir()
    Path("docker/compose.yaml").write_text(FILE)
    Path(".env").write_text("COMPOSE_FILE=docker/compose.yaml\nCOMPOSE_PROJECT_NAME=shop\n")


def names(cli: Cli) -> list[str]:
    return sorted(service["Spec"]["Name"] for service in cli.engine.services.values())


@pytest.mark.parametrize("command", [DEPLOY, ("diff",), ("deploy", "--dry-run")])
def test_no_second_stack_is_made_unasked(cli: Cli, command: tuple[str, ...]) -> None:
    cli(*AS_BEFORE)
    cli(*command, code=2)
    assert cli.engine.requests == []
    assert "would be named shop, but service docker_db exists" in cli.err
    assert f"did not use the variables of {Path.cwd()}/.env" in cli.err


def test_a_name_from_a_variable_in_the_file_counts_too(cli: Cli) -> None:
    Path("docker/compose.yaml").write_text("name: ${NAME:-old}" + FILE)
    Path(".env").write_text("COMPOSE_FILE=docker/compose.yaml\nNAME=new\n")
    cli(*AS_BEFORE)
    cli(*DEPLOY, code=2)
    assert "`stack deploy old`" in cli.err


def test_either_name_can_be_given_and_the_new_one_only_once(cli: Cli) -> None:
    cli(*AS_BEFORE)
    cli(*DEPLOY, "docker")
    assert names(cli) == ["docker_db"]
    cli(*DEPLOY, "shop")
    cli(*DEPLOY)
    assert names(cli) == ["docker_db", "shop_db"]
    assert "earlier" not in cli.err


def test_another_project_under_the_former_name_is_no_obstacle(cli: Cli) -> None:
    cli(*DEPLOY, "docker", "-c", "docker-compose.yml")
    Path("docker/compose.yaml").write_text(FILE.replace("db:", "cache:"))
    cli(*DEPLOY)
    assert "shop_cache" in names(cli)


def test_the_volumes_of_a_removed_stack_are_not_left_either(cli: Cli) -> None:
    cli.engine.volumes = [{"Name": "docker_data"}]
    cli(*DEPLOY, code=2)
    assert "volume docker_data exists" in cli.err


def test_a_mount_that_gets_another_source_is_a_warning(cli: Cli) -> None:
    cli(*AS_BEFORE)
    Path(".env").write_text("COMPOSE_FILE=docker/compose.yaml\nFILES=/srv/b\n")
    said = "service docker_db gets /srv/b at /files, and its data stays in /srv/a; earlier"
    cli("diff", code=10)
    assert said in cli.err
    cli(*DEPLOY)
    assert said in cli.err
    cli(*DEPLOY)
    assert "earlier" not in cli.err


def test_a_plan_does_not_depend_on_the_former_reading(cli: Cli) -> None:
    cli("diff", "-o", "plan.json", code=10)
    cli(*AS_BEFORE, "--plan", "plan.json")
    assert names(cli) == ["shop_db"]
