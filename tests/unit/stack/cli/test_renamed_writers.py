"""The client keeps writers apart where the server does not, as on Docker Swarm."""

from pathlib import Path

from tests.unit.stack.cli.command_line import DEPLOY, Cli


def write(name: str, mount: str = "data:/data") -> None:
    text = f"services: {{{name}: {{image: i, volumes: ['{mount}']}}}}\nvolumes: {{data: }}"
    Path("docker-compose.yml").write_text(text)


def test_the_socket_of_the_engine_is_no_data(cli: Cli) -> None:
    for name in ("old", "new"):
        write(name, "/var/run/docker.sock:/var/run/docker.sock")
        cli(*DEPLOY, "--prune")
    assert cli.engine.requests[0] == "POST /services/create"
