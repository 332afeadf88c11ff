import json

from stack.version import package_version
from tests.unit.stack.cli.command_line import Cli


def test_versions_of_client_daemon_and_engine_are_listed(cli: Cli) -> None:
    cli.engine.components = [{"Name": "Engine", "Version": "20.10.24"}]
    cli.engine.components += [{"Name": "stackd", "Version": "0.1.1"}]
    found = json.loads(cli("version", "--json"))
    assert [(one["Name"], one["Version"]) for one in found] == [
        ("stack", package_version()),
        ("stackd", "0.1.1"),
        ("engine", "20.10.24"),
    ]


def test_a_docker_engine_has_no_stackd_version(cli: Cli) -> None:
    assert cli("version", "--format", "{{.Name}}").split() == ["stack", "engine"]
    assert "this is a Docker Engine, not stackd" in cli.err


def test_the_version_of_the_client_is_shown_without_a_server(cli: Cli) -> None:
    cli.host = "unix:///nonexistent/engine.sock"
    assert package_version() in cli("version", code=1)
    assert "cannot connect" in cli.err
    assert cli("--version") == f"stack, version {package_version()}\n"
