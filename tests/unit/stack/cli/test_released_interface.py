"""The commands and options of all releases are still accepted, whether help lists them or not.

`released_interface.json` has them as the help of those releases showed them.
"""

from __future__ import annotations

import json
from pathlib import Path

import click
import pytest
from click.shell_completion import ShellComplete

from cluster.daemon.netd_command import netd
from cluster.daemon.stackd_command import stackd
from stack.cli.commands import SECOND_SPELLINGS
from stack.cli.root_command import cli as stack
from tests.unit.stack.cli.command_line import Cli

PROGRAMS = {"stack": stack, "stackd": stackd, "stack-netd": netd}
RELEASED = json.loads(Path(__file__).with_name("released_interface.json").read_text())
# The help of these two could not be shown in the release that had these names.
RELEASED["stack volume restore"] = ["--generation", "--node", "--yes", "-y"]
RELEASED["stack service run"] = ["--detach", "-d"]


def resolved(line: str) -> click.Context:
    """Find a command as click does when it runs one."""
    program, *words = line.split()
    command = PROGRAMS[program]
    context = click.Context(command, **command.context_settings)
    words.append("--help")
    while not words[0].startswith("-"):
        _, command, words = command.resolve_command(context, words)
        context = click.Context(command, parent=context, **command.context_settings)
    return context


@pytest.mark.parametrize("line", RELEASED)
def test_a_released_command_accepts_its_released_options(line: str) -> None:
    context = resolved(line)
    for option in RELEASED[line]:
        name, _, choice = option.partition("=")
        *_, (parameter, *_) = context.command.make_parser(context).parse_args([name, "value"])
        assert isinstance(parameter, click.Option), option
        if choice:
            assert choice in parameter.type.choices, option


@pytest.mark.parametrize("line", ["", "volume", "cluster", "backup offsite"])
def test_help_and_completion_list_no_former_command(cli: Cli, line: str) -> None:
    former = {name.split()[-1] for name in SECOND_SPELLINGS if name.rpartition(" ")[0] == line}
    assert former
    listed = cli(*line.split(), "--help").partition("Commands:")[2]
    assert not former & {row.split()[0] for row in listed.splitlines() if row}
    assert completed(line, "")
    assert not former & completed(line, "")


@pytest.mark.parametrize("line", ["volume rm", "backup restore", "cluster restore"])
def test_help_and_completion_list_no_former_option(cli: Cli, line: str) -> None:
    listed = {*cli(*line.split(), "--help").split(), *completed(line, "--")}
    assert "--help" in completed(line, "--")
    assert not {"--copies", "--old-copies", "--generation"} & listed


def test_the_commands_of_the_proxy_are_completed() -> None:
    assert completed("proxy", "") == {"up", "status", "renew", "root", "down"}


def completed(line: str, incomplete: str) -> set[str]:
    completion = ShellComplete(stack, {}, "stack", "_STACK_COMPLETE")
    return {item.value for item in completion.get_completions(line.split(), incomplete)}
