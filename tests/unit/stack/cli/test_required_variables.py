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


@pytest.mark.parametrize("file", [".env", "db.env"])
def test_an_unset_variable_in_an_environment_file_is_refused_and_not_named(
    cli: Cli, file: str
) -> None:
    Path("docker-compose.yml").write_text("services: {db: {image: i, env_file: db.env}}")
    Path("db.env").write_text("")
    Path(file).write_text("URL=postgres://shop:${canary}@db\n")
    cli(*DEPLOY, "--require-variables", code=2)
    assert f"{file}:1: URL: the value has a variable that is not set" in cli.err
    assert "canary" not in cli.err
    assert cli.engine.requests == []
