"""An error about a large input names its place and remedy, and abridges the value."""

from pathlib import Path

import pytest

from tests.unit.stack.cli.command_line import Cli


@pytest.mark.parametrize(("command", "code"), [(("check",), 1), (("deploy", "shop"), 2)])
@pytest.mark.parametrize(
    ("setting", "remedy"), [("mem_limit", "write it like 512m"), ("stop_signal", "such as SIGTERM")]
)
@pytest.mark.parametrize("value", ["x" * 5000, "x " * 2500], ids=["one word", "many words"])
def test_a_long_value_is_abridged(cli: Cli, command, code, setting, remedy, value) -> None:
    Path("long.yml").write_text(f"services:\n  web:\n    image: i\n    {setting}: {value}")
    said = cli(*command, "-c", "long.yml", code=code) + cli.err
    (line,) = (line for line in said.splitlines() if remedy in line)
    assert f"services.web.{setting}" in line
    assert len(line) < 400


@pytest.mark.parametrize("command", [("service", "create"), ("run",)])
def test_ranges_of_published_ports_are_counted(cli: Cli, command) -> None:
    cli(*command, "--publish", "1-40000:80", "--publish", "1-40000:1-40000/udp", "web", code=2)
    assert "--publish: 80000 ports, with ranges expanded, but the limit is 65535" in cli.err
