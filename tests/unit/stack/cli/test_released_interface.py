"""The commands and options of 0.7.0 are accepted, but for the former names, which name today's.

`released_interface.json` has what the help of 0.7.0 showed, and the second spellings in its manual.
"""

import json
import re
from pathlib import Path

import click
import pytest
from click.shell_completion import ShellComplete

from cluster.daemon.netd_command import netd
from cluster.daemon.stackd_command import stackd
from stack.cli.former_names import FORMER_NAMES
from stack.cli.root_command import cli as stack
from tests.unit.stack.cli.command_line import DEPLOY, Cli

PROGRAMS = {"stack": stack, "stackd": stackd, "stack-netd": netd}
RELEASED = json.loads(Path(__file__).with_name("released_interface.json").read_text())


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


def is_accepted(line: str) -> bool:
    """Whether a command exists, with the option at its end if there is one, and with its choice."""
    command, *options = re.split(" (?=-)", line)
    try:
        context = resolved(command)
        for option in options:
            name, _, choice = option.partition("=")
            *_, (parameter, *_) = context.command.make_parser(context).parse_args([name, "value"])
            if not isinstance(parameter, click.Option):
                return False
            if choice and choice not in parameter.type.choices:
                return False
    except click.UsageError:
        return False
    return True


def test_exactly_the_former_names_are_gone() -> None:
    gone = {line for line in RELEASED if not is_accepted(line)}
    options = {f"{line} {option}" for line in RELEASED.keys() - gone for option in RELEASED[line]}
    gone |= {line for line in options if not is_accepted(line)}
    assert gone == {f"stack {former}" for former in FORMER_NAMES}


@pytest.mark.parametrize(("former", "successor"), FORMER_NAMES.items())
def test_a_former_name_fails_without_a_request_and_names_its_successor(
    cli: Cli, former: str, successor: str
) -> None:
    assert is_accepted(f"stack {successor}")
    command, _, option = former.partition(" -")
    lines = [former, f"{former} data -y", f"{former} --help"]
    if option:
        lines += [f"{command} data -{option}", f"{former}=1 data"]
    for line in lines:
        assert not cli(*line.split(), code=2)
        assert cli.err.startswith(f"error: 'stack {former}' is now 'stack {successor}'."), line
        assert not cli.engine.requests


@pytest.mark.parametrize("former", FORMER_NAMES)
def test_a_former_name_is_not_completed(former: str) -> None:
    line, _, last = former.rpartition(" ")
    assert last not in completed(line, last[:-1])


@pytest.mark.parametrize("name", ["ui", "entry"])
def test_a_stack_may_have_the_name_of_a_former_command(cli: Cli, name: str) -> None:
    cli(*DEPLOY, name)
    assert f"{name}_web" in cli("services", name)


def test_the_commands_of_the_proxy_are_completed() -> None:
    assert completed("proxy", "") == {"up", "status", "renew", "root", "down"}


def completed(line: str, incomplete: str) -> set[str]:
    completion = ShellComplete(stack, {}, "stack", "_STACK_COMPLETE")
    return {item.value for item in completion.get_completions(line.split(), incomplete)}
