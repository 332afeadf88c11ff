"""``--require-variables`` keeps a pipeline without the project's .env from deploying empty values."""

from pathlib import Path

import pytest

from tests.unit.stack.cli.command_line import DEPLOY, Cli

FILE = "services: {db: {image: i, environment: ['A=${DB_USER}', 'B=$DB_KEY', 'C=${DB_MODE:-}']}}"


@pytest.mark.parametrize("command", ["deploy", "deploy --build", "deploy --dry-run", "up -d"])
def test_all_unset_variables_are_named_and_nothing_is_deployed(cli: Cli, command: str) -> None:
    Path("docker-compose.yml").write_text(FILE)
    cli(*command.split(), "--require-variables", code=2)
    assert "variable DB_USER is not set" in cli.err
    assert "variable DB_KEY is not set" in cli.err
    assert cli.engine.requests == []


def test_variables_that_are_empty_or_have_a_default_are_accepted(cli: Cli) -> None:
    Path("docker-compose.yml").write_text(FILE)
    Path(".env").write_text("DB_USER=shop\nDB_KEY=\n")
    cli(*DEPLOY, "--require-variables")
    assert len(cli.engine.services) == 1
