"""The client keeps writers apart where the server does not, as on Docker Swarm."""

from pathlib import Path

from tests.unit.stack.cli.command_line import DEPLOY, Cli


def write(name: str, mount: str = "data:/data") -> None:
    text = f"services: {{{name}: {{image: i, volumes: ['{mount}']}}}}\nvolumes: {{data: }}"
    Path("docker-compose.yml").write_text(text)


def test_prune_removes_the_old_writer_before_the_new_one_is_created(cli: Cli) -> None:
    write("db")
    cli(*DEPLOY)
    write("pg")
    cli(*DEPLOY, "--prune")
    assert "both write to shop_data, so shop_db is removed first" in cli.err
    assert cli.engine.requests[0].startswith("DELETE /services/")
    assert "POST /services/create" in cli.engine.requests


def test_without_prune_the_second_writer_gets_a_warning(cli: Cli) -> None:
    write("db")
    cli(*DEPLOY)
    write("pg")
    cli(*DEPLOY)
    assert "which can destroy a database: --prune removes shop_db" in cli.err


def test_the_socket_of_the_engine_is_no_data(cli: Cli) -> None:
    for name in ("old", "new"):
        write(name, "/var/run/docker.sock:/var/run/docker.sock")
        cli(*DEPLOY, "--prune")
    assert cli.engine.requests[0] == "POST /services/create"
