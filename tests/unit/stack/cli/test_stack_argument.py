"""Commands without a STACK take that of the project in the directory."""

from pathlib import Path

import pytest

from tests.unit.stack.cli.command_line import DEPLOY, Cli


@pytest.mark.parametrize("command", ["ps", "services", "status"])
def test_the_stack_is_the_one_that_deploy_takes(cli: Cli, command: str) -> None:
    cli(*DEPLOY)
    assert "shop_web" in cli(command)
    Path(".env").write_text("COMPOSE_PROJECT_NAME=other")
    cli(*DEPLOY)
    assert "other_web" in cli(command)
    assert "shop_web" not in cli.out


def test_an_empty_name_is_not_replaced(cli: Cli) -> None:
    cli(*DEPLOY)
    assert "shop_web" not in cli("ps", "", code=1)


@pytest.mark.parametrize("command", ["ps", "logs", "history", "wait"])
def test_without_a_project_the_name_is_asked_for(cli: Cli, command: str) -> None:
    Path("docker-compose.yml").unlink()
    cli(command, code=2)
    assert "name a STACK" in cli.err


@pytest.mark.parametrize("command", ["rollback", "unlock"])
def test_what_changes_a_stack_needs_its_name(cli: Cli, command: str) -> None:
    cli(*DEPLOY)
    cli(command, code=2)
    assert "Missing argument 'STACK'" in cli.err
