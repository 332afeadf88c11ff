"""Prints the reference of all commands and their options, as Markdown, from click's own objects.

An option that many commands share is described once, at the top.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator

import click

from cluster.daemon.netd_command import netd
from cluster.daemon.stackd_command import stackd
from stack.cli.commands import SECOND_SPELLINGS
from stack.cli.root_command import cli as stack

WIDTH = 100
MANY = 4
"""So many commands must share an option before it is described at the top."""
SEVERAL = 3
"""A command refers to an earlier one with which it shares so many other options."""
FORMER_OPTIONS = {
    "stack volume rm --copies": "stack backup rm",
    "stack volume rm --old-copies": "stack backup rm --stale",
    "--generation": "--snapshot",
}


def command_reference() -> str:
    """Return a section for each command, in the order of ``stack --help``, then the daemons."""
    programs = {"stack": stack, "stackd": stackd, "stack-netd": netd}
    found = [one for name, program in programs.items() for one in _commands(name, program)]
    uses = Counter(record for context in found for record in _options(context))
    shared = [record for record, count in uses.items() if count >= MANY]
    head = f"## Common options\n\n{_fenced(_table(shared))}"
    sections = (_section(context, shared, found[1:at]) for at, context in enumerate(found))
    return "\n\n".join([head, *sections, _former_names()])


def _former_names() -> str:
    names = {
        f"stack {old}": f"stack {new}" for old, new in SECOND_SPELLINGS.items()
    } | FORMER_OPTIONS
    rows = "\n".join(f"| `{old}` | `{new}` |" for old, new in names.items())
    text = "These names of earlier releases still work. Help and completion do not list them."
    return f"## Former names\n\n{text}\n\n| former name | name |\n|---|---|\n{rows}"


def _commands(name: str, command: click.Command) -> Iterator[click.Context]:
    """Yield the context of a command and those of all below it."""
    yield from _below(
        click.Context(command, info_name=name, terminal_width=WIDTH, **command.context_settings)
    )


def _below(context: click.Context) -> Iterator[click.Context]:
    yield context
    if isinstance(context.command, click.Group):
        for name in context.command.list_commands(context):
            command = context.command.get_command(context, name)
            assert command is not None
            yield from _below(
                click.Context(
                    command,
                    info_name=name,
                    parent=context,
                    terminal_width=WIDTH,
                    **command.context_settings,
                )
            )


def _options(context: click.Context) -> list[tuple[str, str]]:
    """Return names and description of each option but --help and --version."""
    records = []
    for option in context.command.get_params(context):
        if not isinstance(option, click.Option) or {"--help", "--version"} & set(option.opts):
            continue
        names, text = option.get_help_record(context) or ("", "")
        variable = f"  [${option.envvar}]" if option.envvar else ""
        records.append((names, text + variable))
    return [record for record in records if record[0]]


def _section(
    context: click.Context, shared: list[tuple[str, str]], earlier: list[click.Context]
) -> str:
    command = context.command
    if command is stack:
        return f"## stack\n\n{_fenced(click.Context(stack, info_name='stack', terminal_width=78).get_help())}"
    formatter = click.HelpFormatter(width=WIDTH)
    formatter.write(f"{context.command_path} {' '.join(command.collect_usage_pieces(context))}\n")
    command.format_help_text(context, formatter)
    options = _options(context)
    own = [record for record in options if record not in shared]
    common = {other.command_path: [r for r in _options(other) if r in own] for other in earlier}
    similar, same = max(common.items(), key=lambda item: len(item[1]), default=("", []))
    if len(same) < SEVERAL:
        same = []
    if own := [record for record in own if record not in same]:
        formatter.write(f"\n{_table(own)}")
    if same:
        formatter.write(f"\n  As for '{similar}': {_names(same)}\n")
    if also := [record for record in options if record in shared]:
        formatter.write(f"\n  Common options: {_names(also)}\n")
    if isinstance(command, click.Group):
        formatter.write(f"\n  Commands: {', '.join(command.list_commands(context))}\n")
    command.format_epilog(context, formatter)
    is_below_a_group = context.parent is not None and context.parent.parent is not None
    return f"{'###' if is_below_a_group else '##'} {context.command_path}\n\n{_fenced(formatter.getvalue())}"


def _names(records: list[tuple[str, str]]) -> str:
    """List options by their first long name, or else by their short one."""
    long_first = (re.findall(r"--[\w-]+", names) + names.split() for names, _ in records)
    return ", ".join(names[0] for names in long_first)


def _table(records: list[tuple[str, str]]) -> str:
    formatter = click.HelpFormatter(width=WIDTH)
    with formatter.indentation():
        formatter.write_dl(records)
    return formatter.getvalue()


def _fenced(text: str) -> str:
    lines = "\n".join(line.rstrip() for line in text.strip("\n").splitlines())
    lines = re.sub(r"\n{3,}", "\n\n", lines)
    return f"```text\n{lines}\n```"
