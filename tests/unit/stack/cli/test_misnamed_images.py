"""A text that names no image is refused at its line, before an engine is asked about it."""

from pathlib import Path

import pytest

from tests.unit.stack.cli.command_line import DEPLOY, Cli


@pytest.mark.parametrize("command", [DEPLOY, ("build",), ("build", "--push")], ids=" ".join)
@pytest.mark.parametrize(
    ("key", "line"),
    [
        ("image", "image: ../app"),
        ("image", "image: ${REGISTRY:-}/app"),
        ("pre_start[0].image", "pre_start: [{image: ../app}]\n    image: app"),
    ],
)
def test_no_engine_hears_of_it(cli: Cli, command: tuple[str, ...], key: str, line: str) -> None:
    Path("docker-compose.yml").write_text(f"services:\n  web:\n    {line}\n    build: .\n")
    cli(*command, code=2)
    assert f"error: docker-compose.yml:3: services.web.{key}: " in cli.err
    assert "lower case" not in cli.err
    assert not [request for request in cli.engine.requests if "/app" in str(request)]


def test_objects_are_printed_only_if_some_server_would_create_them(cli: Cli) -> None:
    Path("docker-compose.yml").write_text("services: {web: {image: shop/Web}}")
    assert cli("config", "--objects", code=2) == ""
    assert "lower case" in cli.err

    Path("docker-compose.yml").write_text("services: {web: {image: web, cap_add: [NET_ADMN]}}")
    assert "NET_ADMN" in cli("config", "--objects")
    assert cli.err.endswith(" (stack deploy fails)\n")
