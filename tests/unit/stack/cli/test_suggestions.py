"""Suggestions of `stack` for unknown commands, and the beginning of its help."""

import re

import click
import pytest

from stack.cli.root_command import cli as root
from stack.cli.suggestions import IN_GROUPS, INSTEAD, suggest
from tests.unit.stack.cli.command_line import Cli


@pytest.mark.parametrize(
    ("typed", "suggested"),
    [
        ("deploi", "Did you mean 'deploy'?"),
        ("servces", "Did you mean 'services'?"),
        ("nodes", "Did you mean 'node'?"),
        ("PS", "Did you mean 'ps'?"),
        ("dwon", "Did you mean 'down'?"),
        ("compose", "'stack up -d' is"),
        ("tunnel", "'stack port-forward SERVICE PORT'"),
        ("portforward", "Did you mean 'port-forward'?"),
        ("restrat", "Did you mean 'restart'?"),
        ("restor", "'stack backup restore VOLUME'"),
        ("port", "'stack services' lists the published ports"),
        ("kill", "'stack stop SERVICE'"),
        ("push", "'stack image push' pushes images"),
        ("restore", "'stack backup restore VOLUME'"),
        ("snapshots", "'stack backup offsite snapshots'"),
        ("ingress", "'stack proxy' manages"),
        ("cron", "'stack service runs SERVICE'"),
        ("backups", "Did you mean 'backup'?"),
    ],
)
def test_an_unknown_command_gets_a_suggestion(cli: Cli, typed: str, suggested: str) -> None:
    cli(typed, "-d", code=2)
    assert cli.err.startswith(f"error: No such command '{typed}'. ")
    assert suggested in cli.err
    assert cli.err.endswith(" (see 'stack --help')\n")
    assert cli.err.count("\n") == 1


def test_nothing_similar_is_suggested_for_nonsense() -> None:
    assert suggest("nonsense", root.list_commands(click.Context(root))) == ""


def test_suggested_commands_and_options_exist() -> None:
    context = click.Context(root)
    assert not set(INSTEAD) & set(root.list_commands(context))
    for group, name in IN_GROUPS:
        assert name not in root.get_command(context, group).commands, "the hint would hide it"
    for hint in (*INSTEAD.values(), *IN_GROUPS.values()):
        for line in re.findall(r"'stack ([^']+)'", hint):
            command: click.Command = root
            for word in line.split():
                if word.startswith("-"):
                    options = {name for one in command.get_params(context) for name in one.opts}
                    assert word in options, line
                elif isinstance(command, click.Group):
                    found = command.get_command(context, word)
                    assert found is not None, line
                    command = found


def test_a_missing_command_of_a_group_gets_what_does_its_work(cli: Cli) -> None:
    cli("service", "restart", "shop_web", code=2)
    assert "'stack restart SERVICE'" in cli.err
